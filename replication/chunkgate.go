package replication

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// chunkGate admits the chunks and parcels of resyncs, or of repairs, that share their places (Y6). Each of them has a
// lane. A free place goes to the lane with the fewest chunks under way. In a tie, the longest wait wins.
//
// mu comes before the lock of the throttle.
type chunkGate struct {
	mu      sync.Mutex
	flying  int32       // chunks under way in all lanes
	waiting []*ticket   // the first of each lane, in the order of arrival
	timer   *time.Timer // calls admitLocked; nil while nothing waits
}

// lane is the way of one resync through a gate. Its chunks pass in the order of their arrival.
type lane struct {
	node   *Node
	gate   *chunkGate // change it only while the lane is not busy
	places func(now Instant) quota
	first  chan struct{} // held by the goroutine whose chunk is next
	flying atomic.Int32  // changes with gate.mu
}

// quota says how many chunks may be under way at most, when one more of a lane has passed.
type quota struct{ lane, gate int32 }

// ticket is a chunk that waits at a gate or is under way.
type ticket struct {
	*lane
	deposit  int // bytes
	admitted chan struct{}
}

// placesChange is how often a gate asks for places again: their number depends on the time and on the hosts.
const placesChange = 2 * time.Millisecond

func newLane(n *Node, g *chunkGate, places func(Instant) quota) *lane {
	return &lane{node: n, gate: g, places: places, first: make(chan struct{}, 1)}
}

// enter waits until one more may be under way, and charges its chunkCost. leave frees the place.
//
// The caller charges contents when it knows their size. Until leave, the throttle keeps a deposit for so many blocks.
// Without it a parcel for each place would be sent at once, however low the rate is.
func (l *lane) enter(ctx context.Context, blocks int) (leave func(), err error) {
	select {
	case l.first <- struct{}{}:
		defer func() { <-l.first }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	g, t := l.gate, &ticket{lane: l, deposit: blocks * blockSize, admitted: make(chan struct{})}
	g.add(t)
	select {
	case <-t.admitted:
		return func() { g.remove(t) }, nil
	case <-ctx.Done():
		g.remove(t)
		return nil, ctx.Err()
	}
}

// busy says whether any chunk is under way or waits.
func (l *lane) busy() bool { return l.flying.Load() > 0 || len(l.first) > 0 }

func (g *chunkGate) add(t *ticket) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = append(g.waiting, t)
	g.admitLocked(t.node)
}

// remove ends a ticket, whether it still waits or not.
func (g *chunkGate) remove(t *ticket) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if i := slices.Index(g.waiting, t); i >= 0 {
		g.waiting = slices.Delete(g.waiting, i, i+1)
	} else {
		t.node.throttle.charge(-t.deposit)
		t.flying.Add(-1)
		g.flying--
	}
	g.admitLocked(t.node)
}

// admitLocked lets all chunks pass that have a place and that the throttle allows. It sets the timer for the others.
func (g *chunkGate) admitLocked(n *Node) {
	if g.timer != nil {
		g.timer.Stop()
		g.timer = nil
	}
	for now := n.now(); len(g.waiting) > 0; {
		i, delay := g.nextLocked(now), placesChange
		if i >= 0 {
			delay = n.throttle.delay(now)
		}
		if delay > 0 {
			g.timer = time.AfterFunc(delay, func() {
				g.mu.Lock()
				defer g.mu.Unlock()
				g.admitLocked(n)
			})
			return
		}
		t := g.waiting[i]
		g.waiting = slices.Delete(g.waiting, i, i+1)
		n.throttle.charge(chunkCost + t.deposit)
		t.flying.Add(1)
		g.flying++
		close(t.admitted)
	}
}

// nextLocked returns the index of the waiting chunk whose turn it is; -1: none has a place.
func (g *chunkGate) nextLocked(now Instant) int {
	next := -1
	for i, t := range g.waiting {
		flying := t.flying.Load()
		if next >= 0 && g.waiting[next].flying.Load() <= flying {
			continue
		}
		if most := t.places(now); flying < most.lane && g.flying < most.gate {
			next = i
		}
	}
	return next
}
