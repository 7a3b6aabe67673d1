package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// TakeSnapshots records that a snapshot of each volume is about to be taken, all at one moment. It returns the id of
// the first; the others have the next ids, in the order of the ids of the volumes. They are pending until
// SnapshotsTaken or SnapshotsFailed is called with the first id. Repeated calls with one request have the effect of one
// call; own says that it was this one. Errors: ErrNotFound, ErrExists, ErrInvalid, ErrRefused (a limit), ErrNoQuorum.
func (c *Changes) TakeSnapshots(ctx context.Context, request string, x SnapshotSpec) (group vol.ID, own bool,
	err error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	x.Volumes = slices.Sorted(slices.Values(x.Volumes))
	if c.State().Cluster.FeatureLevel < state.LevelFilling {
		x.Until = time.Time{}
	}
	now := c.now()
	r, err := c.proposeOnce(ctx, requestFor(request, x.Name, x.Volumes...), now, &x)
	if err != nil {
		return 0, false, err
	}
	// The record has the time of the command that made it, to the nanosecond.
	s := c.State().Snapshot(vol.ID(r.ID))
	return vol.ID(r.ID), s != nil && s.Created.Equal(now), nil
}

// KeepSnapshots lets temporary snapshots stay until a later time.
func (c *Changes) KeepSnapshots(ctx context.Context, ids []vol.ID, until time.Time) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.KeepSnapshots{IDs: ids, Until: until})
	return err
}

// SnapshotsTaken records that every in-sync copy has the snapshots of a group. ErrNotFound: the group was given up
// before.
func (c *Changes) SnapshotsTaken(ctx context.Context, group vol.ID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.SnapshotsTaken{Group: group})
	return err
}

// SnapshotsFailed gives up a group if some of its snapshots were not taken. ErrRefused: the group is ready.
func (c *Changes) SnapshotsFailed(ctx context.Context, group vol.ID, reason string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.SnapshotsFailed{Group: group, Reason: reason[:min(len(reason), state.MaxText)]})
	return err
}

// DeleteSnapshots records that snapshots are deleted; it ignores ids that do not exist. Every node frees its own
// copies, an absent node when it is back. It is refused (ErrRefused) while one of the snapshots is pending or in use.
// The event shows why, which may be empty.
func (c *Changes) DeleteSnapshots(ctx context.Context, ids []vol.ID, why string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.DeleteSnapshots{IDs: ids, Why: why})
	return err
}

// LockSnapshots locks snapshots for a time from now on: until then nobody can delete them. A lock cannot be shortened
// (ErrRefused).
func (c *Changes) LockSnapshots(ctx context.Context, ids []vol.ID, keep time.Duration) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if keep <= 0 || keep > state.MaxLock {
		return errorf(ErrInvalid, "a snapshot is locked for up to %d days from now", state.MaxLock/(24*time.Hour))
	}
	_, err := c.proposeSync(ctx, &state.LockSnapshots{IDs: ids, Until: c.now().Add(keep).Truncate(time.Second)})
	return err
}

// CloneVolume makes a volume with the content of a snapshot, on the nodes of the snapshot's volume. BlockBytes must
// equal that volume's, and SizeBytes must not be below the snapshot's. It returns the errors of CreateVolume.
func (c *Changes) CloneVolume(ctx context.Context, snapshot vol.ID, spec VolumeSpec) (*Volume, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	x := &state.CloneVolume{CreateVolume: NewVolume(spec), Snapshot: snapshot}
	r, err := c.proposeOnce(ctx, requestFor(spec.RequestID, x.Name, snapshot), c.now(), x)
	if err != nil {
		return nil, err
	}
	return c.volume(vol.ID(r.ID))
}

// BeginRollback records that a volume is being rolled back to one of its snapshots,
// which cannot be deleted until EndRollback.
func (c *Changes) BeginRollback(ctx context.Context, volume, snapshot vol.ID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.Rollback{Volume: volume, Snapshot: snapshot})
	return err
}

// EndRollback records that the rollback is over. failure is the reason if it was not done.
func (c *Changes) EndRollback(ctx context.Context, volume, snapshot vol.ID, failure string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.Rollback{Volume: volume, Snapshot: snapshot, End: true,
		Failure: failure[:min(len(failure), state.MaxText)]})
	return err
}

// SetSchedule sets the schedule of a volume. It replaces an earlier one.
func (c *Changes) SetSchedule(ctx context.Context, volume vol.ID, every time.Duration, keep, keepDaily uint32) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if every < 0 || every > state.MaxScheduleEvery || every%time.Second != 0 {
		return errorf(ErrInvalid, "a schedule runs every %s to %d days, in whole seconds", state.MinScheduleEvery,
			state.MaxScheduleEvery/(24*time.Hour))
	}
	_, err := c.proposeSync(ctx, &state.SetSchedule{Schedule: Schedule{Volume: volume, Every: every, Keep: keep,
		KeepDaily: keepDaily}})
	return err
}

// RemoveSchedule removes the schedule of a volume; its snapshots stay.
func (c *Changes) RemoveSchedule(ctx context.Context, volume vol.ID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.RemoveSchedule{Volume: volume})
	return err
}
