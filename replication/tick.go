package replication

import (
	"context"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
)

// ticker is the protocol's clock: beacons, timeouts, and the detection of pauses.
func (n *Node) ticker() {
	step := n.timing.Beacon / 2
	t := time.NewTicker(step)
	defer t.Stop()
	beacon := false
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-n.beacons.now:
			if !n.failed.Load() {
				n.sendBeacons()
				n.sendQueued()
			}
			continue
		case <-t.C:
		}
		now := n.now()
		if gap := time.Duration(now - Instant(n.start.ticked.Swap(int64(now)))); gap > n.timing.Pause {
			n.paused(gap)
		}
		if !n.failed.Load() {
			for _, v := range *n.volumes.Load() {
				v.tick(now)
			}
		}
		n.resyncs.tick(now)
		n.adjustResyncs(now)
		n.forecastResyncs(now)
		if err := n.pool.Failure(); err != nil {
			n.storeFailed(err) // M10, W6: perhaps no operation is under way that would report it
		}
		n.forwardsExpired(now)
		if beacon = !beacon; beacon && !n.failed.Load() {
			n.leaveSilent()
			n.sendBeacons()
		}
		n.sendQueued()
	}
}

// paused drops everything that may contain commands from before a pause (Z1): the sessions, and the
// links on which forwarded commands may wait unread.
func (n *Node) paused(gap time.Duration) {
	n.log.Warn("this process was paused, sessions are dropped", "gap", gap)
	volumes := *n.volumes.Load()
	for _, v := range volumes {
		v.sessions.begin()
	}
	n.cfg.DropSessions(0, "the node was paused for "+gap.Round(time.Millisecond).String())
	for _, v := range volumes {
		v.sessions.end()
	}
	for _, l := range *n.inbound.Load() {
		l.Fail(errPaused)
	}
	now := n.now()
	for _, v := range volumes {
		v.event(func(g *reign.Machine) { g.Slept(now, gap) })
	}
}

// tick does the volume's periodic work: timeouts, held requests, and resyncs that are due.
func (v *Volume) tick(now Instant) {
	var expired []*Request
	var unanswered []doubt
	retry, stuck := false, false
	v.event(func(g *reign.Machine) {
		for _, f := range v.owner.followers {
			if f.acked+1 >= v.next {
				g.Progressed(now, f.id)
			}
		}
		g.Slow(v.node.paces.Slow(), v.node.peerSlow)
		if g.Known() && v.node.unreadFrom(g.Record().Owner, now) {
			g.Unheard(now)
		}
		g.Tick(now)
		keep := v.door.held[:0]
		for _, h := range v.door.held {
			if now >= h.r.expires {
				expired = append(expired, h.r)
			} else {
				keep = append(keep, h)
			}
		}
		v.door.held = keep
		retry = len(v.door.held) > 0
		unanswered = v.doubts.before(now.After(-v.node.timing.Drop))
		if v.owner.flight.len() == 0 || v.owner.retiredAt == reign.Never {
			v.owner.retiredAt = now
		} else if now > v.owner.retiredAt.After(v.node.timing.Hold) {
			// Neither an answer nor a quorum: fail the path, so that the initiator decides (Q4).
			v.owner.retiredAt = now
			stuck = true
		}
		v.owner.sample.write = v.owner.sample.seq == 0
		v.owner.mirrorsStuck(now, g, v.next, v.log)
		v.spareOwner(now)
		v.startResyncs()
		for _, s := range v.owner.syncing {
			s.measure(now)
		}
	})
	v.owner.sample.read.Store(true)
	v.placeAgain(now)
	v.copy.fallbacks.spare(func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.copy.ackTo != nil && !v.copy.ackTo.Over().Load()
	})
	v.endDoubts(unanswered, ErrUnavailable)
	v.retire()
	for _, r := range expired {
		endRequest(r, ErrUnavailable)
	}
	if len(expired) > 0 {
		v.node.sendAnswers()
	}
	if retry {
		v.retryHeld()
	}
	if stuck {
		v.log.Error("writes wait for a replica or a quorum, sessions are dropped")
		v.sessions.dropAll("writes cannot be replicated and the cluster has no quorum to go on without the replica")
	}
}

// spareMax bounds one attempt to move a volume away because our own devices are slow.
const spareMax = 15 * time.Second

// spareOwner gives the volume to a replica on a node that is not slow, if this node is. The new owner
// then strikes us from the in-sync set, so it must not be overdrawn: writes would fail. Called with mu.
func (v *Volume) spareOwner(now Instant) {
	n := v.node
	if v.g.Role() != Active || v.gone != nil || v.leaving || v.g.Undecided() != nil || !n.paces.Slow() ||
		now < v.owner.spareAt {
		return
	}
	for _, f := range v.owner.followers {
		if f.link == nil || !v.g.Record().Has(f.id) || n.peerSlow(f.id) || n.Overdrawn(f.id) {
			continue
		}
		v.owner.spareAt = now.After(spareMax)
		n.spawn(func() {
			ctx, cancel := context.WithTimeout(n.ctx, spareMax)
			defer cancel()
			if err := v.MoveTo(ctx, f.id); err != nil && n.ctx.Err() == nil {
				v.log.Warn("cannot move the volume off this slow node yet", "to", f.id, "err", err)
			}
		})
		return
	}
}

// sendBeacons asks every peer for the leases of the volumes that we own (L1).
func (n *Node) sendBeacons() {
	var b wire.BeaconBody
	for _, v := range *n.volumes.Load() {
		if epoch, owner := v.reigns(); owner {
			b.Leases = append(b.Leases, wire.Lease{Volume: uint64(v.id), Epoch: epoch})
		}
	}
	b.Sent = int64(n.stamp())
	for _, p := range *n.peers.Load() {
		if p.link.Load() != nil {
			p.nonce.Add(1)
			n.beacon(p, &b)
		}
	}
}

// leaveSilent closes the links to nodes whose processes stand still: requests to them may hold ranges
// here. It is called once per beacon interval and counts the calls, so that a pause of this process is
// not taken for the peer's silence.
func (n *Node) leaveSilent() {
	for _, p := range *n.peers.Load() {
		if l := p.link.Load(); l != nil && p.unheard.Add(1) > int32(n.timing.Drop/n.timing.Beacon) {
			l.Fail(link.ErrSilent)
		}
	}
}
