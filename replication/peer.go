package replication

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// dialer keeps a link to a peer up, and handles what comes back on it.
type dialer struct {
	*peer
	node   *Node
	refuse bool // an event about incompatible versions was raised
	wasUp  bool // a link was up since the last refused connection

	// Scratch of the goroutine that reads the link.
	heard   wire.BeaconBody
	retired []*work
}

// run keeps a link to the peer up. A refused connection hints that the peer's process has ended, but
// does not prove it: a firewall refuses as well (L5).
func (p *dialer) run() {
	n := p.node
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	n.spawn(func() {
		select {
		case <-p.quit:
			cancel()
		case <-ctx.Done():
		}
	})
	wait := 20 * time.Millisecond
	for ctx.Err() == nil {
		started, asked := time.Now(), n.now()
		err := p.serve(ctx)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, syscall.ECONNREFUSED) {
			p.refused(asked)
		}
		if time.Since(started) > time.Second {
			wait = 20 * time.Millisecond
			continue // it was up: retry at once, to tell the end of the process from a broken cable
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		case <-p.here: // its process has just started: resyncs need not wait
		}
		wait = min(wait*2, 500*time.Millisecond)
	}
}

// refused tells the volumes that the peer refused a connection which this node tried to open at the
// instant asked. It is a hint and no proof (L5). It says nothing about a process that started later,
// which may greet at any moment (Accept). Requests that the old process has forwarded are not accepted
// any more, since it may have ended (Z1).
func (p *dialer) refused(asked Instant) {
	n := p.node
	before := func() bool { return Instant(p.greeted.Load()) < asked }
	if !before() {
		return
	}
	if p.wasUp { // only once: a living process opens new links
		n.endInbound(p.id)
	}
	p.wasUp = false
	now := n.now()
	for _, v := range *n.volumes.Load() {
		v.event(func(g *reign.Machine) {
			switch {
			case g.LastGrant() > asked || !before(): // the next process may have that grant
			default:
				g.Refused(now, p.id)
			}
		})
	}
}

// Ended handles the proof that no process of a node with an incarnation up to last serves any more
// (L5). The proof comes from that node, authenticated: from the process itself when it has stopped to
// serve, or from its watcher. It may come late, when the next process already serves. Requests that the
// old process has forwarded are not accepted any more (Z1).
func (n *Node) Ended(node NodeID, last Incarnation) {
	p := (*n.peers.Load())[node]
	if p == nil {
		return
	}
	gone := func() bool { return Incarnation(p.newest.Load()) <= last }
	if !gone() {
		return
	}
	n.endInbound(node)
	now := n.now()
	for _, v := range *n.volumes.Load() {
		v.event(func(g *reign.Machine) {
			if gone() {
				g.Died(now, node)
			}
		})
	}
}

// serve opens a link, greets, resumes the streams of our volumes and reads until the link ends.
func (p *dialer) serve(ctx context.Context) error {
	n := p.node
	dial, cancel := context.WithTimeout(ctx, 3*time.Second)
	c, err := n.cfg.Transport.Dial(dial, p.id)
	cancel()
	if err != nil {
		p.trouble.Store(&err)
		return err
	}
	l := link.New(p.id, c, n.now, 0)
	defer l.Fail(net.ErrClosed)
	n.spawn(l.Write)
	n.spawn(func() { // a link must not outlive the node
		select {
		case <-ctx.Done():
			l.Fail(net.ErrClosed)
		case <-l.Closed():
		}
	})
	hello := wire.Greeting{MinVersion: wire.MinVersion, Version: wire.Version, Node: uint32(n.self),
		Incarnation: uint64(n.cfg.Incarnation)}
	l.Append(wire.Header{Type: wire.Hello}, wire.AppendGreeting(nil, &hello), ballast[:])
	l.Send()
	greeted := false
	c.SetReadDeadline(time.Now().Add(greetingMax))
	err = l.Read(func(h wire.Header, meta, data []byte) error {
		if greeted {
			return p.handle(l, h, meta, data)
		}
		greeted = true
		if h.Type != wire.HelloAck {
			return fmt.Errorf("%w: type %d before the greeting", wire.ErrFrame, h.Type)
		}
		g, err := wire.DecodeGreeting(meta)
		if err != nil {
			return err
		}
		if g.MinVersion > wire.Version || g.Version < wire.MinVersion {
			if !p.refuse {
				p.refuse = true
				n.cfg.Event(levelError, "peer-version",
					fmt.Sprintf("node %d speaks wire versions %d to %d, this node %d to %d: upgrade the older one",
						p.id, g.MinVersion, g.Version, wire.MinVersion, wire.Version))
			}
			return fmt.Errorf("no common wire version with node %d", p.id)
		}
		if NodeID(g.Node) != p.id {
			return fmt.Errorf("%w: node %d answers as node %d", wire.ErrFrame, p.id, g.Node)
		}
		c.SetReadDeadline(time.Time{})
		p.up(l, &g)
		return nil
	}, n.afterAnswers)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errNoGreeting
	}
	p.down(l, err)
	return err
}

