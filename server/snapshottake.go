package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

const (
	// snapshotTries is how often a snapshot is tried if it fails because a volume changes its owner or its size. Each
	// try has an id of its own.
	snapshotTries = 3
	// outcomeMax bounds the search for the outcome of a failed snapshot; afterwards the keeper goes on with it.
	outcomeMax = 10 * time.Second
	// firstCallMax is how long a repeated request waits for the call that has recorded its group.
	firstCallMax = replication.FreezeMax + time.Second
)

// snapshotTaker takes snapshots of one or several volumes at one moment. It has no state of its own: another node
// can find out how it ended.
type snapshotTaker struct {
	cluster snapshotRecord
	owners  stepper
}

// snapshotRecord is the cluster's record of the snapshots.
type snapshotRecord interface {
	synced
	State() *cluster.State
	Await(ctx context.Context, ok func(*cluster.State) bool) error
	// TakeSnapshots records a group of snapshots as pending (own), or finds the group of a repeated request.
	TakeSnapshots(ctx context.Context, request string, x cluster.SnapshotSpec) (group vol.ID, own bool, err error)
	SnapshotsTaken(ctx context.Context, group vol.ID) error
	SnapshotsFailed(ctx context.Context, group vol.ID, reason string) error
}

// stepper has the owner of a volume do one step.
type stepper interface {
	stepAt(ctx context.Context, state *cluster.State, step SnapshotStep) (found bool, err error)
}

// take records the snapshots as pending, takes them, and records them as ready. After a failure it finds out
// whether they exist, so that nothing is left behind.
func (t *snapshotTaker) take(ctx context.Context, request string, x cluster.SnapshotSpec) (vol.ID, error) {
	name := x.Name
	for try := 0; ; try++ {
		once, last := request, try+1 == snapshotTries
		if try > 0 {
			once = fmt.Sprintf("%s/%d", request, try)
		}
		group, own, err := t.cluster.TakeSnapshots(ctx, once, x)
		if err != nil {
			return 0, err
		}
		state := t.cluster.State()
		list := state.SnapshotGroup(group)
		switch {
		case len(list) == 0 && !last && state.SnapshotNamed(x.Volumes[0], name) != nil:
			continue // a later try of this request has taken it, or the name is refused
		case len(list) == 0:
			return 0, fmt.Errorf("snapshot %s was given up: %w", name, ErrNotFound)
		case list[0].State == cluster.SnapshotReady:
			return group, nil // a repeated request
		case !own && len(list) > 1:
			err = t.awaitFirstCall(ctx, group)
		default:
			if err = t.takeGroup(ctx, state, list); err == nil {
				err = t.complete(ctx, group)
			}
		}
		if err == nil {
			return group, nil
		}
		// The request may have ended; the outcome must be found out all the same.
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeMax)
		ready, unknown := t.findOut(after, group, err.Error())
		cancel()
		switch {
		case ready:
			return group, nil
		case unknown != nil:
			return 0, fmt.Errorf("snapshot %s: %w: %w (the owner is silent: %w)", name, ErrOutcomeUnknown, err, unknown)
		case ctx.Err() == nil && !last && errors.Is(err, ErrNotReady):
			continue
		}
		return 0, fmt.Errorf("snapshot %s was not taken: %w", name, err)
	}
}

// awaitFirstCall waits until the call that has recorded a group has taken it. No other call may go on with that group
// (C6): the snapshots that exist would keep their moment, and the others would get a later one.
func (t *snapshotTaker) awaitFirstCall(ctx context.Context, group vol.ID) error {
	ctx, cancel := context.WithTimeout(ctx, firstCallMax)
	defer cancel()
	var s *cluster.Snapshot
	err := t.cluster.Await(ctx, func(state *cluster.State) bool {
		s = state.Snapshot(group)
		return s == nil || s.State == cluster.SnapshotReady
	})
	if err != nil || s == nil {
		return fmt.Errorf("an earlier call of this request has not finished it: %w", ErrNotReady)
	}
	return nil
}

