package reign

import (
	"slices"

	"github.com/twinsan/twinsan/vol"
)

// NeedsAck returns true if a write needs the acknowledgement of node n (W4): n is in the recorded
// in-sync set, or in the set of an undecided proposal. A replica that is about to be struck counts
// until the record has changed (M1).
func (g *Machine) NeedsAck(n NodeID) bool {
	if n == g.self {
		return false
	}
	return g.rec.Has(n) || g.proposal.open && slices.Contains(g.proposal.change.InSync, n)
}

// Lease returns the instant until which this node may serve (L1): the earliest end of the leases that
// the other in-sync replicas have granted. It is Never if there are no others (L4), and 0 unless this
// node is active. A replica that an undecided proposal adds counts too: the record may name it already,
// and then it may take over (M7).
func (g *Machine) Lease() Instant {
	if g.role != Active {
		return 0
	}
	until := Never
	for _, n := range g.rec.InSync {
		if n != g.self {
			until = min(until, g.peer(n).grantUntil)
		}
	}
	if g.proposal.open && g.proposal.change.Owner == g.self {
		for _, n := range g.proposal.change.InSync {
			if n != g.self {
				until = min(until, g.peer(n).grantUntil)
			}
		}
	}
	return until
}

// Grants returns true if a lease from peer is valid, whether or not peer is in the in-sync set.
func (g *Machine) Grants(now Instant, peer NodeID) bool { return now < g.peer(peer).grantUntil }

// Grant handles a beacon in which peer claims the volume in epoch, and returns whether its lease is
// granted (L1). fresh is false for a peer that does not hear us (L3). A candidate grants nothing (M2),
// and no node grants an epoch below its promise (W2).
func (g *Machine) Grant(now Instant, peer NodeID, epoch vol.Epoch, fresh bool) bool {
	if !fresh || !g.known || peer != g.rec.Owner {
		return false
	}
	if g.role != Standby && g.role != Stale || epoch < g.promised {
		return false
	}
	g.lastBeacon, g.heard = now, true
	g.lastGrant = now
	return true
}

// Granted handles peer's answer to the beacon that left at sent. The lease runs from that moment (L1).
func (g *Machine) Granted(now Instant, peer NodeID, sent Instant) {
	p := g.peer(peer)
	p.seen = now
	g.lives(peer)
	p.grantUntil = max(p.grantUntil, sent.After(g.timing.Lease))
}
