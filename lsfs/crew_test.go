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

type spindle struct {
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
		return &spindle{Device: paced, all: all}, err
	}
	return r.start(), all
}

func (d *spindle) transfer(f func([]byte, int64) error, p []byte, off int64) error {
	if format.SuperblockArea <= off {
		if d.busy.Add(1) > 1 {
			d.all.met.Add(1)
		}
		defer d.busy.Add(-1)
	}
	return f(p, off)
}

func (d *spindle) ReadAt(p []byte, off int64) error { return d.transfer(d.Device.ReadAt, p, off) }

func (d *spindle) WriteAt(p []byte, off int64) error {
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

// emptyByCrew empties segments while the cleaner has no reason to use the crew itself.
func emptyByCrew(s *Store, list []uint32, why purpose) {
	w := &s.rooms().cleaner.crew
	for _, n := range list {
		w.empty(n, why)
	}
	w.wait()
}

// TestWritesOutlastFlash: hosts that write faster than capacity get the rate of several disks, and the log stays on
// flash.
func TestWritesOutlastFlash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, seen := startSpindles(t)
		const blocks = 24_000
		began := time.Now()
		v, _ := poured(t, s, blocks)
		demoted, st := s.rooms().tiers.demoted.Load(), s.Stats()
		if rate := float64(demoted) / time.Since(began).Seconds() / spindleRate; rate < 2 {
			t.Errorf("four disks took blocks at %.1f times the rate of one", rate)
		}
		if n := seen.logged.Load(); n > 0 || st.SegmentsCleaned < 2*st.Checkpoints {
			t.Errorf("%d commits went to capacity; %d checkpoints for %d segments", n, st.Checkpoints,
				st.SegmentsCleaned)
		}
		mustRead(t, v, blocks, noise)
		mustCheck(t, s)
		mustClose(t, s)
	})
}

// TestDemotionBesideDrain: the flash gets room while a disk is drained, which may take days.
func TestDemotionBesideDrain(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		s, seen := startSpindles(t)
		_, c := poured(t, s, 18_000)
		mustCreate(t, s, 2, 1500)
		time.Sleep(time.Second)
		if err := s.DrainDevice(t.Context(), deviceAt(t, s, "second").ID); err != nil {
			t.Fatal(err)
		}
		before := deviceAt(t, s, "flash").LiveBytes
		for i := range 150 {
			var data []byte
			for k := range 10 {
				data = append(data, noise(uint64(1<<20+10*i+k))...)
			}
			c.must(c.write(2, vol.Seq(i+1), vol.BlockNo(10*i), data))
		}
		until(t, "room on flash", func() bool { return deviceAt(t, s, "flash").LiveBytes < before+3<<20 })
		if d := deviceAt(t, s, "second"); d.LiveBytes < d.DrainBytes/4 || seen.logged.Load() > 0 {
			t.Errorf("demotion waited until %d of %d bytes were left; %d commits went to capacity", d.LiveBytes,
				d.DrainBytes, seen.logged.Load())
		}
		mustClose(t, s)
	})
}

// TestDemotionHangs: hosts that are throttled for a capacity disk wait for it, so that the node notices when it hangs.
func TestDemotionHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 16<<20, 96<<20)
		s := r.start()
		mustCreate(t, s, 1, 1<<20)
		synctest.Wait()
		release, c := r.disks["capacity"].Hold(devicetest.Write), newClient(t, s)
		for n := uint64(1); s.segs.FreeOf(disks.Flash) > 3; n++ {
			c.must(c.write(1, vol.Seq(n), vol.BlockNo(n), noise(n)))
		}
		synctest.Wait()
		if path, _ := s.Pending(); path != "capacity" {
			t.Errorf("hosts wait for %q", path)
		}
		release()
		mustClose(t, s)
	})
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
		if counted := s.rests[streamCapacity].Load(); counted != rests {
			t.Errorf("the open segments have %d free bytes, %d are counted", rests, counted)
		}
		mustTakeOut(t, s, s.segs.DiskOf(w.helpers[0].out[coldStreams].segment).ID)
		mustRead(t, v, blocks, noise)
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
		synctest.Wait()
		s.rooms().cleaner.mu.Lock()
		s.segs.Change(func() {
			for s.segs.TakeOf(disks.Capacity) != format.NoSegment {
			}
		})
		if w.helperFor(n, toMakeWay) != nil {
			t.Error("a helper begins without room")
		}
		if h.empty(n, toMakeWay); withBlocks(s, disks.Flash)[0] != n {
			t.Error("the helper has written to flash, or given the segment up")
		}
		s.rooms().cleaner.mu.Unlock()
		mustClose(t, s)
	})
}

// TestFullCapacityDelaysNobody: writes do not wait for a demotion that cannot be.
func TestFullCapacityDelaysNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTiers(t, 48<<20, 8<<20).start()
		tiers := &s.rooms().tiers
		poured(t, s, 3000)
		synctest.Wait()
		s.rooms().cleaner.mu.Lock()
		for class, left := range []int32{disks.Flash: 8, disks.Capacity: capacityKept} {
			s.segs.Change(func() {
				for s.segs.FreeOf(disks.Class(class)) > left {
					s.segs.TakeOf(disks.Class(class))
				}
			})
			possible := tiers.demote()
			if wait := s.flashDebt(1 << 20); possible != (disks.Class(class) == disks.Flash) || possible != (wait > 0) {
				t.Errorf("class %d is full: demotion is %v, and a MiB waits %v", class, possible, wait)
			}
		}
		s.rooms().cleaner.mu.Unlock()
		mustClose(t, s)
	})
}

// TestHurriedBlocksArePackedLater: blocks that went to capacity as they were are compressed anew when they are cold,
// also after a restart.
func TestHurriedBlocksArePackedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 32<<20, 40<<20)
		r.cfg.ScrubInterval, r.cfg.ColdAfter = -1, time.Minute
		s := r.start()
		const blocks = 1500
		mustCreate(t, s, 1, blocks)
		fill(newClient(t, s), 1, new(vol.Seq), blocks, prose)
		stored := s.segs.Data()
		if emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay); s.segs.Data() != stored {
			t.Errorf("%d bytes became %d in a hurry", stored, s.segs.Data())
		}
		mustClose(t, s)
		s = r.start()
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * r.cfg.ColdAfter)
		if on := where(t, s.Volume(1), 0, blocks); stored*3/4 < s.segs.Data() || on[disks.Capacity] < blocks*3/4 {
			t.Errorf("%d bytes became %d; blocks on each class: %v", stored, s.segs.Data(), on)
		}
		mustRead(t, s.Volume(1), blocks, prose)
		mustCheck(t, s)
		mustClose(t, s)
	})
}

// TestCrewCrash cuts the power at each write and flush, while helpers move blocks to and among capacity disks, a host
// writes, and checkpoints free the emptied segments.
func TestCrewCrash(t *testing.T) {
	t.Parallel()
	r := newTiers(t, 16<<20, 40<<20, 40<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	const blocks = 500
	_, c := poured(t, s, blocks)
	mustCreate(t, s, 2, 1)
	var acked atomic.Uint64
	moments, w := newRecorder(r, 1, 1, acked.Load), &s.rooms().cleaner.crew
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
