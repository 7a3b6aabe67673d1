package replication

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
)

// beacons is what a node remembers of the beacons that it sends.
type beacons struct {
	now    chan struct{}              // makes the ticker send beacons at once
	newest atomic.Int64               // Instant of the newest beacon
	asking atomic.Pointer[membership] // volumes whose doubts wait for a beacon, linked by doubts.next
}

// Kick sends and commits what Submit queued.
func (n *Node) Kick() {
	n.sendQueued()
	n.pool.Kick()
}

func (n *Node) sendQueued() {
	n.askPeers()
	for _, p := range *n.peers.Load() {
		if l := p.link.Load(); l != nil {
			l.Send()
		}
	}
}

// sendAnswers sends the answers of requests that were completed in a batch: to our own
// initiators and to the nodes that forwarded some.
func (n *Node) sendAnswers() {
	n.sendInbound()
	n.cfg.Flush()
}

// sendInbound is sendQueued for the links that other nodes opened.
func (n *Node) sendInbound() {
	for _, l := range *n.inbound.Load() {
		l.Send()
	}
}

// askPeers makes the beacons that doubts wait for: for each such volume, one to every node that has a
// copy.
func (n *Node) askPeers() {
	if n.beacons.asking.Load() == nil {
		return
	}
	for m := n.beacons.asking.Swap(nil); m != nil; {
		m.mu.Lock()
		d := &m.doubts
		next := d.next
		d.queued, d.next, d.asked = false, nil, n.stamp()
		b := wire.BeaconBody{Sent: int64(d.asked),
			Leases: []wire.Lease{{Volume: uint64(m.volume), Epoch: m.g.Record().Epoch}}}
		asks := m.g.Role() == Active && !n.failed.Load()
		m.mu.Unlock()
		for _, r := range *m.rules.replicas.Load() {
			if p := (*n.peers.Load())[r.Node]; p != nil && asks {
				n.beacon(p, &b)
			}
		}
		m = next
	}
}

// stamp returns the time of a new beacon. It is later than that of every earlier beacon, whatever the
// clock does, so anything noted with the newest stamp has a definite order with all beacons (R3).
func (n *Node) stamp() Instant {
	for {
		last := n.beacons.newest.Load()
		if now := max(int64(n.now()), last+1); n.beacons.newest.CompareAndSwap(last, now) {
			return Instant(now)
		}
	}
}

// beacon sends b, whose stamp and leases are set. A beacon outside the ticker's interval reuses the
// nonce of the ticker's newest one: only the ticker's beacons count to find out whether a peer hears us
// (L3).
func (n *Node) beacon(p *peer, b *wire.BeaconBody) {
	l := p.link.Load()
	if l == nil {
		return
	}
	b.Nonce, b.Echo, b.Room = p.nonce.Load(), p.echoed.Load(), n.freeRoom()
	b.Pace = n.paces.Own()
	queueBeacon(l, wire.Beacon, b)
}

// queueBeacon queues a beacon or the answer to one.
func queueBeacon(l *link.Link, t wire.Type, b *wire.BeaconBody) {
	out := l.BeginExpress()
	at := len(out)
	out = wire.AppendBeacon(wire.Begin(out), b)
	l.QueueExpress(wire.End(out, at, wire.Header{Type: t}, len(out)-at-wire.HeaderLen))
}

// beaconNow makes the ticker send beacons at once.
func (n *Node) beaconNow() {
	select {
	case n.beacons.now <- struct{}{}:
	default:
	}
}
