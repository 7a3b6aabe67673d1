package lsfs

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// longSegment takes several writes of the cleaner, as a real segment does.
const longSegment = 4 * cleanStage

// laggard is a pool whose cleaner begins only when writes wait for it, as one does that the throttle could not help.
type laggard struct {
	*Store
	t      *testing.T
	client *client
	seq    vol.Seq
	blocks uint64 // written so far
	stalls int
}

func newLaggard(t *testing.T, segments int64, segmentBytes uint32) *laggard {
	r := newRig(t, 1, segments*int64(segmentBytes))
	r.format(segmentBytes)
	r.cfg.ScrubInterval, r.cfg.MergeInterval = -1, -1
	l := &laggard{Store: r.start(), t: t}
	mustCreate(t, l.Store, 1, 1<<20)
	l.client = newClient(t, l.Store)
	l.rooms().cleaner.turn.Lock()
	t.Cleanup(func() {
		l.rooms().cleaner.turn.Unlock()
		mustClose(t, l.Store)
	})
	return l
}

// write writes new content. If the write has to wait for room, the cleaner works until it is done.
func (l *laggard) write(at, count int) {
	l.t.Helper()
	var data []byte
	for range count {
		l.blocks++
		data = append(data, noise(l.blocks)...)
	}
	synctest.Wait()
	l.throttle.until.Store(0) // virtual time stands still while the cleaner works
	if turn := &l.rooms().cleaner.turn; l.short() {
		l.stalls++
		turn.Unlock()
		defer turn.Lock()
	}
	l.seq++
	// A write that was admitted before the cleaner gave up does not fail.
	if err := l.client.do(l.client.write(1, l.seq, vol.BlockNo(at), data)); err != nil || l.refusing() {
		l.t.Fatalf("full in stall %d (%v), with %d free segments and %+v", l.stalls, err, l.segs.Free(), l.Room())
	}
}

// stall writes new blocks one by one, which leaves half of the log as garbage, until writes have to wait.
func (l *laggard) stall() {
	for at := 0; !l.short(); at++ {
		l.write(at, 1)
	}
}

// TestLateCleaner: a pool with garbage is not full, wherever its streams stand when the cleaner begins.
func TestLateCleaner(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, count := range []int{1, 16} {
		synctest.Test(t, func(t *testing.T) {
			l, used := newLaggard(t, 40, longSegment), 0
			for ; l.Room().Live < l.Room().Usable/100*98; used += count {
				l.write(used, count)
			}
			for rng := rand.New(rand.NewPCG(1, 2)); l.stalls < 5; {
				l.write(rng.IntN(used-count), count)
			}
		})
	}
}

// TestCleanerOpensOneSegment: with room to open just one segment, the cleaner gets on. It puts blocks of any age
// there.
func TestCleanerOpensOneSegment(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t, smallPool+1, longSegment)
		take := func() { l.segs.Change(func() { l.segs.Take(l.segs.LogClass()) }) }
		for l.segs.Free() > 32 {
			take()
		}
		l.stall()
		if err := l.checkpoint(); err != nil {
			t.Fatal(err)
		}
		for l.writable() >= 7*longSegment {
			take()
		}
		l.segs.Change(func() {
			for _, seg := range l.segs.All() {
				if seg.State() == disks.SegmentSealed {
					seg.Label(streamCold)
				}
			}
		})
		l.write(0, 1)
		if l.rests[streamCold].Load() == 0 {
			t.Error("the blocks went to the stream of their age")
		}
	})
}

// TestSlowReadIsNoFullPool: writes wait for segments that a slow read keeps from being freed.
func TestSlowReadIsNoFullPool(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t, 64, format.SegmentMin)
		l.stall()
		for n := range uint32(l.segs.Count()) {
			l.segs.Hold(format.MakeAddr(n, 0))
			time.AfterFunc(3*time.Second, func() { l.segs.LetGo(format.MakeAddr(n, 0)) })
		}
		l.write(0, 1)
	})
}