// complete records a group as ready, when the owners have taken its snapshots.
func (t *snapshotTaker) complete(ctx context.Context, group vol.ID) error {
	state, err := newest(ctx, t.cluster)
	if err != nil {
		return err
	}
	if err := keptSizes(state, state.SnapshotGroup(group)); err != nil {
		return err
	}
	return t.cluster.SnapshotsTaken(ctx, group)
}

// keptSizes fails if a volume has grown since its snapshot was recorded as pending (C6). The snapshot may then have
// data behind its recorded size, which clones and backups would leave out. state must be newer than the snapshots.
func keptSizes(state *cluster.State, group []*cluster.Snapshot) error {
	for _, s := range group {
		if v := state.Volume(s.Volume); v != nil && v.Record.SizeBytes != s.SizeBytes {
			return fmt.Errorf("volume %s grew meanwhile: %w", v.Name, ErrNotReady)
		}
	}
	return nil
}

// takeGroup has the owners take the snapshots of a group. With more than one, all volumes are frozen first, in the
// order of their ids. Replication locks volumes for clones in the same order, so that no two wait for each other.
func (t *snapshotTaker) takeGroup(ctx context.Context, state *cluster.State, group []*cluster.Snapshot) error {
	if len(group) == 1 {
		s := group[0]
		_, err := t.owners.stepAt(ctx, state, SnapshotStep{Act: ActTake, Volume: s.Volume, Snapshot: s.ID})
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, replication.FreezeMax)
	defer cancel()
	step := func(ctx context.Context, act SnapshotAct, s *cluster.Snapshot) error {
		_, err := t.owners.stepAt(ctx, state, SnapshotStep{Act: act, Volume: s.Volume, Snapshot: s.ID, Group: s.Group})
		return err
	}
	frozen := 0
	var err error
	for _, s := range group {
		if err = step(ctx, ActFreeze, s); err != nil {
			break
		}
		frozen++
	}
	if err != nil {
		// The volume whose step failed may be frozen as well: its answer may have been lost.
		thaw, cancel := context.WithTimeout(context.WithoutCancel(ctx), replication.FreezeMax)
		defer cancel()
		var wait sync.WaitGroup
		for _, s := range group[:min(frozen+1, len(group))] {
			wait.Go(func() { _ = step(thaw, ActThaw, s) }) // volumes also thaw by themselves
		}
		wait.Wait()
		return err
	}
	errs := make([]error, len(group))
	var wait sync.WaitGroup
	for i, s := range group {
		wait.Go(func() { errs[i] = step(ctx, ActTakeFrozen, s) })
	}
	wait.Wait()
	return errors.Join(errs...)
}

// findOut asks the owners whether the snapshots of a group exist, and records the answer. An error says that
// the outcome is not known yet.
func (t *snapshotTaker) findOut(ctx context.Context, group vol.ID, reason string) (ready bool, err error) {
	for {
		state, err := t.cluster.Sync(ctx)
		if err != nil {
			return false, err
		}
		list := state.SnapshotGroup(group)
		switch {
		case len(list) == 0:
			return false, nil
		case list[0].State == cluster.SnapshotReady:
			return true, nil
		}
		if err := keptSizes(state, list); err != nil {
			return false, t.cluster.SnapshotsFailed(ctx, group, err.Error())
		}
		all, err := true, error(nil)
		for _, s := range list {
			found, e := t.owners.stepAt(ctx, state, SnapshotStep{Act: ActFind, Volume: s.Volume, Snapshot: s.ID})
			if e != nil {
				err = e
			}
			all = all && found
		}
		switch {
		case err == nil && all:
			err = t.complete(ctx, group)
			return err == nil, err
		case err == nil:
			return false, t.cluster.SnapshotsFailed(ctx, group, reason)
		}
		pause := time.NewTimer(200 * time.Millisecond)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return false, err
		}
	}
}
