package reign

import "errors"

// Recorded handles a record of the volume from raft; records may come in any order. fit: the local
// replica is the recorded one and consistent.
func (g *Machine) Recorded(now Instant, rec Record, fit bool) {
	g.fit = fit
	if g.known && rec.Epoch < g.rec.Epoch {
		return
	}
	moved := !g.known || rec.Epoch > g.rec.Epoch
	before := g.rec
	g.rec, g.known = rec, true
	if g.role == Withdrawn {
		return
	}
	if !moved {
		g.followRecord(now, before)
		return
	}
	g.Asks(now, 0, false) // the activation starts over or is no longer needed
	mine := g.proposal.open && rec.Owner == g.proposal.change.Owner && rec.Epoch == g.proposal.change.Expect+1
	ours := mine && rec.Owner == g.self
	ceding := g.Cedes()
	if g.proposal.open && rec.Epoch > g.proposal.change.Expect {
		g.proposal.open = false
	}
	if rec.Owner != before.Owner {
		g.lastBeacon, g.heard = now, false
		g.lives(rec.Owner) // the news of its process is older than its reign (L5)
	}
	if rec.Owner != g.self {
		// If that node had taken over at the same moment, the record would not have us in sync.
		g.ceded = mine && ceding && rec.Has(g.self)
		g.followRecord(now, before)
		return
	}
	// M6: an old owner that stays in sync has given the volume away itself, and had stopped serving
	// before it proposed that. So there is no lease to wait for.
	given := before.Owner != 0 && before.Owner != g.self && before.Epoch+1 == rec.Epoch && rec.Has(before.Owner)
	switch g.role {
	case Active:
		g.do(Action{Kind: OpenEpoch})
		if ceding {
			g.do(Action{Kind: Keep})
		}
	case Activating:
		g.do(Action{Kind: Activate, At: g.activateAfter})
	default:
		if !ours && g.role == Unknown {
			g.restart(now) // M5: the recorded reign belongs to our previous process
			return
		}
		// Won by a take-over (M2), given by a planned move (M6), or our own restart (M5).
		switch {
		case given:
			g.activateAfter = 0
		case g.role == Standby || g.role == Stale:
			g.activateAfter = g.lastGrant.After(g.timing.Grace)
		}
		g.become(Activating)
		for _, n := range rec.InSync {
			p := g.peer(n)
			p.seen, p.progress, p.failed = now, now, false // the last owner may have filled it
		}
		g.do(Action{Kind: Activate, At: g.activateAfter, Given: given})
	}
}

// followRecord sets the role of a node that is not the recorded owner: only a member of the in-sync set with
// a fit copy becomes standby (NO-STALE).
func (g *Machine) followRecord(now Instant, before Record) {
	if g.rec.Owner == g.self {
		return
	}
	role := Stale
	if g.rec.Has(g.self) && g.fit {
		role = Standby
	}
	if g.role == Candidate && g.proposal.open && role == Standby && before.Epoch == g.rec.Epoch {
		return // still waiting for our proposal
	}
	was := g.role
	given := before.Owner != 0 && before.Owner != g.rec.Owner && before.Epoch+1 == g.rec.Epoch &&
		g.rec.Has(before.Owner)
	if was == role {
		if before.Epoch != g.rec.Epoch {
			g.do(Action{Kind: ChangeRole, Given: given})
		}
		return
	}
	g.become(role)
	if was == Active && g.ceded {
		g.do(Action{Kind: GiveAway})
	} else if was == Active || was == Activating {
		g.do(Action{Kind: Demote, Reason: "another node owns the volume now"})
	} else {
		g.do(Action{Kind: ChangeRole})
	}
}

// restart proposes this node as owner in a new epoch, after a reign that its previous process held
// (M5).
func (g *Machine) restart(now Instant) {
	if g.proposal.open || !g.fit {
		return
	}
	g.evictFrom = g.boot.After(g.timing.BootWait)
	g.activateAfter = 0 // our previous process has ended, and no other node could serve
	reason := "owner restarted"
	if g.rec.Epoch == 1 {
		reason = "first start"
	}
	g.propose(now, Change{Owner: g.self, InSync: g.rec.InSync, Reason: reason})
}

// proposal is the newest change that this node has proposed.
type proposal struct {
	open   bool // submitted and, as far as we know, not decided (M7)
	busy   bool // the caller is waiting for its result
	change Change
	at     Instant
}

func (g *Machine) propose(now Instant, c Change) {
	c.Volume, c.Expect, c.By = g.rec.Volume, g.rec.Epoch, g.self
	g.proposal = proposal{open: true, busy: true, change: c, at: now}
	g.do(Action{Kind: Propose, Change: c})
}

// Proposed handles the result of a proposal. rec is the record that came with it, if err is nil or
// ErrConflict.
func (g *Machine) Proposed(now Instant, c Change, rec Record, err error) {
	if !g.proposal.open || g.proposal.change.Expect != c.Expect {
		if err == nil || errors.Is(err, ErrConflict) {
			g.Recorded(now, rec, g.fit)
		}
		return
	}
	g.proposal.busy, g.proposal.at = false, now
	switch {
	case err == nil:
		g.Recorded(now, rec, g.fit)
	case errors.Is(err, ErrConflict):
		g.proposal.open = false
		if rec.Volume != 0 {
			g.Recorded(now, rec, g.fit)
		}
		if g.role == Candidate {
			// Refused: another node won, or this one must not own the volume. Grant again.
			g.become(Standby)
			g.lastBeacon = now
			g.followRecord(now, g.rec)
		}
		if g.role == Active && c.Owner != g.self {
			g.do(Action{Kind: Keep})
		}
	}
	// Else the change may still commit (M7): it stays open, W4 counts both sets, Tick repeats it.
}
