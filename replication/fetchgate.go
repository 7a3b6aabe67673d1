package replication

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
)

// fetches is the state of the repairs for which no host waits, such as those after the loss of a disk. They give way
// to hosts like a resync of a volume with one good copy (Y6). Both nodes throttle them, because each knows only the
// latency of the volumes that it owns.
type fetches struct {
	// With one gate for both roles, two nodes that repair each other would wait for ever.
	asking, serving fetchGate
	// singles is held while the blocks of a list are asked for one by one. Such calls use the donor's reads for hosts.
	singles chan struct{}
}

func (f *fetches) init(n *Node) {
	for _, g := range []*fetchGate{&f.asking, &f.serving} {
		g.node, g.first, g.left = n, make(chan struct{}, 1), make(chan struct{}, 1)
	}
	f.singles = make(chan struct{}, 1)
}

func (f *fetches) active(now Instant) bool { return f.asking.active(now) || f.serving.active(now) }

// urgentBlocks bounds a call for which a host may wait. Only longer calls are throttled. Part of the protocol.
const urgentBlocks = 64

// fetchGate admits long calls of Fetch, in the order of their arrival.
type fetchGate struct {
	node   *Node
	first  chan struct{} // held by the call that is next
	left   chan struct{} // wakes that call
	flying atomic.Int32
	ended  atomic.Int64 // Instant at which the last call ended
}

// fetchesLinger is how long the throttle keeps its limit after a call. A walk of the maps has pauses.
const fetchesLinger = Instant(5 * time.Second)

func (g *fetchGate) active(now Instant) bool {
	ended := Instant(g.ended.Load())
	return g.flying.Load() > 0 || len(g.first) > 0 || ended != 0 && now-ended < fetchesLinger
}

// pass calls get for so many blocks when it is their turn. Up to urgentBlocks that is at once, and g may be nil.
func (g *fetchGate) pass(ctx context.Context, count int, get func() ([]dedup.Block, error)) ([]dedup.Block, error) {
	if count <= urgentBlocks {
		return get()
	}
	charged := count * blockSize // in advance, or all waiting calls would leave together
	if err := g.enter(ctx, charged); err != nil {
		return nil, err
	}
	defer g.leave()
	blocks, err := get()
	for i := range blocks {
		charged -= len(blocks[i].Data)
	}
	g.node.throttle.charge(chunkCost - charged)
	return blocks, err
}

func (g *fetchGate) enter(ctx context.Context, bytes int) error {
	select {
	case g.first <- struct{}{}:
		defer func() { <-g.first }()
	case <-ctx.Done():
		return ctx.Err()
	}
	n := g.node
	for n.throttle.working(n.now()) && n.throttle.placesBesideHosts() <= g.flying.Load() {
		select {
		case <-g.left:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := n.yield(ctx); err != nil {
		return err
	}
	n.throttle.charge(bytes)
	g.flying.Add(1)
	return nil
}

func (g *fetchGate) leave() {
	g.ended.Store(int64(g.node.now()))
	g.flying.Add(-1)
	select {
	case g.left <- struct{}{}:
	default:
	}
}
