package replication

import (
	"cmp"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// redirect sends a request to the owner, or holds it until there is one.
func (v *Volume) redirect(r *Request) { v.redirectAfter(r, nil) }

// redirectAfter is redirect for a request that may have waited for its turn on a link.
func (v *Volume) redirectAfter(r *Request, turn *link.Link) {
	n := v.node
	v.mu.Lock()
	if v.gone != nil {
		err := v.gone
		v.mu.Unlock()
		endRequest(r, err)
		return
	}
	if err := v.sessions.outlived(r, v.term); err != nil {
		v.mu.Unlock()
		endRequest(r, err)
		return
	}
	if l := v.ownerLink(); l != nil {
		epoch := v.g.Record().Epoch
		v.mu.Unlock()
		if patient := l != turn && r.longData() > 0; !n.forward(v, l, epoch, r, patient) {
			v.awaitTurn(r, l)
		}
		return
	}
	v.holdLocked(r, n.now(), false)
	v.mu.Unlock()
}

// forwardWaits is the length of data from which a request waits for room, on the link and at the owner.
const forwardWaits = 16 << 10

// longData returns the bytes that r takes to the owner if they make it wait for room, and else 0.
func (r *Request) longData() int {
	if r.Op == OpRead || len(r.Data) < forwardWaits {
		return 0
	}
	return len(r.Data)
}

// awaitTurn redirects a request that has its own data when the owner and the link have room. In their queues it would
// grow too old (Z3). BOUNDED: by the buffers of the hosts' sessions.
func (v *Volume) awaitTurn(r *Request, l *link.Link) {
	v.node.spawn(func() {
		u := &v.door.long
		u.line.Pass(u.full, v.node.ctx.Done(), func() {
			l.WithRoom(func() { v.redirectAfter(r, l) })
		})
		l.Send()
		v.node.sendAnswers()
	})
}

// SettleForwards returns when no request that was abandoned before the call can take effect at an owner
// any more. By then the owner has answered it or refuses it for its age (Z3), so this takes 1.5 s at
// most. Call it when dropping a session, before the initiator learns of that. Otherwise the initiator
// could look through another node before the command has taken effect, and the command could then
// overwrite newer data (Z1).
func (n *Node) SettleForwards() {
	f := &n.forwards
	s := &settling{left: map[uint64]bool{}, done: make(chan struct{})}
	fresh := n.now().After(n.timing.Drop - n.timing.Fresh)
	f.mu.Lock()
	for id, x := range f.open {
		if x.r.Abandoned != nil && x.r.Abandoned.Load() && fresh <= x.until {
			s.left[id] = true
		}
	}
	if len(s.left) == 0 {
		f.mu.Unlock()
		return
	}
	f.wanted = append(f.wanted, s)
	f.mu.Unlock()
	t := time.NewTimer(n.timing.Fresh)
	defer t.Stop()
	select {
	case <-s.done:
	case <-t.C:
	}
	f.mu.Lock()
	f.wanted = slices.DeleteFunc(f.wanted, func(x *settling) bool { return x == s })
	f.mu.Unlock()
}

// forward sends a request to the owner, with the epoch in which it was accepted (Z2). It returns false, and sends
// nothing, if the request is patient and has to wait for room.
func (n *Node) forward(v *Volume, l *link.Link, epoch vol.Epoch, r *Request, patient bool) bool {
	b := wire.ForwardBody{
		Op: uint8(r.Op), FUA: r.FUA, Atomic: r.Atomic, Off: r.Off, Len: r.Len,
		Stated: r.Recheck != nil, State: r.State, Source: uint64(r.Source), SourceOff: r.SourceOff,
	}
	if p := (*n.peers.Load())[l.Peer]; p != nil {
		b.Stamp = p.clock.Load()
	}
	data := r.Data
	switch r.Op {
	case OpRead:
		data = nil
	case OpExtents:
		b.Limit = uint32(min(cap(r.Extents), extentsMax))
	}
	b.Sum = dedup.Sum(data)
	ownData(r) // kept, to be sent again if the owner refuses
	// Once r is in the table, another goroutine may complete it. So its data is copied to the link first.
	abandoned, out := r.Abandoned, l.BeginExpress()
	// Under the link's lock, or all hosts of a burst would find room.
	if patient && (l.Crowded() || v.door.long.crowded()) {
		l.QueueExpress(out)
		return false
	}
	until := n.now().After(n.timing.Drop)
	r.expires = cmp.Or(r.expires, until)
	at := len(out)
	out = wire.AppendForward(wire.Begin(out), &b)
	metaLen := len(out) - at - wire.HeaderLen
	out = append(out, data...)
	id := n.forwards.add(forwarded{v, r, l, until, r.longData()})
	h := wire.Header{Type: wire.Forward, Volume: uint64(v.id), Epoch: uint64(epoch), Seq: id}
	out = wire.End(out, at, h, metaLen)
	gone := abandoned != nil && abandoned.Load() // perhaps just before it was added to the table
	if gone {
		out = out[:at]
	}
	if !l.QueueExpress(out) || gone { // it never left
		n.endForwards(errNeverSent, func(x *forwarded) bool { return x.l == l && x.r == r })
	}
	return true
}
