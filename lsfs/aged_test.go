package lsfs

import (
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Long writes take new slots of identities, and the slots of pages that have died are never used again. So the
// identities of an old pool are spread over as many slots as blocks were written in its life.
const (
	agedIslands, agedRun = 20, 2 * format.EntriesPerPage
	agedBlocks           = agedIslands * agedRun
	agedGap              = 1 << 50 / dedup.BlockSize // a PiB of writes between two islands
)

// newAged returns a pool with volume 1 in islands of identities. The last island has the content of the first one,
// which the index has forgotten.
func newAged(t *testing.T) (*rig, *Store) {
	r := newRig(t, 1, 32<<20)
	r.cfg.ScrubInterval, r.cfg.MergeInterval, r.cfg.Catalogue = -1, -1, t.TempDir()
	s := r.start()
	mustCreate(t, s, 1, agedBlocks)
	c, seq := newClient(t, s), vol.Seq(1)
	for at := uint64(0); at < agedBlocks; at += agedRun {
		s.enter()
		s.bids.allotted.frontier = at/agedRun*agedGap + format.EntriesPerPage
		s.leave()
		for i := uint64(0); at == agedBlocks-agedRun && i < agedRun; i++ {
			fp := c.red.Fingerprint(agedContent(i))
			s.index.Remove(&fp, format.EntriesPerPage+i)
		}
		seq = putRun(c, 1, seq, vol.BlockNo(at), 1+at%(agedBlocks-agedRun), agedRun)
	}
	if end, n := (core{s}).entriesEnd(), s.stored.Load(); end < (agedIslands-1)*agedGap || n != agedBlocks {
		t.Fatalf("%d identities end at slot %d", n, end)
	}
	return r, s
}

func agedContent(block uint64) []byte { return small(1 + block%(agedBlocks-agedRun)) }

// TestAgedPool: whatever walks the identities takes time and RAM by what the pool holds, not by what was ever written.
// Anything else does not end here.
func TestAgedPool(t *testing.T) {
	oneClient(t)
	for name, use := range map[string]func(t *testing.T, r *rig, s *Store) *Store{
		"scrub": func(t *testing.T, _ *rig, s *Store) *Store {
			s.rooms().phases.refs.least = 1
			for _, no := range []vol.BlockNo{0, agedBlocks / 2, agedBlocks - 1} {
				l, err := core{s}.blockAt(1, no)
				if err != nil {
					t.Fatal(err)
				}
				spoil(s, l.bid, +1)
			}
			if last := mustScrub(t, s); last.Counters != 3 || last.Blocks != agedBlocks {
				t.Errorf("%+v", last)
			}
			return s
		},
		"explain": func(t *testing.T, _ *rig, s *Store) *Store {
			exact := mustExplain(t, s)
			sampled, err := explain(t.Context(), core{s}, false, agedBlocks/4, nil)
			if err != nil || sampled.Sample != 4 || sampled.Unsettled != 0 || sampled.Volumes != exact.Volumes {
				t.Errorf("%+v: %v", sampled, err)
			}
			return s
		},
		"merge": func(t *testing.T, _ *rig, s *Store) *Store {
			if last := mustMerge(t, s); last.Looked != agedBlocks || last.Blocks != agedRun {
				t.Errorf("%+v", last)
			}
			return s
		},
		"refetch": func(t *testing.T, _ *rig, s *Store) *Store {
			s.setBlockDonor(byPlaceOnly(func(_ vol.ID, no uint64) []byte { return agedContent(no) }))
			k := &refetcher{repairer: s.rooms().repairer(s), store: core{s}}
			was := addrOf(t, s, agedBlocks-1)
			if err := k.blocks(t.Context(), func(a format.Addr) bool { return a == was }); err != nil || k.fetched != 1 {
				t.Errorf("%d blocks were fetched: %v", k.fetched, err)
			}
			return s
		},
		"start": func(t *testing.T, r *rig, s *Store) *Store {
			mustClose(t, s)
			s = r.start()
			<-s.filled
			if n := s.index.Stats().Entries; n != agedBlocks-agedRun {
				t.Errorf("%d blocks are in the index", n)
			}
			return s
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, s := newAged(t)
			s = use(t, r, s)
			mustRead(t, s.Volume(1), agedBlocks, agedContent)
			mustCheck(t, s)
			mustClose(t, s)
		})
	}
}

// TestSalvageAged: a pool has written more than the largest volume holds. A salvage keeps its blocks, except one of each
// two that would have the same place.
func TestSalvageAged(t *testing.T) {
	oneClient(t)
	const run, twins = 320, 32
	r := &salvageRig{rig: newTiers(t, 32<<20, 32<<20)}
	r.persist()
	s := r.start()
	mustCreate(t, s, 1, 4*run)
	c, seq := newClient(t, s), vol.Seq(0)
	for island, first := range []uint64{run, 3*VolumeBlocksMax - run/2, 7*VolumeBlocksMax + 2*run - twins, 1<<40 + 8*run} {
		s.enter()
		s.bids.allotted.frontier = first
		s.leave()
		for at := uint64(island * run); at < uint64(island+1)*run; at++ {
			seq++
			c.must(c.write(1, seq, vol.BlockNo(at), noiseAt(at)))
			r.models[0] = append(r.models[0], func(uint64) []byte { return noiseAt(at) })
		}
	}
	if err := (core{s}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
	demoteAll(s)
	if n := where(t, s.Volume(1), 0, 4*run)[disks.Capacity]; n != 4*run {
		t.Fatalf("%d blocks are on capacity", n)
	}
	mustClose(t, s)
	r.lose("flash")
	if report := r.salvage(t); report.Blocks != 4*run-twins || report.Damaged != 0 {
		t.Errorf("%+v", report)
	}
	r.models[1], r.models[2] = r.models[0][:1], r.models[0][:1]
	s, _ = r.mustRefill(t)
	r.mustClean(t, s)
	r.mustHold(t, s)
	mustClose(t, s)
}
