package replication

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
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
