package replication

import (
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// absentee is a replica that misses writes to several volumes, in virtual time.
type absentee struct {
	volumes, parcels int // parcels of each volume
	away             time.Duration
	line             int64                    // bytes a second once it is back; 0: no limit
	content          func(seed uint64) []byte // of a parcel; nil: it is not written
}

// absenteeTrip is the round trip to an absentee that is back. A parcel takes two.
const absenteeTrip = 100 * time.Millisecond

// run calls each with the owner, before the replica starts and then ten times a second. It returns the time until all
// volumes are in sync.
func (x absentee) run(t *testing.T, each func(owner *testNode, since time.Duration)) time.Duration {
	b, line := newBench(t), &lab.Line{}
	b.behind(line)
	_, start, _ := b.onDisks(2)
	size := uint64(x.parcels) * chunkBytes
	a, c := b.pairBy(start, size)
	defer b.stopAll()
	for id := 2; id <= x.volumes; id++ {
		b.mirror(a, vol.ID(id), size)
	}
	a.SendMissed()
	b.stop(2, c)
	left := time.Now()
	for i := range x.volumes * x.parcels {
		if data := x.content(uint64(i)); data != nil {
			a.writeTo(t, vol.ID(1+i/x.parcels), uint64(i%x.parcels)*chunkBytes, data)
		}
	}
	time.Sleep(x.away - time.Since(left))
	line.Set(x.line, absenteeTrip/2)
	each(a, 0)
	back := time.Now()
	start(2)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for id := vol.ID(1); int(id) <= x.volumes; id++ {
		for r := b.recordOf(id); !r.Has(2); r = b.recordOf(id) {
			if !pause(ctx, time.Second/10) {
				t.Fatalf("volume %d does not come in sync", id)
			}
			each(a, time.Since(back))
		}
	}
	return time.Since(back)
}

// unique returns a parcel that can be neither compressed nor deduplicated.
func unique(seed uint64) []byte { return pattern(seed, chunkBytes) }

// nearlyEmpty returns a parcel of different blocks that take little room.
func nearlyEmpty(seed uint64) []byte {
	data := make([]byte, chunkBytes)
	for at := uint64(0); at < chunkBytes; at += blockSize {
		binary.LittleEndian.PutUint64(data[at:], 1+seed*chunkBytes+at)
	}
	return data
}

// feel lets the hosts of a node wait three times as long as usual.
func feel(n *testNode, _ time.Duration) {
	n.SetResyncLatency(BearableLatency)
	n.throttle.mu.Lock()
	defer n.throttle.mu.Unlock()
	n.throttle.read.usual = float64(time.Millisecond)
	n.throttle.read.observe(n.now(), 3*time.Millisecond, copying)
}

// TestGentleTogether (Y6): resyncs that run at once and have time send one parcel at a time between them.
func TestGentleTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := absentee{volumes: 8, parcels: 4, away: time.Minute, content: nearlyEmpty}
		inTurn := time.Duration(x.volumes*x.parcels) * 2 * absenteeTrip
		if took := x.run(t, feel); took < inTurn*2/3 {
			t.Errorf("in sync after %v; one parcel after the other takes %v", took, inTurn)
		}
	})
}

// TestScheduleOfAll (Y6): resyncs that run one after the other end within twice the absence. Each of them alone could
// be gentle to its end.
func TestScheduleOfAll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := absentee{volumes: 4, parcels: 32, away: 13 * time.Second, line: 256 << 10, content: nearlyEmpty}
		took := x.run(t, func(owner *testNode, since time.Duration) {
			q := &owner.resyncs
			if feel(owner, since); since == 0 {
				q.active.Add(shortAtOnce) // none begins yet
			}
			q.mu.Lock()
			defer q.mu.Unlock()
			if len(q.waiting) == x.volumes {
				for _, waiting := range q.waiting {
					waiting.work += loneWork
				}
				q.active.Store(resyncsAtOnce - 1) // one at a time
			}
		})
		if took > 2*x.away {
			t.Errorf("in sync %v after an absence of %v", took, x.away)
		}
	})
}

// TestParcelsKeepRate (Y6): under a limit, parcels leave one by one and not in bursts, and they use the limit.
func TestParcelsKeepRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate = 4 << 20
		x := absentee{volumes: 1, parcels: 24, away: 5 * time.Second, content: unique}
		took := x.run(t, func(owner *testNode, since time.Duration) {
			owner.SetResyncRate(rate)
			if sent := owner.Resyncs().SentBytes; float64(sent) > rate*since.Seconds()+2*chunkBytes {
				t.Fatalf("%d MiB are sent after %v", sent>>20, since)
			}
		})
		if least := time.Duration(x.parcels) * chunkBytes * time.Second / rate; took > least*3/2 {
			t.Errorf("in sync after %v; the limit allows %v", took, least)
		}
	})
}
