package server

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
)

// drainer moves volumes and hosts off this node while the node is recorded as draining. It is owned by one goroutine.
type drainer struct {
	mover   *mover
	journal *journal

	left bool   // no volume is owned here any more, and that was reported
	said string // the last problem that was logged: retries do not log it again
}

func (d *drainer) trouble(volume, what string) {
	if said := volume + what; said != d.said {
		d.said = said
		d.mover.log.Warn("drain: volume does not move yet", "volume", volume, "why", what)
	}
}

// logoutWithin is how long an initiator of a drained node may take to log out.
const logoutWithin = 10 * time.Second

// drain moves the volumes that this node owns to other nodes while the node is recorded as draining, and then asks the
// remaining initiators to log out. A volume that cannot move now is tried again at the next tick. Of an evacuated node
// it moves the deleted volumes. An overdrawn node gives its volumes away too, but keeps its initiators.
func (d *drainer) drain(ctx context.Context) {
	state, parts := d.mover.cluster.State(), d.mover.route.serving()
	self := state.Node(d.mover.cluster.Self())
	if parts == nil || self == nil {
		return
	}
	if !self.Draining {
		d.left = false
		switch {
		case self.Mode == cluster.ModeEvacuating: // the steward moves the others
			d.drainTrash(ctx, state, parts)
		case parts.replication.Overdrawn(self.ID):
			d.handOver(ctx, state, parts)
		default:
			d.said = ""
		}
		return
	}
	owned := 0
	for _, v := range state.Volumes {
		if v.Record.Deleted || v.Record.Owner != self.ID {
			continue
		}
		owned++
		to := d.mover.destination(state, parts, v)
		if to == nil {
			d.trouble(v.Name, "no other node that is linked and stays has a copy in sync")
			continue
		}
		d.move(ctx, parts, v, to)
	}
	d.drainTrash(ctx, state, parts)
	if owned > 0 {
		d.left = false
		return
	}
	if d.left {
		return
	}
	d.left = true
	d.journal.report(slog.LevelInfo, "node-drained", fmt.Sprintf("node %s owns no volume any more", d.mover.route.name))
	once, cancel := context.WithTimeout(ctx, moveMax)
	defer cancel()
	if err := parts.target.Drain(once, logoutWithin); err != nil && ctx.Err() == nil {
		d.mover.log.Warn("drain: sessions did not leave", "err", err)
	}
}

// drainTrash moves the deleted volumes that can be restored. Nobody waits for them: they have no hosts.
func (d *drainer) drainTrash(ctx context.Context, state *cluster.State, parts *serving) {
	for _, t := range state.Trash {
		to := d.mover.destination(state, parts, t.Volume)
		if t.Volume.Record.Owner != d.mover.cluster.Self() || to == nil {
			continue
		}
		d.move(ctx, parts, t.Volume, to)
	}
}

// handOver moves the volumes of this overdrawn node to nodes that are not.
func (d *drainer) handOver(ctx context.Context, state *cluster.State, parts *serving) {
	for _, v := range state.Volumes {
		if v.Record.Deleted || v.Record.Owner != d.mover.cluster.Self() {
			continue
		}
		if to := d.mover.destination(state, parts, v); to != nil && !parts.replication.Overdrawn(to.ID) {
			d.move(ctx, parts, v, to)
		}
	}
}

// move makes one attempt to move a volume.
func (d *drainer) move(ctx context.Context, parts *serving, v *cluster.Volume, to *cluster.Node) {
	once, cancel := context.WithTimeout(ctx, moveMax)
	defer cancel()
	if err := d.mover.moveHere(once, parts, v, to); err != nil && ctx.Err() == nil {
		d.trouble(v.Name, err.Error())
	}
}
