package replication

import (
	"errors"
	"time"

	"github.com/twinsan/twinsan/replication/link"
)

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
	n.endForwards(ErrUnavailable, func(x *forwarded) bool { return now > x.until.After(n.queued(x)) })
}

// queued returns how long the owner has served other requests since x was sent. x may have stood in a queue there, to
// which every path leads. So this time does not count against it, up to Hold in all (Z3).
func (n *Node) queued(x *forwarded) time.Duration {
	p := (*n.peers.Load())[x.l.Peer]
	if p == nil {
		return 0
	}
	since := time.Duration(Instant(p.served.Load()) - x.until.After(-n.timing.Drop))
	return max(0, min(since, n.timing.Hold-n.timing.Drop-x.r.queued))
}

// holdAgain holds a request that has left the table without effect. Only a read keeps the time that it was queued: an
// owner may refuse a write for its age again and again.
func (n *Node) holdAgain(x *forwarded, moved bool) {
	if x.r.Op == OpRead {
		queued := n.queued(x)
		x.r.expires, x.r.queued = x.r.expires.After(queued), x.r.queued+queued
	}
	now := n.now()
	x.v.mu.Lock()
	x.v.holdLocked(x.r, now, moved)
	x.v.mu.Unlock()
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
	for _, x := range lost {
		if op := x.r.Op; op == OpRead || op == OpFlush || op == OpReadState || op == OpExtents {
			n.holdAgain(&x, false)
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
