package server

import (
	"context"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// Replicas manages the copies of volumes, and the operations that make and move them.
type Replicas struct {
	find    finder
	nodes   *status.Observer
	mover   *mover
	cluster *cluster.Cluster
}

// Operations lists the background operations that run, and the newest ones that have ended.
func (rs *Replicas) Operations(ctx context.Context) ([]status.Operation, error) {
	s, err := rs.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	return s.Operations, nil
}

// CancelOperation ends a background operation and undoes its steps. It is refused when the new copy is the last good
// one: the node with the copy to be replaced may have died.
func (rs *Replicas) CancelOperation(ctx context.Context, id uint64) (*status.Operation, error) {
	before, err := rs.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	if o := before.Operation(id); o != nil && o.Running() {
		if v := before.Volume(o.Volume); v != nil && v.Record.Has(o.To) {
			described, err := rs.find.described(ctx, v.ID)
			if err != nil {
				return nil, err
			}
			if to := before.NodeName(o.To); len(status.GoodBeside(described, to)) == 0 {
				return nil, lastGood(v.Name, to)
			}
		}
	}
	if err := rs.cluster.CancelOperation(ctx, id); err != nil {
		return nil, err
	}
	state := rs.cluster.State()
	if o := state.Operation(id); o != nil {
		x := status.OperationOf(state, o)
		return &x, nil
	}
	return nil, fmt.Errorf("operation %d: %w", id, ErrNotFound)
}

// AddReplica gives a volume one more copy, on a node; with replaces, the new copy takes the place of the copy on that
// node. It returns when that is recorded.
func (rs *Replicas) AddReplica(ctx context.Context, volume, node, replaces string) (*status.Operation, error) {
	state, v, err := rs.find.volumeNamed(ctx, volume)
	if err != nil {
		return nil, err
	}
	to := state.NodeNamed(node)
	if to == nil {
		return nil, fmt.Errorf("node %q: %w", node, ErrNotFound)
	}
	from := replication.NodeID(0)
	if replaces != "" {
		old := state.NodeNamed(replaces)
		if old == nil {
			return nil, fmt.Errorf("node %q: %w", replaces, ErrNotFound)
		}
		from = old.ID
		if err := rs.keepsPaths(ctx, state, v, old); err != nil {
			return nil, err
		}
	}
	s, err := rs.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	if err := status.MayTake(s, s.Volume(v.Name), node); err != nil {
		return nil, err
	}
	var o *cluster.Operation
	err = unlessConflict(ctx, func() (err error) {
		o, err = rs.cluster.AddReplica(ctx, v.ID, to.ID, from)
		return err
	})
	if err != nil {
		return nil, err
	}
	x := status.OperationOf(rs.cluster.State(), o)
	return &x, nil
}

// RemoveReplica removes the copy of a volume on a node; if that node owns the volume, the volume moves first. The last
// good copy is never removed. force allows that one good copy is left, and that hosts lose paths (see keepsPaths). With
// dryRun nothing changes.
func (rs *Replicas) RemoveReplica(ctx context.Context, volume, node string, force,
	dryRun bool) (*status.Volume, error) {
	state, v, err := rs.find.volumeNamed(ctx, volume)
	if err != nil {
		return nil, err
	}
	gone := state.NodeNamed(node)
	if gone == nil {
		return nil, fmt.Errorf("node %q: %w", node, ErrNotFound)
	}
	if !slices.ContainsFunc(v.Record.Replicas, func(r replication.Replica) bool { return r.Node == gone.ID }) {
		return nil, fmt.Errorf("a replica of volume %s on node %s: %w", v.Name, node, ErrNotFound)
	}
	s, err := rs.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	described := s.VolumeByID(v.ID)
	if described == nil {
		return nil, fmt.Errorf("volume %q: %w", volume, ErrNotFound)
	}
	if why := status.NeededForRepair(s, described, node); why != "" {
		return nil, fmt.Errorf("%w: the copy of volume %s on node %s is still needed: %s\n  see: twinsan device list",
			ErrRefused, v.Name, node, why)
	}
	good := status.GoodBeside(described, node)
	switch {
	case len(good) == 0:
		return nil, lastGood(v.Name, node)
	case len(good) == 1 && !force:
		return nil, fmt.Errorf("%w: volume %s would have one good copy left, on node %s\n  add another first: "+
			"twinsan volume replica add %s NODE; or: --force", ErrRefused, v.Name, good[0], v.Name)
	}
	if err := rs.keepsPaths(ctx, state, v, gone); err != nil && !force {
		return nil, err
	}
	if dryRun {
		return described, nil
	}
	var beside []replication.NodeID
	for _, n := range state.Nodes {
		if slices.Contains(good, n.Name) {
			beside = append(beside, n.ID)
		}
	}
	if err := rs.mover.dropReplica(ctx, v.ID, gone.ID, beside...); err != nil {
		return nil, err
	}
	return rs.find.described(ctx, v.ID)
}

func lastGood(volume, node string) error {
	return fmt.Errorf("%w: the copy of volume %s on node %s is its last good one\n  see: twinsan volume show %s",
		ErrRefused, volume, node, volume)
}
