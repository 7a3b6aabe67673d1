package lsfs

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// demotedBlocks fill several segments of a demotedRig, with several commits each.
const demotedBlocks = 3000

// demotedRig is a pool whose volume 1 is in sealed segments of a capacity disk.
type demotedRig struct {
	*rig
	s   *Store
	seq vol.Seq
}

func newDemoted(t *testing.T, content func(uint64) []byte, event func(Event)) *demotedRig {
	oneClient(t)
	r := &demotedRig{rig: newTiersOf(t, 4<<20, 256<<20, 128<<20)}
	r.cfg.ScrubInterval, r.cfg.Event = -1, event
	r.s = r.start()
	t.Cleanup(func() { mustClose(t, r.s) })
	mustCreate(t, r.s, 1, demotedBlocks)
	fill(newClient(t, r.s), 1, &r.seq, demotedBlocks, content)
	if err := errors.Join(core{r.s}.turnTheLog(), r.s.checkpoint(), r.s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	sealOnCapacity(r.s)
	for at := range demotedBlocks {
		l, _ := r.s.Volume(1).locate(vol.BlockNo(at), nil)
		if r.s.l1.Remove(uint64(l.bid)); r.s.segs.ClassOf(l.e.Addr.Segment()) != disks.Capacity {
			t.Fatalf("block %d is on flash", at)
		}
	}
	return r
}

// onlyBlocks leaves out the phase for commits, which would find some damaged blocks too.
func (r *demotedRig) onlyBlocks() {
	r.s.rooms().scrub.phases[ScrubCommits] = func(context.Context) error { return nil }
}

// commitBefore returns the addresses of the header and the first block of a commit in a block's segment: of the last
// commit, or so many before it.
func (r *demotedRig) commitBefore(t *testing.T, no vol.BlockNo, before int) (header, block format.Addr) {
	var list []format.Commit
	for c := range commitsOf(r.s, addrOf(t, r.s, no).Segment()) {
		list = append(list, *c)
	}
	c := list[len(list)-1-before]
	return format.MakeAddr(c.Segment, c.Offset), format.MakeAddr(c.Segment, c.Offset+c.PayloadOff)
}

// TestScrubBehindDamagedRecords: a pass reads each block of a capacity disk once, even if no record leads to it.
func TestScrubBehindDamagedRecords(t *testing.T) {
	for name, spoil := range map[string]func(r *demotedRig, header format.Addr){
		"nothing": func(*demotedRig, format.Addr) {},
		"header":  func(r *demotedRig, header format.Addr) { r.spoilAt(r.s, header) },
		"records": func(r *demotedRig, header format.Addr) { r.spoilAt(r.s, header+format.CommitHeaderSize) },
		"sector": func(r *demotedRig, header format.Addr) {
			_, off := r.s.segs.Locate(header)
			r.disks["capacity"].FailRange(devicetest.Read, off, off+format.PageSize, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newDemoted(t, noiseAt, nil)
			for i, no := range []vol.BlockNo{500, 1500, 2500} {
				header, block := r.commitBefore(t, no, i)
				spoil(r, header)
				r.spoilAt(r.s, block)
			}
			r.onlyBlocks()
			r.s.setBlockDonor(noiseByPlace)
			if last := mustScrub(t, r.s); last.Blocks != demotedBlocks || last.Damaged != 3 || last.Repaired != 3 {
				t.Errorf("%+v", last)
			}
			mustRead(t, r.s.Volume(1), demotedBlocks, noiseAt)
		})
	}
}

// TestScrubOfSegmentsGoesOn: the store is restarted in the last segment. The pass does not begin anew, but it returns
// to an earlier segment whose records were damaged.
func TestScrubOfSegmentsGoesOn(t *testing.T) { synctest.Test(t, scrubOfSegmentsGoesOn) }

func scrubOfSegmentsGoesOn(t *testing.T) {
	var running atomic.Pointer[Store]
	r := newDemoted(t, noiseAt, func(e Event) {
		if s := running.Load(); s != nil && e.Code == "corrupt" {
			s.StopScrub()
		}
	})
	first, _ := r.commitBefore(t, 500, 0)
	second, hidden := r.commitBefore(t, 1500, 0)
	for _, a := range []format.Addr{first, second, hidden, addrOf(t, r.s, 2800)} {
		r.spoilAt(r.s, a)
	}
	// The walk for the first segment is slow, so the one for the second has to wait.
	blocks := &r.s.rooms().phases.blocks
	blocks.core = afterEachRead{blocks.core, func() { time.Sleep(time.Second) }}
	running.Store(r.s)
	r.s.StartScrub(true)
	err := r.s.WaitScrub(t.Context())
	if r.cfg.ScrubFrom = r.s.Scrub().ScrubState; err != nil || r.cfg.ScrubFrom.Current.Blocks < 2500 {
		t.Fatalf("%v, stopped at %+v", err, r.cfg.ScrubFrom)
	}
	mustClose(t, running.Swap(nil))
	r.s = r.start()
	r.onlyBlocks()
	r.s.setBlockDonor(noiseByPlace)
	if last := mustScrub(t, r.s); last.Repaired != 2 || last.Blocks-r.cfg.ScrubFrom.Current.Blocks > 2200 {
		t.Errorf("%+v, after %+v", last, r.cfg.ScrubFrom)
	}
}

// dyingBlocks has blocks unmapped before their identities are looked at.
type dyingBlocks struct {
	segmentStore
	unmap func()
}

func (d dyingBlocks) fetchEntries([]BID) { d.unmap() }

// TestScrubWalksOnce: members of groups, and blocks that die while their segment is read, are no reason for another
// walk of all identities.
func TestScrubWalksOnce(t *testing.T) {
	r := newDemoted(t, prose, nil)
	if len(entriesOf(t, r.s, demotedBlocks)) == 0 {
		t.Fatal("no groups")
	}
	rooms, pages, dying := r.s.rooms(), uint64(0), []vol.BlockNo{700, 800, 900}
	blocks := &rooms.phases.blocks
	blocks.core = afterEachRead{blocks.core, func() { pages++ }}
	store := dyingBlocks{core{r.s}, func() {
		if len(dying) > 0 {
			r.seq++
			newClient(t, r.s).must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: r.seq}, Start: dying[0], Count: 1})
			dying = dying[1:]
		}
	}}
	rooms.scrub.phases[ScrubBlocks] = func(ctx context.Context) error { return scrubBlocks(ctx, blocks, store) }
	if last := mustScrub(t, r.s); last.Blocks != demotedBlocks-3 || pages > 3*demotedBlocks/2/format.EntriesPerPage {
		t.Errorf("%d pages of identities for %+v", pages, last)
	}
}

