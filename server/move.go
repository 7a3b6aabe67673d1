package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// mover moves volumes to other owners. It has no state of its own.
type mover struct {
	find    finder
	route   *router
	cluster ownerRecord
	log     *slog.Logger
}

// ownerRecord is the cluster's record of where volumes belong.
type ownerRecord interface {
	memberState
	Prefer(ctx context.Context, volume vol.ID, node replication.NodeID) error
	RemoveReplica(ctx context.Context, volume vol.ID, node replication.NodeID, beside []replication.NodeID) error
}

// move has the owner of a volume hand it over, and returns when this node's state shows the new owner.
func (mv *mover) move(ctx context.Context, state *cluster.State, v *cluster.Volume, to *cluster.Node,
	ownerOnly bool) error {
	if v.Record.Owner == to.ID {
		return nil
	}
	err := mv.route.atOwner(ctx, state, v, ownerOnly,
		func(parts *serving) error {
			if parts.replication.Overdrawn(to.ID) {
				return fmt.Errorf("%w: node %s lacks room for its copies, and would refuse writes\n  add a disk "+
					"first: twinsan device add %s DISK", ErrRefused, to.Name, to.Name)
			}
			return mv.moveHere(ctx, parts, v, to)
		},
		func(ctx context.Context, p Peers, owner *Elsewhere) error {
			return p.MoveVolume(ctx, owner.Node, owner.Address, v.UUID.String(), to.Name)
		})
	state, unknown := mv.find.newest(ctx)
	if unknown != nil {
		return cmp.Or(err, unknown)
	}
	if now := state.Volume(v.ID); err != nil && now != nil && now.Record.Owner == to.ID {
		return nil // the node took the volume over from an owner that did not answer
	}
	return err
}

// mayMove returns why a node cannot become the owner of a volume; nil: it can.
func mayMove(state *cluster.State, v *cluster.Volume, to *cluster.Node, name string) error {
	switch {
	case to == nil:
		return fmt.Errorf("node %q: %w", name, ErrNotFound)
	case to.Role != cluster.RoleData:
		return fmt.Errorf("%w: node %s is a witness and stores nothing", ErrInvalid, to.Name)
	case to.Mode == cluster.ModeMaintenance && v.Record.Owner != to.ID:
		return fmt.Errorf("%w: node %s is in maintenance\n  let it serve again first: twinsan node maintenance %s "+
			"leave", ErrRefused, to.Name, to.Name)
	case to.Draining && v.Record.Owner != to.ID:
		return fmt.Errorf("%w: node %s is drained\n  let it serve again first: twinsan node resume %s", ErrRefused,
			to.Name, to.Name)
	case !slices.ContainsFunc(v.Record.Replicas, func(r replication.Replica) bool { return r.Node == to.ID }):
		return fmt.Errorf("%w: node %s has no copy of volume %s", ErrRefused, to.Name, v.Name)
	case !v.Record.Has(to.ID):
		return fmt.Errorf("%w: the copy of volume %s on node %s is not in sync\n  wait until it is: twinsan volume "+
			"show %s", ErrRefused, v.Name, to.Name, v.Name)
	}
	return nil
}

func (mv *mover) moveHere(ctx context.Context, parts *serving, v *cluster.Volume, to *cluster.Node) error {
	volume := parts.replication.Volume(v.ID)
	if volume == nil {
		return fmt.Errorf("volume %q: %w", v.Name, ErrNotFound)
	}
	start := time.Now()
	err := volume.MoveTo(ctx, to.ID)
	switch {
	case errors.Is(err, replication.ErrNotOwner), errors.Is(err, replication.ErrConflict):
		return fmt.Errorf("volume %s is changing its owner or its in-sync set, try again: %w (%w)", v.Name, ErrNotReady,
			err)
	case err != nil:
		return fmt.Errorf("move volume %s to node %s: %w", v.Name, to.Name, err)
	}
	mv.log.Info("volume moved", "volume", v.Name, "node", to.Name, "took", time.Since(start).Round(time.Millisecond))
	return nil
}

// moveMax is how long the drainer waits for one volume to move.
const moveMax = 20 * time.Second

// destination returns the node that takes over a volume when this one is drained; nil: there is none now. An
// overdrawn node is the last choice.
func (mv *mover) destination(state *cluster.State, parts *serving, v *cluster.Volume) (to *cluster.Node) {
	for _, id := range v.Record.InSync {
		node := state.Node(id)
		if id == mv.cluster.Self() || node == nil || !node.Stays() {
			continue
		}
		if linked, _, _ := parts.replication.Peer(id); linked && (to == nil || parts.replication.Overdrawn(to.ID)) {
			to = node
		}
	}
	return to
}

// dropReplica removes a replica, if the nodes of beside are still in sync. If its node owns the volume, the volume
// moves first.
func (mv *mover) dropReplica(ctx context.Context, id vol.ID, from replication.NodeID,
	beside ...replication.NodeID) error {
	return unlessConflict(ctx, func() error {
		state, err := mv.find.newest(ctx)
		if err != nil {
			return err
		}
		v := state.Volume(id)
		if v == nil || v.Record.Deleted {
			return fmt.Errorf("volume %d: %w", id, ErrNotFound)
		}
		if v.Record.Owner == from {
			to := heir(state, v, from)
			if to == nil {
				return fmt.Errorf("%w: no other node that stays has volume %s in sync", ErrRefused, v.Name)
			}
			if err := mv.move(ctx, state, v, to, false); err != nil {
				return err
			}
		}
		return mv.cluster.RemoveReplica(ctx, id, from, beside)
	})
}

// heir chooses a new owner for a volume among the in-sync nodes that stay: the preferred one, else the one that owns
// the fewest volumes; nil: there is none.
func heir(state *cluster.State, v *cluster.Volume, from replication.NodeID) *cluster.Node {
	owns := ownedBy(state)
	var best *cluster.Node
	for _, id := range v.Record.InSync {
		node := state.Node(id)
		if id == from || node == nil || !node.Stays() {
			continue
		}
		if id == v.Preferred {
			return node
		}
		if best == nil || owns[id] < owns[best.ID] {
			best = node
		}
	}
	return best
}

// ownedBy counts the volumes that each node owns.
func ownedBy(state *cluster.State) map[replication.NodeID]int {
	owns := map[replication.NodeID]int{}
	for _, v := range state.Volumes {
		if !v.Record.Deleted {
			owns[v.Record.Owner]++
		}
	}
	return owns
}

// prefer records the node on which an administrator or a host wants a volume, so that the volume stays there.
func (mv *mover) prefer(ctx context.Context, id vol.ID, node replication.NodeID) error {
	if v := mv.cluster.State().Volume(id); v == nil || v.Preferred == node {
		return nil
	}
	return mv.cluster.Prefer(ctx, id, node)
}

// conflictMax is how long a change of a volume's replicas is retried while the volume's owner or in-sync set changes at
// the same time.
const conflictMax = 5 * time.Second

// unlessConflict repeats f while another change of the record comes first.
func unlessConflict(ctx context.Context, f func() error) error {
	end := time.Now().Add(conflictMax)
	for {
		err := f()
		if !errors.Is(err, replication.ErrConflict) {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("%w: %w", ErrNotReady, err)
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
