package replication

import (
	"context"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
)

// perform carries out one action under the mutex, and appends to after the functions that must run
// without it.
func (v *Volume) perform(a reign.Action, after []func()) []func() {
	n := v.node
	switch a.Kind {
	case reign.Propose:
		change := a.Change
		v.publish() // a replica that this change may add counts before the change can be recorded (M7)
		n.spawn(func() { v.register.propose(change) })
	case reign.Activate:
		v.log.Info("becoming owner", "epoch", v.g.Record().Epoch)
		v.startActivation(a.At)
		if !a.Given { // else the old owner lives and answers what was forwarded to it
			after = append(after, func() { v.node.forwardsMoved(v, n.self) })
		}
	case reign.OpenEpoch:
		v.log.Info("in-sync set changed", "epoch", v.g.Record().Epoch, "insync", v.g.Record().InSync)
		v.owner.trackFollowers(v.g, v.node.self)
		v.owner.carryResyncs(v.g.Record(), &n.resyncs)
		v.appendEpoch(nil)
		after = append(after, v.retire, n.Kick)
	case reign.Demote:
		after = append(after, v.demote(a.Reason), v.retryHeld)
	case reign.GiveAway:
		v.log.Info("volume given away", "owner", v.g.Record().Owner, "epoch", v.g.Record().Epoch)
		after = append(after, v.demote(""), v.retryHeld)
	case reign.Keep:
		v.leaving = false
		after = append(after, v.retryHeld)
	case reign.ChangeRole:
		v.log.Info("role changed", "role", v.g.Role().String(), "epoch", v.g.Record().Epoch, "owner",
			v.g.Record().Owner)
		if owner := v.g.Record().Owner; !a.Given { // else the old owner answers what was forwarded to it
			after = append(after, func() { v.node.forwardsMoved(v, owner) })
		}
		after = append(after, v.retryHeld)
	}
	follows := a.Kind == reign.GiveAway || a.Kind == reign.Demote || a.Kind == reign.ChangeRole
	if l := v.copy.ackTo; l != nil && v.g.Role() == Standby && follows {
		// Operations that came while this node was no standby were not taken: ask the owner to send
		// them again.
		l.Append(wire.Header{Type: wire.Gap, Volume: uint64(v.id), Epoch: uint64(v.g.Promised()), Seq: uint64(v.next)},
			nil, nil)
		after = append(after, l.Send)
	}
	return after
}

// startActivation begins M3 for the recorded epoch, and cancels an activation for an older one. Called
// with mu.
func (v *Volume) startActivation(at Instant) {
	if v.owner.endActivation != nil {
		v.owner.endActivation()
	}
	ctx, cancel := context.WithCancel(v.node.ctx)
	v.owner.endActivation = cancel
	epoch, size := v.g.Record().Epoch, v.g.Record().SizeBytes
	v.g.Promise(epoch)
	v.node.spawn(func() {
		defer cancel()
		a := activation{site: v.node.site(v.id), of: v, filling: &v.copy.filling, fallbacks: &v.copy.fallbacks,
			register: &v.register, state: &v.state, blocks: size / blockSize,
			epoch: epoch, resync: func(to NodeID, l *link.Link) *resync { return newResync(v, to, l, epoch) }}
		a.run(ctx, at)
	})
}
