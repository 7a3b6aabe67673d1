package reign

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// Changes that the caller requests. Each method returns whether the change was made or proposed.

// Activated ends M3 for epoch: from now on this node serves while it has a lease.
func (g *Machine) Activated(now Instant, epoch vol.Epoch) bool {
	if g.role != Activating || g.rec.Epoch != epoch {
		return false
	}
	g.become(Active)
	g.evictFrom = 0
	g.proved = true
	return true
}

// Grow proposes peer for the in-sync set (M4). From now on writes need its acknowledgement (W4).
func (g *Machine) Grow(now Instant, peer NodeID, id ReplicaID, inc Incarnation) bool {
	if g.role != Active || g.proposal.open || g.rec.Has(peer) {
		return false
	}
	p := g.peer(peer)
	p.seen, p.progress, p.failed = now, now, false
	g.propose(now, Change{
		Owner: g.self, InSync: append(slices.Clone(g.rec.InSync), peer),
		Grow: peer, GrowReplica: id, GrowIncarnation: inc, Reason: "replica is equal again",
	})
	return true
}

// Cede proposes another member of the in-sync set as owner (M6). The caller has stopped
// serving, and nothing is in flight any more.
func (g *Machine) Cede(now Instant, to NodeID) bool {
	if g.role != Active || g.proposal.open || to == g.self || !g.rec.Has(to) {
		return false
	}
	g.propose(now, Change{Owner: to, InSync: g.rec.InSync, Reason: "planned move"})
	return true
}

// Yield proposes another member of the in-sync set as owner, because its log is longer, while this node
// activates and has not served yet (M3, B4). If this process has just begun, hosts may have had
// acknowledgements for operations that its copy lacks. Then the copy is struck as well until it has
// them, because the other node may fail at any moment.
func (g *Machine) Yield(now Instant, to NodeID) bool {
	if g.role != Activating || g.proposal.open || to == g.self || !g.rec.Has(to) {
		return false
	}
	rest := slices.DeleteFunc(slices.Clone(g.rec.InSync), func(n NodeID) bool {
		return n == g.self && !g.proved
	})
	g.propose(now, Change{Owner: to, InSync: rest, Reason: "its log is longer"})
	return true
}

// Resign proposes the in-sync set without this node, and another member as owner, because this node cannot read what
// the others lack (M3). All of them have promised, so their copies count (B4).
func (g *Machine) Resign(now Instant) bool {
	if g.role != Activating || g.proposal.open || len(g.withoutOwner()) == 0 {
		return false
	}
	g.resign(now, "the new owner's copy is damaged")
	return true
}

// passEvery is the least time between two calls of Pass that propose. If no member can activate, the volume goes round
// no faster.
const passEvery = time.Minute

// Pass proposes another member of the in-sync set as owner, because this node's activation fails (M3). It chooses a
// member that grants its lease. The set stays: that member may fail too, and this copy may be needed.
func (g *Machine) Pass(now Instant) bool {
	if g.role != Activating || g.proposal.open || now < g.passAt {
		return false
	}
	for _, n := range g.withoutOwner() {
		if g.Grants(now, n) && !g.peer(n).failed {
			g.passAt = now.After(passEvery)
			g.propose(now, Change{Owner: n, InSync: g.rec.InSync, Reason: "the new owner cannot serve"})
			return true
		}
	}
	return false
}

// Withdraw ends this node's part in the volume for good (M10). A proposal under way may still be
// decided.
func (g *Machine) Withdraw() {
	g.become(Withdrawn)
	g.proposal.open = false
}
