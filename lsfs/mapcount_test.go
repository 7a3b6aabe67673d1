package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// miscount makes the numbers of mapped blocks wrong in all volumes and snapshots.
func miscount(s *Store) {
	for _, v := range (core{s}).holders() {
		s.mu.Lock()
		v.setMapped(3, 70)
		s.mu.Unlock()
	}
	s.ckpt.changed.Store(true)
}

// TestMapCount: wrong numbers of mapped blocks are corrected, while the volume changes before and behind the place where
// its blocks are being counted, and while each pause takes all pages out of RAM.
func TestMapCount(t *testing.T) {
	t.Parallel()
	const leaves = 40
	r := newRig(t, 1, 32<<20)
	s, rng, seq := r.start(), rand.New(rand.NewPCG(1, 2)), vol.Seq(0)
	mustCreate(t, s, 1, leaves*format.WordsPerPage)
	c := newClient(t, s)
	change := func() {
		at := vol.BlockNo(rng.IntN(leaves)*format.WordsPerPage + rng.IntN(8))
		switch seq++; rng.IntN(5) {
		case 0:
			c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: at, Count: 300})
		case 1:
			c.must(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: AnnexStart + at, Count: 8,
				Source: 1, SourceStart: at})
		default:
			c.must(c.write(1, seq, at, small(uint64(seq))))
		}
	}
	for range 300 {
		change()
	}
	seq++
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 2})
	miscount(s)
	mustClose(t, s)

	s = r.start() // now each leaf has to be read, which takes a step
	c, steps := newClient(t, s), 0
	wrong, whole, err := core{s}.recountMapped(t.Context(), func(context.Context, int, time.Duration) error {
		if steps++; steps > 100*leaves {
			return errors.New("the count does not advance")
		}
		change()
		err := s.checkpoint()
		forgetPages(s)
		return err
	})
	if len(wrong) != 2 || !whole || err != nil || steps < leaves/2 {
		t.Errorf("corrected in %d steps: %q; all is counted: %t; %v", steps, wrong, whole, err)
	}
	crashed := r.crash(devicetest.CrashOptions{}).start()
	for _, s := range []*Store{s, crashed} {
		if report, err := s.Check(t.Context()); err != nil || !report.OK() {
			t.Errorf("%+v, %v", report, err)
		}
		mustClose(t, s)
	}
}

// TestRecountAfterRestart: the doubt about counters outlives the process. A pass of the next one corrects and ends it.
func TestRecountAfterRestart(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 32<<20)
	s := r.start()
	mustCreate(t, s, 1, 64)
	fillNoise(newClient(t, s), new(vol.Seq), 64, 1)
	mustScrub(t, s)
	miscount(s)
	s.leak()
	r.cfg.ScrubFrom = s.Scrub().ScrubState
	mustClose(t, s)

	s = r.start()
	defer mustClose(t, s)
	if last := mustScrub(t, s); last.Counters != 1 || s.Scrub().Recount || s.Volume(1).MappedBlocks() != 64 {
		t.Errorf("%d blocks are mapped after %+v", s.Volume(1).MappedBlocks(), s.Scrub())
	}
}
