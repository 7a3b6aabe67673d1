package replication

import (
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication/pace"
)

const second = Instant(time.Second)

// deviceTakes has the node's device take so long for each write, for some minutes of the clock that the watch is told.
func (n *testNode) deviceTakes(took time.Duration) {
	for range 300 {
		n.use.at += second
		n.use.Writes++
		n.use.WriteWait += took
		n.paces.Judge(n.use.at, []DeviceUse{n.use.DeviceUse}, nil)
	}
}

// deviceUse is the last sample that the watch of a node got.
type deviceUse struct {
	pace.DeviceUse
	at Instant
}

// A node that says that it is slow leaves the in-sync set, first as replica and then as
// owner, without an error or a dropped session, and is filled again when it is well.
func TestSlowNodeStandsAside(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(4 << 20)
	a.deviceTakes(time.Millisecond)
	c.deviceTakes(time.Millisecond)
	data := make([]byte, 4096)
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			data[0] = byte(i)
			for _, n := range []*testNode{a, c} {
				if err := n.do(&Request{Op: OpWrite, Off: uint64(i%64) * 4096, Len: 4096, Data: data}); err != nil &&
					n.Volume(1).Status().Role != Stale {
					t.Errorf("write %d: %v", i, err)
					return
				}
			}
		}
	}()
	c.deviceTakes(time.Second)
	b.inSync(1)
	a.deviceTakes(time.Second) // the last good copy stays where it is
	before := b.record().Epoch
	eventually(t, "beacons go on", func() bool { return c.peerSlow(1) })
	c.deviceTakes(time.Millisecond)
	a.deviceTakes(time.Millisecond)
	b.inSync(1, 2)
	if r := b.record(); r.Owner != 1 || r.Epoch != before+1 {
		t.Errorf("the record is %+v, in epoch %d it was that of node 1 alone", r, before)
	}

	a.deviceTakes(time.Second) // the owner now
	b.inSync(2)
	if r := b.record(); r.Owner != 2 {
		t.Fatalf("the record is %+v", r)
	}
	a.deviceTakes(time.Millisecond)
	b.inSync(1, 2)
	close(stop)
	<-stopped
}

// TestSlowOwnerOverdrawnPeer: slow writes are better than refused ones, so the volume moves only when there is room.
func TestSlowOwnerOverdrawnPeer(t *testing.T) {
	t.Parallel()
	b, pool := newBench(t), &keeping{}
	b.wrapPool(2, func(p Pool) Pool { pool.Pool = p; return pool })
	a, _ := b.pair(4 << 20)
	pool.missing.Store(blockSize)
	pool.full.Store(true)
	eventually(t, "the owner hears of it", func() bool { return a.Overdrawn(2) })
	a.deviceTakes(time.Millisecond)
	a.deviceTakes(time.Second)
	beacons := &(*a.peers.Load())[2].nonce
	sent := beacons.Load()
	eventually(t, "ticks pass", func() bool { return beacons.Load() > sent+5 })
	if r := b.record(); r.Owner != 1 {
		t.Fatalf("the record is %+v", r)
	}
	pool.full.Store(false)
	b.inSync(2)
}
