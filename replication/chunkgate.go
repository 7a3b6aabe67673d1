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
// The caller charges contents when it knows their size. Until leave, the throttle keeps a deposit for so many blocks,
// and enter asks the throttle last. Without either, all that wait would be sent at once, however low the rate is.
func (g *chunkGate) enter(ctx context.Context, blocks int) (leave func(), err error) {
	select {
	case g.first <- struct{}{}:
		defer func() { <-g.first }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for g.places(g.node.now()) <= g.flying.Load() {
		if !pause(ctx, 2*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
	if err := g.node.yield(ctx); err != nil {
		return nil, err
	}
	deposit := blocks * blockSize
	g.node.throttle.charge(chunkCost + deposit)
	g.count(1)
	return func() {
		g.node.throttle.charge(-deposit)
		g.count(-1)
	}, nil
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
