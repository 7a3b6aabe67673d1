package lsfs

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// TestDrainSearch: a drain does not look at the whole disk for each segment, and still misses none.
func TestDrainSearch(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 600
	s := newRig(t, 1, 64<<20).start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, blocks)
	fillNoise(newClient(t, s), new(vol.Seq), blocks, 1)
	m, list := s.segs.Disks()[0], withBlocks(s, disks.Flash)
	d := &drainer{core: core{s}, segs: s.segs, found: map[disks.ID]uint32{}}
	for _, n := range list {
		if l := d.left(m, false); l.victim != n || l.waiting > 1 || l.log {
			t.Fatalf("the search for segment %d meets %+v", n, l)
		}
		s.segs.Change(func() { s.segs.At(n).SetEmptying(true) })
	}
	s.segs.Change(func() { s.segs.At(list[0]).SetEmptying(false) })
	if l := d.left(m, false); l.victim != list[0] {
		t.Errorf("an earlier segment is missed: %+v", l)
	}
	s.segs.Change(func() { s.segs.At(list[1]).GiveUp(false) })
	if l := d.left(m, true); l.bad != 1 || l.waiting > 0 {
		t.Errorf("the search on a lost disk meets %+v", l)
	}
}

// TestDrainOfHaltedPool: with unverified reference counts a drain reports that it needs a scrub, and ends after one.
func TestDrainOfHaltedPool(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 16<<20, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, 1000)
		fillNoise(newClient(t, s), new(vol.Seq), 1000, 1)
		s.StopScrub()
		s.doubts.low.Store(true)
		time.Sleep(time.Second)
		id := deviceAt(t, s, "disk1").ID
		if err := s.DrainDevice(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if d := deviceAt(t, s, "disk1"); !strings.Contains(d.Stuck, "twinsan scrub start") {
			t.Errorf("%+v", d)
		}
		mustScrub(t, s)
		waitDrained(t, s, id)
	})
}

// TestLostInHaltedPool: with unverified reference counts a lost device stays after its repair. It reports that it needs
// a scrub, and leaves after one.
func TestLostInHaltedPool(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 32<<20, 32<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		poured(t, s, 2000)
		demoteAll(s)
		id := r.giveUp(t, s, "capacity")
		s = r.start()
		defer mustClose(t, s)
		s.doubts.low.Store(true)
		time.Sleep(refetchLate)
		if d := deviceAt(t, s, "lost:"+id.String()); d.LiveBytes == 0 || d.Stuck != "" {
			t.Errorf("without the other node: %+v", d)
		}
		s.setBlockDonor(pouredByPlace)
		time.Sleep(2 * refetchLate)
		if d := deviceAt(t, s, "lost:"+id.String()); d.LiveBytes > 0 || !strings.Contains(d.Stuck, "reference counts") {
			t.Errorf("with the other node: %+v", d)
		}
		mustScrub(t, s)
		time.Sleep(time.Minute)
		if list := s.Devices(); len(list) != 1 {
			t.Errorf("after a scrub: %+v", list)
		}
	})
}
