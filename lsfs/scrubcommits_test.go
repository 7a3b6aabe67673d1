package lsfs

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// addrOf returns where a block of volume 1 is stored.
func addrOf(t *testing.T, s *Store, no vol.BlockNo) format.Addr {
	t.Helper()
	l, err := core{s}.blockAt(1, no)
	if err != nil {
		t.Fatal(err)
	}
	return l.e.Addr
}

// commitsOf visits the headers of the commits in a segment, each with a reader for its records. It ends at a damaged
// header, or at what an earlier use of the segment left.
func commitsOf(s *Store, n uint32) iter.Seq2[*format.Commit, *logReader] {
	return func(yield func(*format.Commit, *logReader) bool) {
		k := core{s}.reader(format.PageSize)
		defer device.FreeAligned(k.buf)
		var c format.Commit
		for off := uint32(0); off < s.segs.Bytes; off += c.Total {
			generation := c.Generation
			if ok, _ := k.header(n, off, &c); !ok || off > 0 && c.Generation != generation || !yield(&c, k) {
				return
			}
		}
	}
}

// commitAt returns the header of the commit that has an address.
func commitAt(tb testing.TB, s *Store, a format.Addr) format.Commit {
	tb.Helper()
	for c := range commitsOf(s, a.Segment()) {
		if a.Offset() < c.Offset+c.Total {
			return *c
		}
	}
	tb.Fatalf("no commit at %d of segment %d", a.Offset(), a.Segment())
	return format.Commit{}
}

// lastCommit returns the header of the last commit in a segment.
func lastCommit(s *Store, n uint32) (last format.Commit) {
	for c := range commitsOf(s, n) {
		last = *c
	}
	return last
}

// TestLastCommitDamaged damages the last commit of a segment: no later one there shows that it is missing. The damage
// is reported, by a scrub or by the cleaner, and a scrub moves all that is live out of the segment.
func TestLastCommitDamaged(t *testing.T) {
	// Each of these seals a segment whose last commit holds something live.
	written := func(t *testing.T, s *Store) uint32 {
		if err := (core{s}).turnTheLog(); err != nil {
			t.Fatal(err)
		}
		return addrOf(t, s, 0).Segment()
	}
	moved := func(t *testing.T, s *Store) uint32 {
		written(t, s)
		chill(s, 1, false)
		return addrOf(t, s, 0).Segment()
	}
	root := func(t *testing.T, s *Store) uint32 {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		s.segs.Change(s.ckpt.out.seal)
		return s.ckpt.rootAt[0].Addr.Segment()
	}
	const blocks, header, records = 20, 0, format.CommitHeaderSize
	for _, c := range []struct {
		name    string
		seal    func(*testing.T, *Store) uint32
		off     uint32
		cleaner bool // it comes before the scrub
	}{
		{"header of written blocks, cleaner", written, header, true},
		{"records of written blocks, cleaner", written, records, true},
		{"records of written blocks, scrub", written, records, false},
		{"header of moved blocks, cleaner", moved, header, true},
		{"records of moved blocks, cleaner", moved, records, true},
		{"records of moved blocks, scrub", moved, records, false},
		{"header of a root, scrub", root, header, false},
		{"records of a root, scrub", root, records, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, 1, 16<<20)
			r.cfg.ScrubInterval = -1
			s := r.start()
			defer mustClose(t, s)
			mustCreate(t, s, 1, blocks)
			fillNoise(newClient(t, s), new(vol.Seq), blocks, 1)
			n := c.seal(t, s)
			r.spoilAt(s, format.MakeAddr(n, lastCommit(s, n).Offset+c.off))
			if c.cleaner {
				s.rooms().cleaner.empty(n, toClean)
			} else {
				mustScrub(t, s)
			}
			if s.stats.damage.checksums.Load() == 0 {
				t.Error("the damage is not reported")
			}
			mustScrub(t, s)
			s.segs.Inspect(func() {
				if used := s.segs.At(n).Used(); used != 0 {
					t.Errorf("%d bytes stay in the segment", used)
				}
			})
			mustRead(t, s.Volume(1), blocks, noiseAt)
		})
	}
}

// TestUnflushedCommitDamaged damages a header that no later commit calls durable, in the last segment that has commits.
// The live blocks behind it show that the log did not end there, and the cleaner would not find them.
func TestUnflushedCommitDamaged(t *testing.T) {
	const blocks = 3
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval, r.cfg.FlushInterval = -1, 10*time.Second
	s := r.start()
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	for i := range uint64(blocks) {
		op := c.write(1, vol.Seq(i+1), vol.BlockNo(i), noiseAt(i))
		op.Relaxed = true
		c.must(op)
	}
	mustClose(t, s)
	s = r.start()
	defer mustClose(t, s)
	at := addrOf(t, s, 1)
	r.spoilAt(s, format.MakeAddr(at.Segment(), commitAt(t, s, at).Offset))
	if found := mustScrub(t, s); found.Repaired != 1 || addrOf(t, s, 1) == at {
		t.Errorf("the scrub: %+v", found)
	}
	mustRead(t, s.Volume(1), blocks, noiseAt)
}