// greetingMax is how long a node waits for the answer to its greeting. The other end waits longer for the greeting: if
// it closed the connection first, this one would report that and not the cause.
const greetingMax = 5 * time.Second

// ballast makes greetings longer than a jumbo frame (L6).
var ballast [16 << 10]byte

var errNoGreeting = errors.New("connections open, but long messages get no answer")

// afterBatch starts the operations that a batch of frames has queued, and sends the answers.
func (n *Node) afterBatch() {
	n.sendQueued()
	n.pool.Kick()
	n.sendAnswers()
}

// afterAnswers is afterBatch for the links on which another node's answers come. While nobody reads
// these answers, that node counts as silent (M1). So afterAnswers does not wait for our own disk.
func (n *Node) afterAnswers() {
	n.sendQueued()
	n.pool.Wake()
	n.sendAnswers()
}

func (p *dialer) up(l *link.Link, g *wire.Greeting) {
	n := p.node
	l.Incarnation = Incarnation(g.Incarnation)
	p.inc.Store(g.Incarnation)
	p.met(l.Incarnation)
	p.wasUp = true
	p.echoed.Store(0)
	p.unheard.Store(0)
	at := map[vol.ID]wire.Position{}
	for _, pos := range g.Replicas {
		at[vol.ID(pos.Volume)] = pos
	}
	p.stood.Store(&at) // a tick may start resyncs as soon as there is a link
	p.link.Store(l)
	p.trouble.Store(nil)
	n.log.Info("link up", "peer", p.id, "incarnation", g.Incarnation)
	now := n.now()
	for _, v := range *n.volumes.Load() {
		v.event(func(g *reign.Machine) { g.Answered(now, p.id) })
		pos, here := at[v.id]
		v.linkUp(p.peer, l, pos, here)
	}
	n.forwardsDrained(l)
	l.Send()
	for _, v := range *n.volumes.Load() {
		v.mu.Lock()
		v.startResyncs()
		v.mu.Unlock()
	}
	n.resyncs.dispatch()
}

func (p *dialer) down(l *link.Link, err error) {
	if !p.link.CompareAndSwap(l, nil) {
		p.trouble.Store(&err)
		return
	}
	p.node.log.Warn("link down", "peer", p.id, "err", err)
	for _, v := range *p.node.volumes.Load() {
		v.mu.Lock()
		v.owner.linkDown(p.id)
		v.mu.Unlock()
	}
}

// handle handles a frame that came back on a link that this node opened.
func (p *dialer) handle(l *link.Link, h wire.Header, meta, data []byte) error {
	n := p.node
	switch h.Type {
	case wire.Ack:
		if v := n.Volume(vol.ID(h.Volume)); v != nil {
			p.retired = v.acknowledged(p.id, vol.Epoch(h.Epoch), vol.Seq(h.Seq), p.retired[:0])
			n.finish(p.retired)
			clear(p.retired)
		}
	case wire.BeaconAck:
		return p.granted(l, meta)
	case wire.Reply:
		l.Answer(h, meta, data)
	case wire.ForwardReply:
		return n.forwardDone(h, meta, data)
	case wire.Need:
		index, err := wire.DecodeIndex(meta)
		if err != nil {
			return err
		}
		if v := n.Volume(vol.ID(h.Volume)); v != nil {
			n.spawn(func() { v.sendContent(l, h, index) })
		}
	case wire.Gap:
		if v := n.Volume(vol.ID(h.Volume)); v != nil {
			v.gap(p.peer, l, vol.Seq(h.Seq))
		}
	case wire.Stale:
		if v := n.Volume(vol.ID(h.Volume)); v != nil {
			n.spawn(v.register.reread)
		}
	default:
		return fmt.Errorf("%w: type %d as an answer", wire.ErrFrame, h.Type)
	}
	return nil
}

