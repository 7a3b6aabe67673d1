package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
)

// snapshotOwners does the steps of snapshots and rollbacks on the nodes that own the volumes.
type snapshotOwners struct{ route *router }

// stepAt has the owner of a volume do one step.
func (o *snapshotOwners) stepAt(ctx context.Context, state *cluster.State, step SnapshotStep) (found bool, err error) {
	v := state.Volume(step.Volume)
	if v == nil || v.Record.Deleted {
		return false, fmt.Errorf("volume %d: %w", step.Volume, ErrNotFound)
	}
	err = o.route.atOwner(ctx, state, v, false,
		func(*serving) (err error) {
			found, err = o.SnapshotStep(ctx, step)
			return err
		},
		func(ctx context.Context, p Peers, owner *Elsewhere) (err error) {
			found, err = p.SnapshotStep(ctx, owner.Node, owner.Address, step)
			return err
		})
	return found, err
}

// SnapshotStep does one step on this node, the owner of the volume. found answers ActFind: every copy in sync has the
// snapshot.
func (o *snapshotOwners) SnapshotStep(ctx context.Context, step SnapshotStep) (found bool, err error) {
	parts := o.route.serving()
	if parts == nil {
		return false, fmt.Errorf("node %s is starting: %w", o.route.name, ErrNotReady)
	}
	v := parts.replication.Volume(step.Volume)
	if v == nil {
		return false, fmt.Errorf("volume %d: %w", step.Volume, ErrNotFound)
	}
	switch step.Act {
	case ActTake:
		err = v.TakeSnapshot(ctx, step.Snapshot)
	case ActFreeze:
		err = v.Freeze(ctx, step.Group)
	case ActTakeFrozen:
		err = v.TakeFrozen(ctx, step.Group, step.Snapshot)
	case ActThaw:
		v.Thaw(step.Group)
	case ActFind:
		found, err = v.FindSnapshot(ctx, step.Snapshot)
	case ActRollBack:
		err = v.RollBack(ctx, step.Snapshot, func() error { return o.mayRollBack(ctx, step) })
	case ActReturn:
		err = v.RollBack(ctx, step.Snapshot, func() error { return o.mayReturn(ctx, step) })
	default:
		err = fmt.Errorf("%w: step %q", ErrInvalid, step.Act)
	}
	switch {
	case errors.Is(err, replication.ErrNotOwner), errors.Is(err, replication.ErrBusy):
		return false, fmt.Errorf("volume %s is changing its owner: %w (%w)",
			o.route.cluster.State().VolumeName(step.Volume), ErrNotReady, err)
	case errors.Is(err, replication.ErrNoSnapshot):
		return false, fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	return found, err
}

// quorumWait bounds the wait for the quorum before a rollback, because the requests of hosts wait meanwhile.
const quorumWait = 5 * time.Second

// mayRollBack refuses a step that comes after the recorded end of its rollback: hosts may have written since.
func (o *snapshotOwners) mayRollBack(ctx context.Context, step SnapshotStep) error {
	ctx, cancel := context.WithTimeout(ctx, quorumWait)
	defer cancel()
	state, err := o.route.cluster.Sync(ctx)
	if err != nil {
		return err
	}
	if v := state.Volume(step.Volume); v == nil || v.Restoring != step.Snapshot {
		return fmt.Errorf("%w: the rollback of volume %s was given up", ErrRefused, state.VolumeName(step.Volume))
	}
	return nil
}

// mayReturn refuses a step that comes too late: the volume has other content by now.
func (o *snapshotOwners) mayReturn(ctx context.Context, step SnapshotStep) error {
	state, err := o.route.cluster.Sync(ctx)
	if err != nil {
		return err
	}
	if r := state.RelationOf(step.Volume); r == nil || !r.MayRollBack(step.Turn) {
		return fmt.Errorf("%w: another node goes on with volume %d", ErrRefused, step.Volume)
	}
	return nil
}
