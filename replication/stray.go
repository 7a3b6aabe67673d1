package replication

import (
	"context"
	"errors"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
)

// A node may end while a command that it has forwarded is under way. The initiator notices this at
// once, repeats the command through another node, and continues: the first command must not replace
// what the initiator has written since (Z1). The owner may learn of the end much later. A node in sync
// is struck from the set before anything is acknowledged without it (W4), and by then its links have
// been closed. For any other node the owner, once the command has locked its range, asks whether the
// process that forwarded it is still there. If the process answers, it has lived until now. So no initiator has yet
// repeated a command because of its end and got an acknowledgement, and newer writes wait for the range.

// astray returns true if r changes something and was forwarded by a process that writes do not wait
// for: its node is not in sync, or has restarted since (Z1). Called with mu.
func (v *Volume) astray(r *Request) bool {
	if r == nil || !r.served || r.Op == OpRead || r.Op == OpExtents {
		return false
	}
	p := (*v.node.peers.Load())[r.by.Peer]
	return !v.g.Record().Has(r.by.Peer) || p == nil || Incarnation(p.inc.Load()) != r.by.Incarnation
}

// suspend keeps w in its locked range until its sender has answered. All writes of a link that are suspended when a
// question leaves share it, and then a commit. Called with mu.
func (v *Volume) suspend(w *work) {
	o, by := &v.owner, w.ask.by
	w.hold.term, w.hold.waited = v.term, true
	if o.suspended[by] = append(o.suspended[by], w); len(o.suspended[by]) == 1 {
		v.node.spawn(func() { v.resume(by) })
	}
}

// resume asks the process at the other end of a link, and sequences its suspended writes if it lives. The answer proves
// nothing for writes that lock their ranges after the question has left: these wait for another one.
//
// Long writes would fill the links all at once, so they are postponed first (L7).
func (v *Volume) resume(by *link.Link) {
	o := &v.owner
	v.mu.Lock()
	list := o.suspended[by]
	delete(o.suspended, by)
	v.mu.Unlock()
	lives := v.node.lives(by)
	v.mu.Lock()
	var long []*hold
	for _, w := range list {
		w.hold.confirmed = lives
		switch {
		case !lives || !v.maySequence(&w.hold):
			o.refuses(w, ErrBusy)
		case o.flight.longBytes(w) > 0:
			long = append(long, &w.hold)
		default:
			v.start(w)
		}
	}
	v.locks.postponeGranted(long)
	v.admit()
	refused := v.dropRefused(nil)
	v.mu.Unlock()
	v.node.finish(refused)
	v.node.Kick()
	v.node.sendAnswers()
}

// lives asks the process that forwards requests by a link whether it is still there. Any answer will do, an error too.
// A process that stands still does not answer. Then other requests wait for the range as long as a command may be under
// way, and the link is closed, so that its other requests cause no more waits.
func (n *Node) lives(by *link.Link) bool {
	l := n.linkTo(by.Peer)
	if l == nil || l.Incarnation != by.Incarnation {
		return false
	}
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Fresh)
	defer cancel()
	answer, err := l.Call(wire.Header{}, wire.StateSum, nil, nil, ctx.Done())
	if errors.Is(err, link.ErrCancelled) {
		by.Fail(link.ErrLate)
		return false
	}
	return answer.Answered
}