// TestScrubRepeatedBlocks: in a pool without flash, repairs store blocks again in their own segment and in later ones.
// A pass reads each once.
func TestScrubRepeatedBlocks(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const blocks = 20
		r := newTiers(t, 16<<20, 48<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		if err := s.DrainDevice(t.Context(), deviceAt(t, s, "flash").ID); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		v, _ := poured(t, s, blocks)
		for no := range vol.BlockNo(2) {
			l, _ := v.locate(no, nil)
			if err := errors.Join(s.rooms().phases.blocks.move(t.Context(), []suspect{l}), core{s}.turnTheLog()); err != nil {
				t.Fatal(err)
			}
		}
		if last := mustScrub(t, s); last.Blocks != blocks {
			t.Errorf("%+v", last)
		}
	})
}

// TestScrubBehindGroups: the members of a group share its bytes, so they do not make up for blocks without records.
func TestScrubBehindGroups(t *testing.T) {
	r := newDemoted(t, prose, nil)
	header, _ := r.commitBefore(t, 0, 0)
	r.spoilAt(r.s, header)
	r.onlyBlocks()
	if last := mustScrub(t, r.s); header.Offset() == 0 || last.Blocks != demotedBlocks {
		t.Errorf("without the header at %d: %+v", header.Offset(), last)
	}
}
