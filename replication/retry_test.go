package replication

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// blackHole is a connection that loses a write for which loses says so. Like one of the cluster it then passes nothing
// more, and ends after 10 s.
type blackHole struct {
	net.Conn
	loses  func(size, before int) bool
	passed int
	ends   *time.Timer
}

func (h *blackHole) Write(b []byte) (int, error) {
	if h.ends == nil && h.loses(len(b), h.passed) {
		h.ends = time.AfterFunc(10*time.Second, func() { h.Close() })
	}
	if h.ends != nil {
		return len(b), nil
	}
	h.passed += len(b)
	return h.Conn.Write(b)
}

// TestBadLink (L6, Y12): for two minutes each new link between the nodes passes short messages and then fails silently.
// The host waits for a few of them at most, the operator is told the reason, and the copy comes in sync afterwards.
func TestBadLink(t *testing.T) {
	for name, c := range map[string]struct {
		loses   func(size, before int) bool
		pauses  int // of the host
		reason  error
		failing int // events
	}{
		"a wrong MTU":     {func(size, _ int) bool { return size > 9000 }, 1, errNoGreeting, 0},
		"stuck in a flow": {func(size, before int) bool { return before+size > 100<<10 }, 11, errNoStream, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.inVirtualTime()
				var bad atomic.Bool
				b.wire = func(_, _ NodeID, conn net.Conn) net.Conn {
					return &blackHole{Conn: conn, loses: func(size, before int) bool {
						return bad.Load() && c.loses(size, before)
					}}
				}
				_, start, _ := b.onDisks(2)
				a, _ := b.pairBy(start, 1<<20)
				defer b.stopAll()
				before := len(b.eventsOf(1))
				bad.Store(true)
				pauses := 0
				for i, end := uint64(0), time.Now().Add(2*time.Minute); time.Now().Before(end); i++ {
					began := time.Now()
					a.write(t, i%32*32<<10, pattern(i, 32<<10))
					if time.Since(began) > time.Second {
						pauses++
					}
					time.Sleep(250 * time.Millisecond)
				}
				events := b.eventsOf(1)[before:]
				if pauses > c.pauses || strings.Count(events, "resync-started") > c.failing*retrySoon ||
					strings.Count(events, "resync-failing") != c.failing {
					t.Errorf("the host has waited %d times; events: %s", pauses, events)
				}
				if got := a.Volume(1).Status().Replicas[1].Obstacle; !errors.Is(got, c.reason) {
					t.Errorf("the obstacle is %v", got)
				}
				bad.Store(false)
				b.inSync(1, 2)
				b.equal()
			})
		})
	}
}

// TestSnapshotDoesNotFit (Y12): the replica's pool has room for the volume, but not for its snapshot. It is not filled
// with that again and again, and the copy comes in sync soon after either remedy.
func TestSnapshotDoesNotFit(t *testing.T) {
	const size = 24 << 20
	for name, remedy := range map[string]func(t *testing.T, a, c *testNode) error{
		"the snapshot is deleted": func(t *testing.T, a, _ *testNode) error {
			return a.store.DeleteSnapshot(t.Context(), 77)
		},
		"the replica gets room": func(_ *testing.T, _, c *testNode) error {
			return c.on(2, &Request{Op: OpUnmap, Len: size})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				var line lab.Line
				line.Set(1<<20, 0)
				b.behind(&line)
				_, start, _ := b.onDisks(2)
				a, c := start(1), start(2)
				defer b.stopAll()
				fill := func(n *testNode, seed uint64) {
					for at := uint64(0); at < size; at += chunkBytes {
						n.writeTo(t, vol.ID(n.self), at, pattern(seed+at, chunkBytes))
					}
				}
				for _, n := range []*testNode{a, c} {
					id := vol.ID(n.self) // each node has a volume that the other lacks
					b.createAs(id, size, n.self)
					b.amendAs(id, func(r *Record) { r.Replicas = r.Replicas[id-1 : id] })
					eventually(t, "it serves", func() bool { return n.Volume(id) != nil && n.Volume(id).Serving() })
					fill(n, uint64(id))
				}
				if err := a.Volume(1).TakeSnapshot(t.Context(), 77); err != nil {
					t.Fatal(err)
				}
				fill(a, 3)
				b.addReplica(2, ReplicaID{2})
				for !strings.Contains(b.eventsOf(1), "resync-failing") {
					time.Sleep(time.Second)
				}
				time.Sleep(5 * time.Second)
				before := c.store.Stats().BlocksNew
				time.Sleep(3 * time.Minute)
				if n, room := c.store.Stats().BlocksNew-before, c.store.Room(); n > 0 || room.Usable-room.Live < size/2 {
					t.Errorf("the replica has stored %d blocks in the pause: %+v", n, room)
				}
				began := time.Now()
				if err := remedy(t, a, c); err != nil {
					t.Fatal(err)
				}
				if b.inSync(1, 2); time.Since(began) > 40*time.Second {
					t.Errorf("in sync after %v", time.Since(began))
				}
			})
		})
	}
}

// TestPauseAfterForgings (Y12): the long pause comes after the second failed forging, whatever else has failed.
func TestPauseAfterForgings(t *testing.T) {
	t.Parallel()
	a, _ := newBench(t).pair(1 << 20)
	s := &resync{v: a.Volume(1), peer: 3} // no real resync counts its failures
	s.link = a.linkTo(2)
	for forgings := 1; forgings <= 2; forgings++ {
		for range retrySoon {
			if s.vain = (vainWork{}); s.failed(errNoStream) > retryMax {
				t.Error("a long pause, although no forging has failed")
			}
		}
		s.vain = vainWork{snapshot: 77, took: time.Hour}
		if pause := s.failed(ErrNoSpace); (pause > retryMax) != (forgings == 2) {
			t.Errorf("a pause of %s after %d forgings", pause, forgings)
		}
	}
}

// TestReplicaWithoutLease (M4): a replica does not learn from the quorum that the volume has another owner, so it grants
// the new one no lease. It is struck, and stays out until it knows. The operator is told that its resyncs fail.
func TestReplicaWithoutLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.inVirtualTime()
		b.members = []NodeID{1, 2, 3}
		_, start, _ := b.onDisks(3)
		a, _ := b.pairBy(start, 1<<20)
		c := start(3)
		defer b.stopAll()
		b.addReplica(3, ReplicaID{3})
		b.inSync(1, 2, 3)
		b.court.reach(2, false)
		b.court.mu.Lock()
		told := b.court.notify[2]
		delete(b.court.notify, 2)
		b.court.mu.Unlock()
		a.moveTo(t, 3)
		b.inSync(1, 3)
		epoch := b.record().Epoch
		time.Sleep(time.Minute)
		if r := b.record(); r.Epoch != epoch {
			t.Errorf("the in-sync set has changed %d times", r.Epoch-epoch)
		}
		if c.Volume(1).Status().Replicas[1].Obstacle == nil {
			t.Error("the status names no obstacle")
		}
		b.court.reach(2, true)
		b.court.mu.Lock()
		b.court.notify[2] = told
		b.court.tell(2)
		b.court.mu.Unlock()
		b.inSync(1, 2, 3)
	})
}