// Accept serves a connection that another node opened to this node's data path, until it ends. It takes
// over the connection.
func (n *Node) Accept(from NodeID, c net.Conn) {
	select {
	case <-n.start.looked: // an earlier greeting would make the peer believe that our copies are lost (B4)
	case <-n.ctx.Done():
		c.Close()
		return
	}
	l := link.New(from, c, n.now, n.timing.Late)
	l.Occupy() // until the older ones have ended
	older, ok := n.addInbound(l)
	if !ok {
		c.Close()
		return
	}
	defer n.crew.leave()
	defer close(l.Drained)
	for _, o := range older {
		<-o.Drained
	}
	n.spawn(l.Write)
	greeted, scratch := false, beaconBuffers{}
	c.SetReadDeadline(time.Now().Add(greetingMax + time.Second))
	err := l.Read(func(h wire.Header, meta, data []byte) error {
		if !greeted {
			if h.Type != wire.Hello {
				return fmt.Errorf("%w: type %d before the greeting", wire.ErrFrame, h.Type)
			}
			g, err := wire.DecodeGreeting(meta)
			if err != nil {
				return err
			}
			if NodeID(g.Node) != from {
				return fmt.Errorf("%w: node %d greets as node %d", wire.ErrFrame, from, g.Node)
			}
			greeted, l.Incarnation = true, Incarnation(g.Incarnation)
			if p := (*n.peers.Load())[from]; p != nil {
				p.greets(n.now(), l.Incarnation)
			}
			for _, v := range *n.volumes.Load() {
				v.event(func(g *reign.Machine) { g.Greeted(from) })
			}
			c.SetReadDeadline(time.Time{})
			return n.greet(l)
		}
		return n.serveFrame(l, &scratch, h, meta, data)
	}, n.afterBatch)
	l.Fail(err)
	n.removeInbound(l)
	n.log.Warn("inbound link ended", "peer", from, "err", err)
}

// greet answers a Hello with the positions of our replicas.
func (n *Node) greet(l *link.Link) error {
	g := wire.Greeting{MinVersion: wire.MinVersion, Version: wire.Version, Node: uint32(n.self),
		Incarnation: uint64(n.cfg.Incarnation)}
	for _, v := range *n.volumes.Load() {
		if pos, ok := v.position(l); ok {
			pos.EpochLog = nil // asked for by Promise when it matters
			g.Replicas = append(g.Replicas, pos)
		}
	}
	l.Append(wire.Header{Type: wire.HelloAck}, wire.AppendGreeting(nil, &g), ballast[:])
	return nil
}

// serveFrame handles a frame on a link that another node opened.
func (n *Node) serveFrame(l *link.Link, s *beaconBuffers, h wire.Header, meta, data []byte) error {
	switch h.Type {
	case wire.Prepare:
		if v := n.Volume(vol.ID(h.Volume)); v != nil {
			return v.prepare(l, h, meta, data)
		}
		return nil // not known here yet: the owner resends when we greet again or ask
	case wire.Content:
		if v := n.Volume(vol.ID(h.Volume)); v != nil {
			return v.content(l, h, meta, data)
		}
	case wire.Beacon:
		return n.grant(l, s, meta)
	case wire.Forward:
		return n.serveForward(l, h, meta, data)
	case wire.Call:
		return n.serveCall(l, h, meta, data)
	default:
		return fmt.Errorf("%w: type %d as a request", wire.ErrFrame, h.Type)
	}
	return nil
}

// granted handles the answer to a beacon.
func (p *dialer) granted(l *link.Link, meta []byte) error {
	b := &p.heard
	if err := wire.DecodeBeacon(meta, b); err != nil {
		return err
	}
	p.room.Store(int64(min(b.Room, math.MaxInt64)))
	p.overdrawn.Store(b.Room == wire.RoomOverdrawn)
	p.echoed.Store(max(p.echoed.Load(), b.Nonce))
	p.unheard.Store(0)
	p.paced(b)
	now := p.node.now()
	p.tripTime.Add(max(int64(now)-b.Sent, 0))
	p.trips.Add(1)
	for _, g := range b.Leases {
		if v := p.node.Volume(vol.ID(g.Volume)); v != nil {
			v.granted(now, p.id, Instant(b.Sent))
		}
	}
	return nil
}
