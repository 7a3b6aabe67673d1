package backups

import (
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/backup"
)

// thin deletes the backups that the schedule of the volume does not keep. If that fails, the next backup deletes them.
func (a *saving) thin(ctx context.Context, r *backup.Repository, made *backup.Backup, others []backup.Backup) {
	// Mostly nothing has expired, and the old list shows that. Its other volumes are left out: they have gone on since.
	own := slices.DeleteFunc(others, func(b backup.Backup) bool { return b.VolumeID != made.VolumeID })
	old, err := a.expired(ctx, append(own, *made), made, nil)
	if old == nil && err == nil {
		return
	}
	// Other backups may have been deleted while this one was made, so the list is read again.
	all, err := r.List(ctx)
	var damaged map[string]bool
	if err == nil {
		damaged, err = r.Damaged(ctx)
	}
	for err == nil {
		if old, err = a.expired(ctx, all, made, damaged); old == nil {
			break
		}
		err = r.Delete(ctx, old.ID)
		all = slices.DeleteFunc(all, func(b backup.Backup) bool { return b.ID == old.ID })
	}
	if err != nil {
		a.log.Warn("old backups stay", "target", a.job.Target, "volume", made.Volume, "err", err)
	}
}

// expired returns a backup that can be deleted, or nil. It asks the quorum each time: a backup takes hours, and
// meanwhile an administrator may have corrected the schedule, or have begun to restore an old backup.
func (a *saving) expired(ctx context.Context, all []backup.Backup, made *backup.Backup, damaged map[string]bool) (
	*backup.Backup, error) {
	state, err := a.cluster.Sync(ctx)
	if err != nil {
		return nil, err
	}
	s := state.BackupSchedule(a.job.Target, a.job.Volume)
	if s == nil {
		return nil, nil
	}
	members := map[string]bool{}
	for _, id := range s.Volumes {
		if v := state.Volume(id); v != nil {
			members[v.UUID.String()] = true
		}
	}
	group := slices.DeleteFunc(slices.Clone(all), func(b backup.Backup) bool { return !members[b.VolumeID] })
	for _, old := range surplus(policyOf(s.Keep), group, made, damaged, a.now()) {
		if state.RestoredWith(a.job.Target, old.ID) == nil {
			return &old, nil
		}
	}
	return nil, nil
}

// surplus returns the backups that a schedule does not keep, after it has made a new one. group has the backups of all
// its volumes.
//
//   - A damaged backup never replaces an undamaged one.
//   - A moment stays for all volumes while one of them keeps it. Else a backup that fails, or one by hand, could leave
//     a database without the log of the same moment.
//   - A volume loses backups only when it has the new moment. So the last one to finish deletes for all.
func surplus(p backup.Policy, group []backup.Backup, made *backup.Backup, damaged map[string]bool,
	now time.Time) []backup.Backup {
	whole := slices.DeleteFunc(slices.Clone(group), func(b backup.Backup) bool { return damaged[b.ID] })
	out := backup.Keep(p, whole, now)
	for _, b := range backup.Keep(p, group, now) {
		if damaged[b.ID] {
			out = append(out, b)
		}
	}
	unwanted := map[string]bool{}
	for _, b := range out {
		unwanted[b.ID] = true
	}
	// The new one looks older if another node's clock was ahead when it took the last one.
	delete(unwanted, made.ID)
	keepers := map[int64][]string{} // the volumes that keep a moment
	finished := map[string]bool{}
	for _, b := range group {
		if at := b.Taken.UnixNano(); !unwanted[b.ID] && !damaged[b.ID] {
			keepers[at] = append(keepers[at], b.VolumeID)
		}
		finished[b.VolumeID] = finished[b.VolumeID] || b.Taken.Equal(made.Taken)
	}
	return slices.DeleteFunc(out, func(b backup.Backup) bool {
		other := func(volume string) bool { return volume != b.VolumeID }
		return !unwanted[b.ID] || !finished[b.VolumeID] || slices.ContainsFunc(keepers[b.Taken.UnixNano()], other)
	})
}
