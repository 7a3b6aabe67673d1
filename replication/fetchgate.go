package replication

import (
	"context"
	"math"
	"sync/atomic"
	"time"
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
	places := func(now Instant) quota {
		var most int32 = math.MaxInt32 // BOUNDED by the store that asks
		if n.throttle.working(now) {
			most = n.throttle.placesBesideHosts()
		}
		return quota{lane: most, gate: most}
	}
	f.asking.lane, f.serving.lane = newLane(n, new(chunkGate), places), newLane(n, new(chunkGate), places)
	f.singles = make(chan struct{}, 1)
}

func (f *fetches) active(now Instant) bool { return f.asking.active(now) || f.serving.active(now) }

// urgentBlocks bounds a call for which a host may wait. A donor throttles only longer calls. Part of the protocol.
const urgentBlocks = 64

// fetchGate admits calls of Fetch. It is a gate with one lane.
type fetchGate struct {
	*lane
	ended atomic.Int64 // Instant at which the last call ended
}

// fetchesLinger is how long the throttle keeps its limit after a call. A walk of the maps has pauses.
const fetchesLinger = Instant(5 * time.Second)

func (g *fetchGate) active(now Instant) bool {
	ended := Instant(g.ended.Load())
	return g.busy() || ended != 0 && now-ended < fetchesLinger
}

// pass calls get for so many blocks when it is their turn: at once, if g is nil. get returns the bytes that travelled.
// If ctx ends first, pass returns without the call.
func (g *fetchGate) pass(ctx context.Context, count int, get func() (bytes int)) {
	if g == nil {
		get()
		return
	}
	leave, err := g.enter(ctx, count)
	if err != nil {
		return
	}
	defer leave()
	g.node.throttle.charge(get())
	g.ended.Store(int64(g.node.now()))
}
