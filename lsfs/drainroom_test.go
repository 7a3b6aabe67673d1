package lsfs

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// crampedPool has two disks. Its data fits on the first, but garbage takes all or most of the room there. The emptiest
// segments are on the second disk.
type crampedPool struct {
	*client
	r    *rig
	seq  vol.Seq
	kept map[int]int // lengths of runs of blocks, by their starts
}

// newCrampedPool leaves so many segments free on the first disk.
func newCrampedPool(t *testing.T, free int64) *crampedPool {
	r := newRig(t, 1, 32<<20, 256<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	p, v := &crampedPool{client: newClient(t, s), r: r, kept: map[int]int{}}, mustCreate(t, s, 1, 1<<20)
	for at := 0; s.Devices()[0].FreeBytes > free*int64(s.segs.Bytes); at += 10 {
		p.writeTen(at)
		l, err := v.locate(vol.BlockNo(at), nil)
		if p.kept[at] = 2; err == nil && s.segs.Path(l.e.Addr.Segment()) == "disk0" {
			p.kept[at] = 4
		}
		p.seq++
		p.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: p.seq}, Start: vol.BlockNo(at + p.kept[at]),
			Count: uint32(10 - p.kept[at])})
	}
	return p
}

func (p *crampedPool) writeTen(at int) {
	var data []byte
	for i := range 10 {
		data = append(data, noise(uint64(at+i))...)
	}
	p.seq++
	p.must(p.write(1, p.seq, vol.BlockNo(at), data))
}

// mustDrain drains the second disk, and closes the store.
func (p *crampedPool) mustDrain(t *testing.T) {
	s := p.s
	defer mustClose(t, s)
	if err := s.DrainDevice(t.Context(), s.Devices()[1].ID); err != nil {
		t.Fatal(err)
	}
	p.writeTen(0)
	if time.Sleep(time.Minute); s.Devices()[1].State != disks.Drained {
		t.Fatalf("%v: %+v", s.Failure(), s.Devices())
	}
	for at, n := range p.kept {
		mustHold(t, s.Volume(1), at, n, noise)
	}
}

// TestCrampedDrain: the disk that has the pool's free segments can be drained, and writes go on.
func TestCrampedDrain(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, free := range []int64{0, 4, 20} {
		t.Run(fmt.Sprint(free, " free"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newCrampedPool(t, free).mustDrain(t) })
		})
	}
}

// TestRoomBeside: one round makes the room, because it leaves the emptier segments of the second disk alone.
func TestRoomBeside(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, calls := newCrampedPool(t, 0).s, 0
		defer mustClose(t, s)
		id := s.Devices()[1].ID
		err := s.rooms().cleaner.withRoomBeside(t.Context(), id, func() error {
			calls++
			return s.members.Drain(t.Context(), id)
		})
		if err != nil || calls != 2 {
			t.Errorf("after %d calls: %v", calls, err)
		}
	})
}

// carelessTenant allows each drain.
type carelessTenant struct{ tenant }

func (carelessTenant) Fits(int64, int64, string) error { return nil }

// forceDrain begins the drain of the second disk without the room for it, as the first release does, and waits.
func (p *crampedPool) forceDrain(t *testing.T) {
	s := p.s
	members := disks.NewMembership(s.segs, s.supers, carelessTenant{tenant{&s.room, s}}, s.news.ofDisks(), nil, nil)
	if err := members.Drain(t.Context(), s.Devices()[1].ID); err != nil && s.Failure() == nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second)
}

// TestStartEndsCrampedDrain: a pool opens and works although its superblocks have a drain that leaves too few free
// segments for a start. With more of them the drain stays until somebody ends it. The cleaner races with the drain, so
// the segments that are left differ from run to run. With none the store stops, perhaps before the drain is recorded.
func TestStartEndsCrampedDrain(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, free := range []int64{0, 1, 2, 6} {
		synctest.Test(t, func(t *testing.T) {
			p := newCrampedPool(t, free)
			p.forceDrain(t)
			left, stopped := p.s.segs.Free(), p.s.Failure() != nil
			r := p.r.crash(devicetest.CrashOptions{})
			_ = p.s.Close() // it may find no room
			var told heard
			r.cfg.Event = told.hear
			p.client = newClient(t, r.start())
			switch d := p.s.Devices()[1]; {
			case left > startSegments:
				if err := p.s.KeepDevice(t.Context(), d.ID); d.State != disks.Draining || err != nil {
					t.Errorf("%d free, %d left: %+v, ending the drain: %v", free, left, d, err)
				}
			case d.State != disks.OK || !stopped && len(told.of("device-drain-stuck")) != 1:
				t.Errorf("%d free, %d left: %+v, events %q", free, left, d, told.of(""))
			}
			p.mustDrain(t)
		})
	}
}

// TestFullPoolRests: a pool in which the cleaner cannot work spares its disks, and names a remedy that helps.
func TestFullPoolRests(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newCrampedPool(t, 6)
		p.forceDrain(t)
		time.Sleep(2 * time.Minute)
		before, _ := p.s.ckpt.numbers()
		time.Sleep(time.Minute)
		d := p.s.Devices()[1]
		if after, _ := p.s.ckpt.numbers(); after > before+20 || !strings.Contains(d.Stuck, "device keep") {
			t.Errorf("%d checkpoints in a minute, %+v", after-before, d)
		}
		if err := p.s.KeepDevice(t.Context(), d.ID); err != nil {
			t.Error(err)
		}
		p.mustDrain(t)
	})
}
