package lsfs

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// spindleRate is the number of bytes that a spindle transfers in a second.
const spindleRate = 16 << 20

// spindles watches the capacity disks of a pool, which are slow in virtual time.
type spindles struct {
	logged atomic.Int64 // commits of the log
	met    atomic.Int64 // transfers of segments that began during another one on the same disk
}

type watchedSpindle struct {
	device.Device
	all  *spindles
	busy atomic.Int32
}

// startSpindles opens a pool with 48 MiB of flash and four spindles.
func startSpindles(t *testing.T) (*Store, *spindles) {
	r, all := newTiers(t, 48<<20, 40<<20, 40<<20, 40<<20, 40<<20), &spindles{}
	r.cfg.ScrubInterval = -1
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		paced := devicetest.Pace(d)
		if path == "flash" {
			paced.Set(64*spindleRate, 0)
			return paced, err
		}
		paced.Set(spindleRate, time.Millisecond)
		return &watchedSpindle{Device: paced, all: all}, err
	}
	return r.start(), all
}

func (d *watchedSpindle) transfer(f func([]byte, int64) error, p []byte, off int64) error {
	if format.SuperblockArea <= off {
		if d.busy.Add(1) > 1 {
			d.all.met.Add(1)
		}
		defer d.busy.Add(-1)
	}
	return f(p, off)
}

func (d *watchedSpindle) ReadAt(p []byte, off int64) error {
	return d.transfer(d.Device.ReadAt, p, off)
}

func (d *watchedSpindle) WriteAt(p []byte, off int64) error {
	if format.SuperblockArea <= off && format.RecordKind(p[format.CommitHeaderSize]) == format.RecordWrite {
		d.all.logged.Add(1)
	}
	return d.transfer(d.Device.WriteAt, p, off)
}

// withBlocks lists the segments of a class that hold blocks and can be emptied.
func withBlocks(s *Store, class disks.Class) (list []uint32) {
	for n, seg := range s.segs.Scan() {
		if seg.Cleanable(1<<62) && seg.Live() > 0 && s.segs.ClassOf(n) == class {
			list = append(list, n)
		}
	}
	return list
}

// holdMovers keeps the cleaner and its helpers from moving anything, until release is called.
func holdMovers(s *Store) (release func()) {
	movers := s.rooms().cleaner.crew.movers()
	for _, m := range movers {
		m.turn.Lock()
	}
	return func() {
		for _, m := range movers {
			m.turn.Unlock()
		}
	}
}

// pauseCleaner keeps the cleaner from working, in virtual time.
func pauseCleaner(s *Store) (resume func()) {
	synctest.Wait()
	c := &s.rooms().cleaner
	c.mu.Lock()
	return c.mu.Unlock
}

// emptyByCrew empties segments while the cleaner has no reason to use the crew itself.
func emptyByCrew(s *Store, list []uint32, why purpose) {
	w := &s.rooms().cleaner.crew
	for _, n := range list {
		w.empty(n, why)
	}
	w.wait()
}

// TestCrewTakesTurns: helpers that clean capacity disks do not meet on one, and leave a disk that is taken out.
func TestCrewTakesTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, seen := startSpindles(t)
		const blocks = 3000
		v, _ := poured(t, s, blocks)
		emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay)
		emptyByCrew(s, withBlocks(s, disks.Capacity), toKeepUp)
		w, rests := &s.rooms().cleaner.crew, int64(0)
		if w.hired != 4*helpersOfDisk || seen.met.Load() > 0 {
			t.Errorf("%d helpers met %d times", w.hired, seen.met.Load())
		}
		for _, m := range w.movers() {
			rests += m.out[coldStreams].rest()
		}
		if counted := s.rests[restsOfHelpers].Load(); counted != rests {
			t.Errorf("the open segments have %d free bytes, %d are counted", rests, counted)
		}
		mustTakeOut(t, s, s.segs.DiskOf(w.helpers[0].out[coldStreams].segment).ID)
		mustRead(t, v, blocks, noise)
		// Without data the helpers have no reason of their own to leave a disk.
		if err := s.DeleteVolume(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		for _, d := range s.Devices()[1:] {
			mustTakeOut(t, s, d.ID)
		}
		mustCheck(t, s)
		mustClose(t, s)
	})
}

