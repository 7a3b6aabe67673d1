package replication

import (
	"errors"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/pace"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// peer is another data node: the link that this node opened to it, and what its beacons and answers
// tell about it.
type peer struct {
	id      NodeID
	link    atomic.Pointer[link.Link] // nil while down
	trouble atomic.Pointer[error]     // why the last attempt gave no link; nil: it gave one
	room    atomic.Int64              // free bytes of its pool as last reported, less what was sent since
	inc     atomic.Uint64             // incarnation at the other end of our newest link
	clock   atomic.Int64              // reading of its own clock in its newest beacon
	quit    chan struct{}
	here    chan struct{} // gets a value when the peer greets, so that a new link is tried at once
	nonce   atomic.Uint64 // nonce of the newest beacon that the ticker sent
	echoed  atomic.Uint64
	unheard atomic.Int32  // beacon intervals since this peer has sent or answered a beacon
	greeted atomic.Int64  // Instant of its newest greeting to us
	served  atomic.Int64  // Instant of its newest good answer to a forwarded request
	newest  atomic.Uint64 // the highest incarnation that has greeted us or answered a greeting

	stood     atomic.Pointer[map[vol.ID]wire.Position] // positions of its replicas when it greeted
	slow      atomic.Bool                              // it reports a slow device
	overdrawn atomic.Bool                              // its last answer had wire.RoomOverdrawn
	micros    [2]atomic.Uint32                         // latency of its devices by class, µs; 0: unknown
	trips     atomic.Int64                             // beacons answered since the last call of pace
	tripTime  atomic.Int64                             // total round trip time of those beacons, in nanoseconds
}

func newPeer(id NodeID) *peer {
	p := &peer{id: id, quit: make(chan struct{}), here: make(chan struct{}, 1)}
	p.room.Store(math.MaxInt64)
	return p
}

func (p *peer) stop() {
	close(p.quit)
	if l := p.link.Load(); l != nil {
		l.Fail(net.ErrClosed)
	}
}

// met records the incarnation of a process that has greeted us or answered our greeting.
func (p *peer) met(i Incarnation) {
	for {
		old := p.newest.Load()
		if uint64(i) <= old || p.newest.CompareAndSwap(old, uint64(i)) {
			return
		}
	}
}

// errRestarted ends a link to a process whose successor has greeted.
var errRestarted = errors.New("the peer has started again")

// greets handles the greeting of one of the peer's processes. A link to an earlier process ends: a machine that loses
// its power resets no connection, and only a new link tells where its copies stand now (B4).
func (p *peer) greets(now Instant, i Incarnation) {
	p.greeted.Store(int64(now))
	p.met(i)
	if l := p.link.Load(); l != nil && l.Incarnation < i {
		l.Fail(errRestarted)
	}
	select {
	case p.here <- struct{}{}:
	default:
	}
}

// stands returns the operation after which a replica on this node had to catch up when the node greeted; 0: it has
// none, or that is not known.
func (p *peer) stands(volume vol.ID) vol.Seq {
	if p == nil || p.stood.Load() == nil {
		return 0
	}
	pos := (*p.stood.Load())[volume]
	if pos.Inconsistent {
		return pos.SyncFrom.Seq
	}
	return pos.Durable.Seq
}

// missing estimates how much a replica that stands at from has to catch up with: the operations since, or all blocks.
// next is the owner's next number.
func missing(r *Record, from, next vol.Seq, all uint64) uint64 {
	last := next - 1
	if from == 0 && r.Epoch > firstReign { // a clone has many blocks and few operations
		return all
	}
	return min(uint64(max(from, last)-min(from, last)), all) // an old owner may have more than we have
}

// firstReign is the epoch in which a new volume is served first, and gets its other copies.
const firstReign = 2

// pace returns what the peer's beacons and answers have reported since the last call.
func (p *peer) pace(id NodeID) pace.Peer {
	x := pace.Peer{Node: id, Linked: p.link.Load() != nil}
	for class := range p.micros {
		x.Micros[class] = p.micros[class].Load()
	}
	if trips := p.trips.Swap(0); trips > 0 {
		x.Trip = max(time.Duration(p.tripTime.Swap(0)/trips), 1)
	}
	return x
}

// paced records what a beacon of the peer, or an answer to ours, reports about its devices.
func (p *peer) paced(b *wire.BeaconBody) {
	for class := range p.micros {
		p.micros[class].Store(b.Pace.Micros[class])
	}
	p.slow.Store(b.Pace.Slow)
}
