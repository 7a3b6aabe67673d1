package replication

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// TestResyncAtOnce: what was added to the queue may run after the next dispatch, even if nobody waits for it yet.
func TestResyncAtOnce(t *testing.T) {
	var q resyncQueue
	var x turn
	for range 2 {
		q.add(&x)
		q.dispatch()
		select {
		case <-x.start:
		default:
			t.Fatal("it has to wait for another dispatch")
		}
		if err := q.enter(t.Context(), &x); err != nil || len(q.waiting) != 0 {
			t.Fatalf("%v, %d wait", err, len(q.waiting))
		}
		if x.leave(&q); q.active.Load() != 0 {
			t.Errorf("%d run", q.active.Load())
		}
	}
}

// TestOriginExpected (C8): a clone waits a moment for a resync of its origin that is not in the queue, unless that
// volume is in sync.
func TestOriginExpected(t *testing.T) {
	for _, x := range []struct {
		inSync []NodeID
		waited time.Duration
		begins bool
	}{{[]NodeID{1}, retryFirst, false}, {[]NodeID{1}, originPatience, true}, {[]NodeID{1, 2}, 0, true}} {
		var q resyncQueue
		origin := &originWait{of: replicaOf{1, 2}, policy: &policy{}, seen: second}
		origin.policy.members.Store(&x.inSync)
		q.add(&turn{origin: origin})
		if q.tick(second.After(x.waited)); (q.active.Load() == 1) != x.begins {
			t.Errorf("%+v: %d run", x, q.active.Load())
		}
	}
}

func TestResyncOrder(t *testing.T) {
	var q resyncQueue
	var mu sync.Mutex
	var order []int
	var group sync.WaitGroup
	running := make(chan struct{})
	turns := []turn{{copies: 2, work: 1}, {copies: 1, work: 900}, {copies: 1, work: 30}, {copies: 2, work: 7},
		{copies: 1, work: 31}}
	for _, i := range rand.Perm(len(turns)) {
		turns[i].work += loneWork
		group.Go(func() {
			if err := q.enter(t.Context(), &turns[i]); err != nil {
				t.Error(err)
				return
			}
			running <- struct{}{}
			mu.Lock()
			order = append(order, i)
			mu.Unlock()
			q.leave()
		})
	}
	gone, cancel := context.WithCancel(t.Context())
	group.Go(func() {
		if q.enter(gone, &turn{}) == nil {
			t.Error("entered after its context ended")
		}
	})
	waiting := func(n int) func() bool {
		return func() bool { q.mu.Lock(); defer q.mu.Unlock(); return len(q.waiting) == n }
	}
	eventually(t, "all wait", waiting(6))
	cancel()
	eventually(t, "one has gone", waiting(5))
	q.active.Add(resyncsAtOnce - 1) // one at a time, to see the order
	q.dispatch()
	for range turns {
		<-running
	}
	group.Wait()
	if want := []int{2, 4, 1, 0, 3}; !slices.Equal(order, want) {
		t.Errorf("resyncs ran in the order %v, want %v: the most degraded first, then the smallest", order, want)
	}
	if n := q.active.Load(); n != resyncsAtOnce-1 {
		t.Errorf("%d are active at the end", n)
	}
}

// TestManyResyncs (Y6): short resyncs run side by side; a long one waits for them.
func TestManyResyncs(t *testing.T) {
	n := &Node{}
	q := &n.resyncs
	q.add(&turn{copies: 2, work: shortWork + 1})
	for range 2 * shortAtOnce {
		q.add(&turn{copies: 2, work: shortWork})
	}
	q.dispatch()
	if got := n.Resyncs(); got.Running != shortAtOnce || got.Waiting != shortAtOnce+1 {
		t.Fatalf("%+v", got)
	}
	for range 2*shortAtOnce - resyncsAtOnce {
		q.leave()
	}
	if got := n.Resyncs(); got.Running != resyncsAtOnce || got.Waiting != 1 {
		t.Fatalf("the long one does not wait: %+v", got)
	}
	if q.leave(); n.Resyncs().Waiting != 0 {
		t.Error("the long one does not begin")
	}
}

// TestMayJoin (Y6): longer resyncs run side by side if their volumes have only one good copy.
func TestMayJoin(t *testing.T) {
	for _, c := range []struct {
		copies int
		work   uint64
		want   bool
	}{{2, shortWork, true}, {2, loneWork, false}, {1, loneWork, true}, {1, loneWork + 1, false}} {
		if x := (turn{copies: c.copies, work: c.work}); x.mayJoin(resyncsAtOnce) != c.want || x.mayJoin(shortAtOnce) {
			t.Errorf("%+v does not hold", c)
		}
	}
}

// TestBesideLongResyncs (Y6): short resyncs, and that of a new volume, do not wait for long ones to end.
func TestBesideLongResyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.inVirtualTime()
		_, start, _ := b.onDisks(2)
		a, c := b.pairBy(start, 1<<30)
		defer b.stopAll()
		a.resyncs.active.Add(resyncsAtOnce)
		b.mirror(a, 2, 1<<30)
		b.stop(2, c)
		a.write(t, 0, pattern(1, blockSize))
		b.inSync(1)
		start(2)
		b.inSync(1, 2)
	})
}

func TestMissing(t *testing.T) {
	const last, all = 100, 1 << 20
	at := func(seq vol.Seq) wire.Position { return wire.Position{Durable: vol.OpID{Epoch: 1, Seq: seq}} }
	mixed := at(last)
	mixed.Inconsistent, mixed.SyncFrom.Seq = true, 30
	for name, c := range map[string]struct {
		stood map[vol.ID]wire.Position
		epoch vol.Epoch
		want  uint64
	}{
		"behind":                  {map[vol.ID]wire.Position{1: at(90)}, 7, 10},
		"an old owner, ahead":     {map[vol.ID]wire.Position{1: at(103)}, 7, 3},
		"a resync has broken off": {map[vol.ID]wire.Position{1: mixed}, 7, 70},
		"a new copy":              {nil, 7, all},
		"an empty copy":           {map[vol.ID]wire.Position{1: at(0)}, 7, all},
		"a new volume":            {nil, firstReign, last},
	} {
		p := newPeer(2)
		p.stood.Store(&c.stood)
		if got := missing(&Record{Epoch: c.epoch}, p.stands(1), last+1, all); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