// TestSegmentHasOneMover: a segment that a helper has taken is neither chosen nor emptied again.
func TestSegmentHasOneMover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := startSpindles(t)
		poured(t, s, 200)
		list, w := withBlocks(s, disks.Flash), &s.rooms().cleaner.crew
		w.empty(list[0], toMakeWay)
		if left := withBlocks(s, disks.Flash); left[0] == list[0] {
			t.Error("the segment can be chosen again")
		}
		emptyByCrew(s, list[:1], toMakeWay)
		if n := s.Stats().SegmentsCleaned; n != 1 {
			t.Errorf("the segment was emptied %d times", n)
		}
		mustClose(t, s)
	})
}

// TestCrewNeedsRoom: the last free segments on capacity are left to the first mover, and a helper that finds none
// leaves its blocks for a later attempt.
func TestCrewNeedsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTiers(t, 48<<20, 40<<20).start()
		poured(t, s, 200)
		n, w := withBlocks(s, disks.Flash)[0], &s.rooms().cleaner.crew
		h := w.helperFor(n, toMakeWay)
		resume := pauseCleaner(s)
		leaveFree(s, disks.Capacity, 0)
		if w.helperFor(n, toMakeWay) != nil {
			t.Error("a helper begins without room")
		}
		if h.empty(n, toMakeWay); withBlocks(s, disks.Flash)[0] != n {
			t.Error("the helper has written to flash, or given the segment up")
		}
		resume()
		mustClose(t, s)
	})
}

// TestCrewInFullPool: a pool that is 95 % full is overwritten at random, and refuses nothing.
func TestCrewInFullPool(t *testing.T) {
	oneClient(t)
	t.Parallel()
	s := newTiers(t, 16<<20, 36<<20, 36<<20).start()
	p := newCrowded(t, s, 8)
	p.overwrite(2 * len(p.shift))
	if p.mustEnd(t); s.rooms().cleaner.crew.hired == 0 {
		t.Error("no helper has worked")
	}
}

// TestCrewCrash cuts the power at every second write or flush, while helpers move blocks to and among capacity disks, a
// host writes, and checkpoints free the emptied segments.
func TestCrewCrash(t *testing.T) {
	t.Parallel()
	r := newTiers(t, 16<<20, 40<<20, 40<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	const blocks = 500
	_, c := poured(t, s, blocks)
	mustCreate(t, s, 2, 1)
	var acked atomic.Uint64
	moments, w := newRecorder(r, 1, 2, acked.Load), &s.rooms().cleaner.crew
	moments.start()
	for _, class := range []disks.Class{disks.Flash, disks.Capacity} {
		for i, n := range withBlocks(s, class) {
			w.empty(n, toMakeWay)
			if seq := acked.Load() + 1; i%2 == 1 {
				s.ckpt.askForCut()
				c.must(c.write(2, vol.Seq(seq), 0, pattern(seq)))
				acked.Store(seq)
			}
		}
		w.wait()
	}
	moments.stop()
	if demoted := s.rooms().tiers.demoted.Load(); w.hired < 2 || demoted < blocks*dedup.BlockSize {
		t.Fatalf("%d helpers moved %d bytes", w.hired, demoted)
	}
	mustClose(t, s)
	moments.each(t, func(_ int, m *moment[uint64], s *Store) {
		if seq := s.Volume(2).Meta().Durable.Seq; uint64(seq) < m.before {
			t.Fatalf("write %d is lost", seq+1)
		}
		mustRead(t, s.Volume(1), blocks, noise)
		mustCheck(t, s)
		mustClose(t, s)
	})
}
