package replication

import (
	"context"
	"sync/atomic"
	"time"
)

// chunkGate admits the chunks or parcels of a resync or a repair, in the order of their arrival (Y6).
type chunkGate struct {
	node   *Node
	places func(now Instant) int32 // how many may be under way
	first  chan struct{}           // held by the goroutine that is next: it looks at the clock for all that wait
	flying atomic.Int32
	group  *atomic.Int32 // sum of flying over several gates; nil: none. Set it while nothing is under way
}

func newChunkGate(n *Node, places func(Instant) int32) *chunkGate {
	return &chunkGate{node: n, places: places, first: make(chan struct{}, 1)}
}

// enter waits until one more may be under way, and charges its chunkCost. leave frees the place.
//
// The caller charges contents when it knows their size. Until leave, the throttle keeps a deposit for so many blocks.
// Without it a parcel for each place would be sent at once, however low the rate is.
func (g *chunkGate) enter(ctx context.Context, blocks int) (leave func(), err error) {
	select {
	case g.first <- struct{}{}:
		defer func() { <-g.first }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for d := g.delay(); d > 0; d = g.delay() {
		if !pause(ctx, d) {
			return nil, ctx.Err()
		}
	}
	deposit := blocks * blockSize
	g.node.throttle.charge(chunkCost + deposit)
	g.count(1)
	return func() {
		g.node.throttle.charge(-deposit)
		g.count(-1)
	}, nil
}

// delay returns how long the next chunk waits before it asks again; 0: it may go. The place and the throttle are
// checked together: an earlier answer may be out of date after a wait, and all waiting chunks would leave at once.
func (g *chunkGate) delay() time.Duration {
	now := g.node.now()
	if g.places(now) <= g.flying.Load() {
		return 2 * time.Millisecond
	}
	return g.node.throttle.delay(now)
}

func (g *chunkGate) count(chunks int32) {
	g.flying.Add(chunks)
	if g.group != nil {
		g.group.Add(chunks)
	}
}

// others returns how many chunks the other gates of the group have under way.
func (g *chunkGate) others() int32 { return g.group.Load() - g.flying.Load() }

// busy says whether any chunk is under way or waits.
func (g *chunkGate) busy() bool { return g.flying.Load() > 0 || len(g.first) > 0 }
