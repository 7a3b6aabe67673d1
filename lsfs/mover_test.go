package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

const crampedFrames, crampedBlocks = 2048, 6000

// newCramped returns an idle store with three times as many pages as frames, none of them in RAM. Each block of volume
// 1 has a page of identities for itself, and a commit of one page.
func newCramped(t *testing.T) (*rig, *Store) {
	r := newRig(t, 1, 1<<30)
	r.format(format.SegmentMax)
	r.cfg.ScrubInterval, r.cfg.MergeInterval, r.cfg.MetadataBytes = -1, -1, crampedFrames*format.PageSize
	s := r.start()
	t.Cleanup(func() { mustClose(t, s) })
	mustCreate(t, s, 1, crampedBlocks)
	c := newClient(t, s)
	for i := range uint64(crampedBlocks) {
		s.enter()
		s.bids.allotted = allotment{frontier: (i + 1) * format.EntriesPerPage, quiet: 1}
		s.leave()
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i), pattern(i)))
	}
	if err := errors.Join(core{s}.turnTheLog(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	forgetPages(s)
	return r, s
}

// TestMovesReadPagesOnce: a block's move is logged while the page of its identity is still in RAM.
func TestMovesReadPagesOnce(t *testing.T) {
	t.Parallel()
	const blocks = format.SegmentMax / format.PageSize
	_, s := newCramped(t)
	segment, reads := addrOf(t, s, 0).Segment(), s.pg.Reads()
	s.rooms().cleaner.empty(segment, toClean)
	if reads = s.pg.Reads() - reads; reads > blocks*5/4 || (core{s}).liveBytes(segment) != 0 {
		t.Errorf("%d pages were read, and %d bytes have stayed", reads, core{s}.liveBytes(segment))
	}
	mustRead(t, s.Volume(1), crampedBlocks, pattern)
}

// TestMovedPagesKeepTheBudget: checkpoints write the pages that are moved, although no operation asks for one.
func TestMovedPagesKeepTheBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, s := newCramped(t)
		r.disks["disk0"].Observe(func(op devicetest.Op) {
			if op.Kind == devicetest.Write {
				time.Sleep(time.Millisecond) // reads take no time, so the moves outrun the checkpoints
			}
		})
		if err := (core{s}).rewriteMetadata(func(uint32) bool { return true }); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if st := s.Stats(); st.MetadataBytes > crampedFrames*format.PageSize || st.CleanerPages < crampedBlocks ||
			s.ckpt.due() {
			t.Errorf("%d pages moved: %+v", st.CleanerPages, st.MetadataStats)
		}
		mustRead(t, s.Volume(1), crampedBlocks, pattern)
	})
}
