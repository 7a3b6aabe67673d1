package reign

import "slices"

// Tick does what is due: it strikes replicas, takes over from a silent owner, or repeats an open
// proposal.
func (g *Machine) Tick(now Instant) {
	g.ticked = now
	if !g.known || g.rec.Deleted || g.role == Withdrawn {
		return
	}
	if g.proposal.open {
		if !g.proposal.busy && now >= g.proposal.at.After(g.timing.Retry) {
			g.proposal.busy, g.proposal.at = true, now
			g.do(Action{Kind: Propose, Change: g.proposal.change})
		}
		return
	}
	switch g.role {
	case Unknown:
		if g.rec.Owner == g.self {
			g.restart(now)
		}
	case Active, Activating:
		g.tickOwner(now)
	case Standby:
		g.tickStandby(now)
	}
}

// tickOwner strikes replicas from the in-sync set that have ended, are silent, stuck or slow (M1). A new owner whose
// copy does not count resigns instead (M3).
func (g *Machine) tickOwner(now Instant) {
	waits := now < g.evictFrom // B2: give them time to come; a replica that has come and failed is struck at once
	keep := make([]NodeID, 0, len(g.rec.InSync))
	reason := ""
	for _, n := range g.rec.InSync {
		if n == g.self {
			keep = append(keep, n)
			continue
		}
		p := g.peer(n)
		switch {
		case p.failed:
			reason = "its store failed"
		case waits:
			keep = append(keep, n)
		case p.dead:
			reason = "its process is gone"
		case p.refuses:
			reason = "it refuses connections"
		case now > max(p.seen, g.evictFrom).After(g.timing.Evict):
			reason = "it is silent"
		case (g.asked == 0 || g.asked == n) && now > max(p.progress, g.evictFrom).After(g.timing.Stall):
			reason = "it makes no progress"
		case p.slow && g.spares && g.role == Active:
			reason = "its device is slow"
		default:
			keep = append(keep, n)
		}
	}
	switch {
	case len(keep) == len(g.rec.InSync):
	case g.role == Activating && !g.fit:
		g.resign(now, "the new owner's copy does not count")
	default:
		g.propose(now, Change{Owner: g.self, InSync: keep, Reason: "a replica is dropped: " + reason})
	}
}

// resign gives the volume to another member of the in-sync set, and leaves the set. A node whose own copy does not
// count must strike no other: that may be the last good one (M1). There is another member.
func (g *Machine) resign(now Instant, reason string) {
	others := g.withoutOwner()
	g.propose(now, Change{Owner: others[0], InSync: others, Reason: reason})
}

// tickStandby takes over from an owner whose process has ended or is silent (M2).
func (g *Machine) tickStandby(now Instant) {
	if !g.fit || !g.rec.Has(g.self) {
		return
	}
	owner := g.peer(g.rec.Owner)
	if !g.heard && !owner.lacks && now < g.boot.After(g.timing.BootWait) {
		return // B2: after a start the owner has time to come, too
	}
	wait := g.timing.Grace
	if !owner.refuses { // an owner that refuses has struck us by now or has ended: no head start for it
		wait += g.timing.HeadStart
	}
	dead := owner.dead
	if !dead && now <= g.lastBeacon.After(wait) {
		return
	}
	g.become(Candidate) // this stops granting: only a standby or a stale node grants
	g.activateAfter = g.lastGrant.After(g.timing.Grace)
	if dead {
		g.activateAfter = 0
	}
	reason := "the owner is silent"
	if dead {
		reason = "the owner's process is gone"
	}
	isr := g.withoutOwner()
	g.propose(now, Change{Owner: g.self, InSync: isr, Reason: "take-over: " + reason})
}

// withoutOwner returns the recorded in-sync set without the recorded owner.
func (g *Machine) withoutOwner() []NodeID {
	return slices.DeleteFunc(slices.Clone(g.rec.InSync), func(n NodeID) bool { return n == g.rec.Owner })
}
