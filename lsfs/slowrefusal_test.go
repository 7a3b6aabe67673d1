package lsfs

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// refusal is how long a disk for servers tries to read a bad sector.
const refusal = 7 * time.Second

// refusePages makes so many pages unreadable, and returns their disk.
func (r *rig) refusePages(s *Store, from format.Addr, pages int64) *devicetest.Disk {
	d, off := s.segs.Locate(from &^ (format.PageSize - 1))
	disk := r.disks[d.Path()]
	disk.FailRange(devicetest.Read, off, off+pages*format.PageSize, nil)
	return disk
}

// refuseSlowly makes so many pages unreadable, and each failed read of the disk take its time. It returns the number of
// these reads.
func (r *rig) refuseSlowly(s *Store, from format.Addr, pages int64) *atomic.Int64 {
	disk, refused := r.refusePages(s, from, pages), new(atomic.Int64)
	disk.Observe(func(op devicetest.Op) {
		if op.Err != nil {
			refused.Add(1)
			time.Sleep(refusal)
		}
	})
	return refused
}

const refusedBlocks = 10

// newRefusing returns a pool whose blocks are all on bad sectors, and the number of refused reads.
func newRefusing(t *testing.T) (*Store, *atomic.Int64) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, refusedBlocks)
	fillNoise(newClient(t, s), new(vol.Seq), refusedBlocks, 1)
	return s, r.refuseSlowly(s, addrOf(t, s, 0), refusedBlocks)
}

// mustMostlyServe fails if the disk spends more than a tenth of the next hours on refusals, or if nothing is tried. It
// calls work every half minute.
func mustMostlyServe(t *testing.T, refused *atomic.Int64, work func()) {
	t.Helper()
	const watched = 3 * time.Hour
	before := refused.Load()
	for end := time.Now().Add(watched); time.Now().Before(end); time.Sleep(30 * time.Second) {
		work()
	}
	if n := refused.Load() - before; n == 0 || time.Duration(n)*refusal > watched/10 {
		t.Errorf("%d reads were refused in %v", n, watched)
	}
}

// TestLostBlocksLeaveTheDisk: lost blocks on bad sectors are tried again, but not all the time.
func TestLostBlocksLeaveTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, refused := newRefusing(t)
		defer mustClose(t, s)
		if last := mustScrub(t, s); last.Lost != refusedBlocks {
			t.Fatalf("%+v", last)
		}
		mustMostlyServe(t, refused, func() {})
	})
}

// TestCleanerLeavesTheDisk: a segment with garbage cannot be read. The cleaner tries it again, but not all the time.
func TestCleanerLeavesTheDisk(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const blocks = 600
		r := newRig(t, 1, 16<<20)
		r.cfg.ScrubInterval, r.cfg.GarbageMax = -1, 5
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		fillNoise(c, &seq, blocks, 1)
		refused := r.refuseSlowly(s, addrOf(t, s, 0), 2*unreadableMost)
		rng := testRand(1)
		mustMostlyServe(t, refused, func() {
			seq++
			c.must(c.write(1, seq, vol.BlockNo(1+rng.IntN(blocks-20)), many(uint64(seq)*blocks, 20)))
		})
	})
}

// TestPageInBadStretch: parity cannot rebuild a page amid bad sectors, and a read finds that out at once.
func TestPageInBadStretch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leaves = 20
		r := newRig(t, 1, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer func() { _ = s.Close() }()
		v, c := mustCreate(t, s, 1, leaves*format.WordsPerPage), newClient(t, s)
		for i := range uint64(leaves) {
			c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*format.WordsPerPage), small(i+1)))
		}
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		const last = (leaves - 1) * format.WordsPerPage
		s.mu.RLock()
		leaf, _, _, _ := s.pg.LeafOf(v.mapTree, last)
		at := s.pg.Entry(leaf).Addr
		s.mu.RUnlock()
		forgetPages(s)
		mustRead(t, v, 1, func(uint64) []byte { return small(1) }) // the pages above are resident again
		start := format.MakeAddr(at.Segment(), commitAt(t, s, at).Offset)
		refused := r.refuseSlowly(s, start, int64(at-start)/format.PageSize+1)
		err := v.Read(t.Context(), last*dedup.BlockSize, make([]byte, dedup.BlockSize))
		if n := refused.Load(); !errors.As(err, new(*CorruptError)) || n > 3 {
			t.Errorf("%d reads were refused: %v", n, err)
		}
	})
}

// TestScrubRepairsBeforeItRests: refused reads make a scrub rest for long. The blocks are repaired before.
func TestScrubRepairsBeforeItRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newRefusing(t)
		defer mustClose(t, s)
		s.setBlockDonor(noiseByPlace)
		s.StartScrub(false)
		time.Sleep(2 * refusedBlocks * refusal)
		if n := s.Stats().Repairs; n != refusedBlocks {
			t.Errorf("%d blocks are repaired", n)
		}
	})
}
