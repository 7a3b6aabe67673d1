package lsfs

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// scanCounter is a victimStore that counts scans: each asks for the clock once.
type scanCounter struct {
	scans   int
	crowded bool
	cramped bool // operations wait for room
	now     uint64
}

func (c *scanCounter) short() bool                    { return c.cramped }
func (c *scanCounter) roomForBlocks(int64) bool       { return !c.crowded }
func (*scanCounter) movedPages(int64) int64           { return 0 }
func (*scanCounter) checkpoints() (cuts, done uint64) { return 0, 0 }

func (c *scanCounter) clock() uint64 {
	c.scans++
	return c.now
}

// unevenSegments returns sealed segments on flash that have 1 to count live bytes, in no order. count is a power of
// two.
func unevenSegments(t *testing.T, count uint32) *disks.Segments {
	t.Helper()
	disk := &disks.Disk{Metered: device.Meter(devicetest.New(1, 1<<20)), Count: count}
	segs, err := disks.New(new(sync.RWMutex), []*disks.Disk{disk}, count, format.SegmentMax)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = segs.Close() })
	for n := range count {
		segs.AddLive(format.MakeAddr(n, 1), int32(n*7919%count+1))
	}
	return segs
}

// newVictims chooses among unevenSegments.
func newVictims(t *testing.T, count uint32) (*victims, *scanCounter) {
	store := &scanCounter{}
	return &victims{store: store, segs: unevenSegments(t, count)}, store
}

// TestVictimsOfLargePools: the best segments come first, and a pool of four times the size needs a quarter of the
// scans.
func TestVictimsOfLargePools(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		scale        uint32
		need         bool
		pause        time.Duration
		taken, scans int
	}{
		{1, false, 0, 128, 8}, {4, false, 0, 128, 2},
		{1, true, 0, 8, 8}, {4, true, 0, 8, 2},
		{1, false, victimsLast + 1, 8, 8}, {4, false, victimsLast + 1, 8, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			v, store := newVictims(t, c.scale*scanSegments)
			for i := range uint32(c.taken) {
				n, ok := v.next(c.need)
				if !ok || v.segs.At(n).Live() != i+1 {
					t.Fatalf("%+v: victim %d is segment %d", c, i, n)
				}
				v.segs.At(n).Clean(1)
				time.Sleep(c.pause)
			}
			if store.scans != c.scans {
				t.Errorf("%+v: %d scans", c, store.scans)
			}
		})
	}
}

// TestVictimsFollowTheRoom: a list is not used on when space gets short, or when no blocks can move any more.
func TestVictimsFollowTheRoom(t *testing.T) {
	t.Parallel()
	v, store := newVictims(t, 4*scanSegments)
	v.next(false)
	if v.next(true); store.scans != 2 {
		t.Errorf("%d scans, want one more for the need", store.scans)
	}
	store.crowded = true
	if n, ok := v.next(true); ok {
		t.Errorf("segment %d is chosen, but its blocks cannot move", n)
	}
}

// TestPagesAreNotMovedForEver: pages that the cleaner has just moved are no victims, until commits may have made
// garbage of them. While operations wait, it tries them some more times.
func TestPagesAreNotMovedForEver(t *testing.T) {
	t.Parallel()
	v, store := newVictims(t, 1)
	v.segs.AddLive(format.MakeAddr(0, 1), -1)
	v.segs.AddPages(0, format.PageSize)
	for i, step := range []struct {
		commits uint64
		short   bool
		want    int
	}{{0, false, 1}, {passCommits, false, 0}, {1, false, 1}, {0, true, repeatsMax}, {1, true, 1 + repeatsMax}} {
		store.now, store.cramped = store.now+step.commits, step.short
		got := 0
		for _, ok := v.next(true); ok && got < 1000; _, ok = v.next(true) {
			got++
			v.segs.Seal(0, store.now) // as if its pages had come to another segment
		}
		if got != step.want {
			t.Errorf("step %d: %d victims, want %d", i, got, step.want)
		}
	}
}
