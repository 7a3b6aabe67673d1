package replication

import (
	"cmp"
	"errors"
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

// A forwarded request without an answer completes only when it cannot take effect any more. Then the
// initiator may repeat it, and no old command can overwrite newer data.

// forwardsDrained ends requests that were sent on older links to a node that has greeted us on a new
// one: it no longer reads the old ones.
func (n *Node) forwardsDrained(l *link.Link) {
	n.endForwards(ErrBusy, func(x *forwarded) bool { return x.l.Peer == l.Peer && x.l != l })
}

// forwardsMoved ends requests that wait for the answer of a node that does not own the volume any more:
// whatever it did not commit will never take effect (M3).
func (n *Node) forwardsMoved(v *Volume, owner NodeID) {
	n.endForwards(ErrBusy, func(x *forwarded) bool { return x.v == v && x.l.Peer != owner })
}

// forwardsExpired ends requests that have waited too long: by now the owner refuses them (Z3). The path
// fails, so that the initiator takes another one (Z5).
func (n *Node) forwardsExpired(now Instant) {
	n.endForwards(ErrUnavailable, func(x *forwarded) bool { return now > x.until })
}

// errNeverSent: a forwarded request has not left this node.
var errNeverSent = errors.New("the link to the owner was gone")

// endForwards ends the forwarded requests for which match returns true. They have got no answer. This node repeats
// reads. Other requests complete with err, usually BUSY, and their initiators repeat them. BUSY means that a request
// had no effect. So it is wrong for a request that may have taken effect and must not be executed twice (COMPARE AND
// WRITE, a change of the state): the path fails, and the initiator looks at the medium itself (C1).
func (n *Node) endForwards(err error, match func(*forwarded) bool) {
	f := &n.forwards
	var lost []forwarded
	f.mu.Lock()
	for id, x := range f.open {
		if match(&x) {
			lost = append(lost, x)
			f.removeLocked(id)
		}
	}
	f.mu.Unlock()
	if len(lost) == 0 {
		return
	}
	now := n.now()
	for _, x := range lost {
		if op := x.r.Op; op == OpRead || op == OpFlush || op == OpReadState || op == OpExtents {
			x.v.mu.Lock()
			x.v.holdLocked(x.r, now, false)
			x.v.mu.Unlock()
		} else {
			end := err
			switch {
			case err == errNeverSent:
				end = ErrBusy
			case x.r.Op == OpCompareAndWrite || x.r.Op == OpState || x.r.Op == OpClone && x.r.overlaps(x.v.id):
				end = ErrUnavailable // C1, C4: a second execution would have another result
			}
			endRequest(x.r, end)
		}
	}
	n.sendAnswers()
}
