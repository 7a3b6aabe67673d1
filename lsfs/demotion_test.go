package lsfs

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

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

// TestLogStaysOnFlash: hosts with long batches are slowed to a capacity disk that takes less than a batch in each
// flashStep.
func TestLogStaysOnFlash(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const segment, batch = 4 << 20, 1 << 20 / dedup.BlockSize
		r, seen := newTiersOf(t, segment, 200*segment, 200*segment), &spindles{}
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			if path == "flash" {
				return d, err
			}
			paced := devicetest.Pace(d)
			paced.Set(6<<20, time.Millisecond)
			return &watchedSpindle{Device: paced, all: seen}, err
		}
		e := newEdgeOn(t, r, dedup.BlockSize, 0.1)
		leaveFree(e.Store, disks.Flash, 8)
		for end := e.used + 100*batch; e.used < end; e.mustCommit() {
			for range 8 {
				e.queueWrite(e.used, batch/8)
				e.used += batch / 8
			}
		}
		if n := seen.logged.Load(); n > 0 {
			t.Errorf("%d commits went to capacity", n)
		}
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

// TestDrainWaitsForNoPacking: demotion takes turns with a drain, so it compresses nothing anew meanwhile.
func TestDrainWaitsForNoPacking(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		s, _ := startSpindles(t)
		_, c := poured(t, s, 4000)
		emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay)
		mustCreate(t, s, 2, 1500)
		fill(c, 2, new(vol.Seq), 1500, prose)
		time.Sleep(2 * time.Minute) // checkpoints free the emptied segments
		before, id := len(withBlocks(s, disks.Flash)), deviceAt(t, s, "second").ID
		if err := s.DrainDevice(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		leaveFree(s, disks.Flash, ofFlash(s.segs, flashFree)-4)
		until(t, "demotion", func() bool { return len(withBlocks(s, disks.Flash)) <= before-3 })
		if packed := s.rooms().cleaner.packed.blocks.Load(); packed > 0 {
			t.Errorf("%d blocks were compressed anew", packed)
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

// TestFullCapacityDelaysNobody: writes do not wait for a demotion that cannot be.
func TestFullCapacityDelaysNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTiers(t, 48<<20, 8<<20).start()
		tiers := &s.rooms().tiers
		poured(t, s, 3000)
		resume := pauseCleaner(s)
		for class, left := range []int32{disks.Flash: 8, disks.Capacity: capacityKept} {
			leaveFree(s, disks.Class(class), left)
			possible := tiers.demote()
			if wait := s.flashDebt(1 << 20); possible != (disks.Class(class) == disks.Flash) || possible != (wait > 0) {
				t.Errorf("class %d is full: demotion is %v, and a MiB waits %v", class, possible, wait)
			}
		}
		resume()
		mustClose(t, s)
	})
}

// TestHurriedBlocksArePackedLater: blocks that went to capacity as they were are compressed anew when they are cold,
// also after a drain and a restart.
func TestHurriedBlocksArePackedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 32<<20, 40<<20, 40<<20)
		r.cfg.ScrubInterval, r.cfg.ColdAfter = -1, time.Minute
		s := r.start()
		const blocks = 1500
		mustCreate(t, s, 1, blocks)
		fill(newClient(t, s), 1, new(vol.Seq), blocks, prose)
		stored := s.segs.Data()
		emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay)
		if mustTakeOut(t, s, deviceAt(t, s, "second").ID); s.segs.Data() != stored {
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

// TestDeadPagesLeaveFlash: half empty segments of pages are cleaned when the flash is short, and not before.
func TestDeadPagesLeaveFlash(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 48<<20, 200<<20)
		r.cfg.ScrubInterval, r.cfg.GarbageMax = -1, 50 // the segments of leaveFree count as garbage
		s := r.start()
		const blocks = 32 << 10
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		fill(c, 1, &seq, blocks, func(i uint64) []byte { return small(i + 1) })
		demoteAll(s)
		time.Sleep(2 * time.Minute)
		for at := vol.BlockNo(0); at < blocks; at += 1024 {
			seq++
			c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: at, Count: 512})
		}
		sparse := func() (n int) {
			time.Sleep(2 * time.Minute)
			for _, seg := range s.segs.Scan() {
				if seg.State() == disks.SegmentSealed && 0 < seg.Pages() && seg.Pages() <= s.segs.Bytes/4*3 {
					n++
				}
			}
			return n
		}
		leaveFree(s, disks.Flash, ofFlash(s.segs, flashHurry)+3)
		before := sparse()
		leaveFree(s, disks.Flash, 12)
		if after := sparse(); before < 5 || after > 1 {
			t.Errorf("%d sparse segments with room on flash, %d without", before, after)
		}
		mustClose(t, s)
	})
}

// TestRepairsAreThrottled: repaired blocks go to the log, so they wait for room on flash as writes do.
func TestRepairsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTiers(t, 48<<20, 40<<20).start()
		intact := newClient(t, s).write(1, 1, 0, noise(0)).Blocks[0]
		v, _ := poured(t, s, 1)
		forget(t, v, 1)
		synctest.Wait()
		leaveFree(s, disks.Flash, 2)
		began := time.Now()
		n, err := v.RepairChosen(t.Context(), 0, []uint32{0}, func(_ context.Context, list []Wanted) {
			list[0].Block = intact
		})
		if took := time.Since(began); n != 1 || err != nil || took == 0 {
			t.Errorf("%d blocks were repaired in %v: %v", n, took, err)
		}
		mustClose(t, s)
	})
}
