package backups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// Schedule says when volumes are saved at a target, all at one moment.
type Schedule struct {
	Target  string
	Volumes []string
	Every   time.Duration // 0: end the schedule
	// SameInterval: Every counts only if none of the volumes has a schedule. Else their shortest interval stays.
	SameInterval bool
	Keep         backup.Policy // numbers may be AsBefore
	// Operator: the caller may not delete backups, and so may not keep fewer of them either.
	Operator bool
}

// Scheduled is the outcome of SetBackupSchedule.
type Scheduled struct {
	Every time.Duration
	Keep  backup.Policy
	// Parted are volumes that were saved at one moment with some of the named volumes, and are not any more.
	Parted []string
}

// SetBackupSchedule gives volumes a schedule, which replaces earlier ones for the same target.
func (r *Room) SetBackupSchedule(ctx context.Context, s Schedule) (Scheduled, error) {
	state, t, err := r.target(ctx, s.Target)
	if err != nil {
		return Scheduled{}, err
	}
	ids, err := volumesNamed(state, s.Volumes)
	if err != nil {
		return Scheduled{}, err
	}
	if min(s.Keep.Hourly, s.Keep.Daily, s.Keep.Weekly, s.Keep.Monthly) < AsBefore {
		return Scheduled{}, invalid("a schedule cannot keep a negative number of backups")
	}
	keep := completed(s.Keep, keepOf(state, t.Name, ids))
	var out Scheduled
	if s.Every != 0 {
		if err := r.spareBackups(ctx, state, t, ids, &s, keep); err != nil {
			return Scheduled{}, err
		}
		out = s.outcome(state, t.Name, ids)
		out.Keep = policyOf(keep)
	}
	return out, r.cluster.SetBackupSchedule(ctx, cluster.BackupSchedule{Target: t.Name, Volumes: ids, Every: out.Every,
		Keep: keep})
}

// outcome returns the interval of the new schedule, and the volumes that it leaves behind in the old schedules.
func (s *Schedule) outcome(state *cluster.State, target string, ids []vol.ID) Scheduled {
	out := Scheduled{Every: s.Every}
	named := func(id vol.ID) bool { return slices.Contains(ids, id) }
	var intervals []time.Duration
	for _, old := range state.BackupSchedules {
		if old.Target != target || !slices.ContainsFunc(old.Volumes, named) {
			continue
		}
		intervals = append(intervals, old.Every)
		for _, id := range slices.DeleteFunc(slices.Clone(old.Volumes), named) {
			out.Parted = append(out.Parted, state.VolumeName(id))
		}
	}
	if s.SameInterval && len(intervals) > 0 {
		out.Every = slices.Min(intervals)
	}
	return out
}

// RunBackup begins to save volumes now, at one moment. It returns the operations, one for each volume.
func (r *Room) RunBackup(ctx context.Context, target string, names []string) ([]status.Operation, error) {
	state, t, err := r.target(ctx, target)
	if err != nil {
		return nil, err
	}
	ids, err := volumesNamed(state, names)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		if j := state.Saving(t.Name, id); j != nil {
			again := ""
			if r.keeper.tryNow(j) {
				again = ". That has failed before, and is tried again now"
			}
			return nil, fmt.Errorf("%w: volume %s is being saved at %s already%s\n  see: twinsan op watch %d",
				cluster.ErrExists, state.Volume(id).Name, t.Name, again, j.ID)
		}
	}
	first, err := r.keeper.run(ctx, t.Name, ids, false)
	if err != nil {
		return nil, err
	}
	state = r.cluster.State()
	var out []status.Operation
	for id := first; id < first+uint64(len(ids)); id++ {
		if o := state.Operation(id); o != nil {
			out = append(out, status.OperationOf(state, o))
		}
	}
	return out, nil
}

// Line says how a volume is protected at a target.
type Line struct {
	Volume string
	Target string
	Every  time.Duration // 0: it has no schedule
	Keep   backup.Policy
	Next   time.Time
	Newest time.Time // when the newest backup was taken; zero: there is none
	Sent   uint64    // bytes that the newest one took at the target
	Old    bool      // the newest one is older than it should be
	Job    *Job      // that is under way; nil: none
}

// Job is a backup that is being made, or restored.
type Job struct {
	Operation uint64 // 0: no backup can begin; Trouble says why
	Node      string // that works on it; empty: it waits
	cluster.BackupProgress
	Trouble string    // why the last attempt has failed
	Retry   time.Time // of the next one
}

// SavedVolumes lists all volumes that have a schedule or a backup at a target, from what the cluster has recorded. No
// target is asked.
func (r *Room) SavedVolumes(ctx context.Context) ([]Line, error) {
	state, err := r.cluster.Sync(ctx)
	if err != nil {
		return nil, err
	}
	now := r.now()
	var out []Line
	for _, v := range state.Volumes {
		for _, t := range state.BackupTargets {
			s, last := state.BackupSchedule(t.Name, v.ID), state.SavedVolume(t.Name, v.ID)
			j := state.Saving(t.Name, v.ID)
			if s == nil && last == nil && j == nil {
				continue
			}
			x := Line{Volume: v.Name, Target: t.Name}
			if s != nil {
				x.Every, x.Keep, x.Next = s.Every, policyOf(s.Keep), s.Next(now)
				x.Old = status.BackupIsOld(state, s, v.ID, now)
			}
			if last != nil {
				x.Newest, x.Sent = last.Taken, last.New
			}
			if j != nil {
				x.Job = &Job{Operation: j.ID, BackupProgress: j.BackupProgress, Trouble: j.Trouble, Retry: j.Retry}
				if j.Node != 0 {
					x.Job.Node = state.NodeName(j.Node)
				}
			}
			if r := state.RelationOf(v.ID); j == nil && r != nil && !r.Open() {
				x.Job = &Job{Trouble: "it is a copy of a volume in cluster " + state.OtherCluster(r) +
					", which can save it"}
			} else if j == nil && s != nil && s.Trouble != "" {
				x.Job = &Job{Trouble: s.Trouble}
			}
			out = append(out, x)
		}
	}
	return out, nil
}

// volumesNamed finds volumes by their names or UUIDs, in the order of ids.
func volumesNamed(state *cluster.State, names []string) ([]vol.ID, error) {
	var ids []vol.ID
	for _, name := range names {
		v := state.VolumeNamed(name)
		if v == nil {
			return nil, fmt.Errorf("volume %q: %w", name, cluster.ErrNotFound)
		}
		ids = append(ids, v.ID)
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}
