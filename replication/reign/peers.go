package reign

import "time"

// Events about the processes of other nodes.

// Progressed reports that peer's acknowledgements advanced, or that nothing was pending for it (M1).
func (g *Machine) Progressed(now Instant, peer NodeID) { g.peer(peer).progress = now }

// Asks reports which node an activation waits for next, which may be this one; 0: none. well: the
// previous node did its part. Time in which another node is asked does not count against a replica
// (M1).
func (g *Machine) Asks(now Instant, next NodeID, well bool) {
	for id, p := range g.peers {
		switch {
		case g.asked == 0:
		case id != g.asked:
			p.progress = min(now, max(p.progress, g.evictFrom).After(time.Duration(now-g.askedAt)))
		case well:
			p.progress = now
		}
	}
	g.asked, g.askedAt = next, now
}

// Slept reports that this node stood still for gap. It could hear nobody in that time, so no peer
// counts as silent, and a standby gives the owner the full time again (M2, B2).
func (g *Machine) Slept(now Instant, gap time.Duration) {
	for _, p := range g.peers {
		p.seen, p.progress = now, now
	}
	g.lastBeacon, g.boot = now, min(now, g.boot.After(gap))
}

// Unheard reports that this node has not read the owner's messages, so the owner does not count as
// silent (M2).
func (g *Machine) Unheard(now Instant) { g.lastBeacon = now }

// Died handles the proof that peer's process has ended (L5).
func (g *Machine) Died(now Instant, peer NodeID) {
	g.peer(peer).dead = true
	g.early(now)
}

// Refused handles the hint that peer's process may have ended: its address refuses connections. A
// firewall may do that while the process lives. So the hint shortens no wait that protects against a
// living process (L5).
func (g *Machine) Refused(now Instant, peer NodeID) {
	g.peer(peer).refuses = true
	g.early(now)
}

// lives clears the proof and the hint that peer's process has ended (L5).
func (g *Machine) lives(peer NodeID) {
	p := g.peer(peer)
	p.dead, p.refuses = false, false
}

// early calls Tick at once. If this node has just stood still it leaves that to the regular tick,
// because it would take the other nodes for silent (Slept).
func (g *Machine) early(now Instant) {
	if now <= g.ticked.After(g.timing.Pause) || g.ticked == 0 {
		g.Tick(now)
	}
}

// Greeted reports that a process of peer has greeted us. So it is not the process that was proved to
// have ended, even if our own link to it is not up yet (L5).
func (g *Machine) Greeted(peer NodeID) { g.lives(peer) }

// Answered reports that peer answered a greeting.
func (g *Machine) Answered(now Instant, peer NodeID) {
	g.lives(peer)
	p := g.peer(peer)
	p.seen, p.progress = now, now
}

// Lacks reports whether peer's answer to a greeting shows that it has no copy that counts (B2).
func (g *Machine) Lacks(peer NodeID, lacks bool) { g.peer(peer).lacks = lacks }

// Broken reports that peer's replica does not count any more: it lost operations (B4), or its store
// failed.
func (g *Machine) Broken(now Instant, peer NodeID) {
	g.peer(peer).failed = true
	g.early(now)
}

// Slow reports which other members of the in-sync set have slow devices, and whether ours are slow. If
// both are slow the owner keeps the other replica (M1).
func (g *Machine) Slow(ours bool, slow func(NodeID) bool) {
	g.spares = !ours
	for _, n := range g.rec.InSync {
		if n != g.self {
			g.peer(n).slow = slow(n)
		}
	}
}