const mixedBlocks = 600

func mixedBlock(i uint64) []byte { return rotBlock(i + 1) }

// mixedPool has a volume whose blocks are stored in all forms, and with even seeds in groups too. intact has a copy of
// each block.
func mixedPool(t *testing.T, seed uint64, rng *rand.Rand) (r *rig, s *Store, intact map[dedup.Fingerprint]dedup.Block) {
	r = newRig(t, seed, 24<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	if seed%2 == 0 {
		r.cold = &coldStores{}
	}
	s, intact = r.start(), map[dedup.Fingerprint]dedup.Block{}
	mustCreate(t, s, 1, mixedBlocks)
	c := newClient(t, s)
	for at, seq := uint64(0), vol.Seq(1); at < mixedBlocks; seq++ {
		var data []byte
		for i := range min(1+rng.Uint64N(24), mixedBlocks-at) {
			b, _ := c.reduce(mixedBlock(at+i), false)
			intact[b.Fingerprint], data = b, append(data, mixedBlock(at+i)...)
		}
		c.must(c.write(1, seq, vol.BlockNo(at), data))
		at += uint64(len(data) / dedup.BlockSize)
	}
	chill(s, rng.IntN(6), false)
	return r, s, intact
}

// TestBadStretch spoils many sectors side by side, with headers, records, blocks or pages: they cannot be read, or hold
// garbage. A scrub repairs all of it, and the pool is whole after a power cut right behind that scrub.
func TestBadStretch(t *testing.T) {
	oneClient(t)
	eachSeed(t, 30, func(t *testing.T, seed uint64) {
		rng := testRand(seed)
		r, s, intact := mixedPool(t, seed, rng)
		var stored []format.Addr // all are in RAM too
		if rng.IntN(2) == 0 {    // else a start needs the spoilt log
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
			core{s}.metadataAt(func(at format.Addr) { stored = append(stored, at) })
		}
		s.setBlockDonor(func(_ context.Context, fp dedup.Fingerprint, _ []Place) (dedup.Block, error) {
			return intact[fp], nil
		})

		// The stretch has a live block or page, and ends before the part of the segment that is not written yet.
		hit := addrOf(t, s, vol.BlockNo(rng.IntN(mixedBlocks)))
		if len(stored) > 0 && rng.IntN(2) == 0 {
			hit = stored[rng.IntN(len(stored))]
		}
		n, page := hit.Segment(), hit.Offset()/format.PageSize
		last := lastCommit(s, n)
		from, to := rng.Uint32N(page+1), page+1+rng.Uint32N((last.Offset+last.Total)/format.PageSize-page)
		_, off := s.segs.Locate(format.MakeAddr(n, from*format.PageSize))
		garbage := bytes.Repeat(noise(seed), int(to-from))
		r.disks["disk0"].Overwrite(off, garbage)
		if rng.IntN(2) == 0 {
			r.disks["disk0"].FailRange(devicetest.Read, off, off+int64(len(garbage)), nil)
		}
		if first := mustScrub(t, s); first.Damaged == 0 || first.Repaired != first.Damaged {
			t.Errorf("the first scrub: %+v", first)
		}
		after := r.crash(devicetest.CrashOptions{Seed: seed})
		mustScrub(t, s) // of the commits in a segment that was still open
		if third := mustScrub(t, s); third.Damaged != 0 {
			t.Errorf("the third scrub: %+v", third)
		}
		mustClose(t, s)
		s = after.start()
		mustRead(t, s.Volume(1), mixedBlocks, mixedBlock)
		mustCheck(t, s)
		mustClose(t, s)
	})
}

// TestScrubPastLostIdentities: a page of identities is lost for good, and a commit elsewhere is damaged. The scrub
// ends, and has moved the blocks of that commit's segment.
func TestScrubPastLostIdentities(t *testing.T) {
	const blocks = 300
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, blocks)
	fillNoise(newClient(t, s), new(vol.Seq), blocks, 1)
	if err := errors.Join(core{s}.turnTheLog(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	<-s.filled
	at := addrOf(t, s, blocks-1)
	r.spoilAt(s, format.MakeAddr(at.Segment(), commitAt(t, s, at).Offset+format.CommitHeaderSize))
	s.mu.RLock()
	first, _, _, _ := s.pg.LeafAt(s.identities, pages.EntryShift, 0)
	s.mu.RUnlock()
	r.spoilPage(s, first)
	forgetPages(s)
	if found := mustScrub(t, s); found.Lost != 1 || found.Repaired == 0 {
		t.Errorf("the scrub: %+v", found)
	}
	if addrOf(t, s, blocks-1).Segment() == at.Segment() {
		t.Error("a block stays in the damaged commit")
	}
}
