package backups

import (
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
)

// thin deletes the backups that the schedule of the volume does not keep. If that fails, the next backup deletes them.
func (a *saving) thin(ctx context.Context, r *backup.Repository, made *backup.Backup, others []backup.Backup) {
	if err := a.deleteSurplus(ctx, r, made, others); err != nil {
		a.log.Warn("old backups stay", "target", a.job.Target, "volume", made.Volume, "err", err)
	}
}

func (a *saving) deleteSurplus(ctx context.Context, r *backup.Repository, made *backup.Backup,
	others []backup.Backup) error {
	state, err := a.cluster.Sync(ctx)
	if err != nil {
		return err
	}
	s := state.BackupSchedule(a.job.Target, a.job.Volume)
	own := slices.DeleteFunc(others, func(b backup.Backup) bool { return b.VolumeID != made.VolumeID })
	if s == nil || len(backup.Keep(policyOf(s.Keep), append(own, *made), a.now())) == 0 {
		return nil
	}
	// Other backups may have come and gone while this one was made, so the list is read again.
	all, err := r.List(ctx)
	if err != nil {
		return err
	}
	damaged, err := r.Damaged(ctx)
	for err == nil {
		var old *backup.Backup
		if old, err = a.expired(ctx, all, made, damaged); old == nil {
			break
		}
		err = r.Delete(ctx, old.ID)
		all = slices.DeleteFunc(all, func(b backup.Backup) bool { return b.ID == old.ID })
	}
	return err
}

// expired returns a backup that can be deleted, or nil. It asks the quorum each time: meanwhile an administrator may
// have corrected the schedule, or have begun to restore an old backup.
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
	g := groupOf(state, s, all)
	g.damaged = damaged
	for _, old := range g.surplus(policyOf(s.Keep), made, a.now()) {
		if state.RestoredWith(a.job.Target, old.ID) == nil {
			return &old, nil
		}
	}
	return nil, nil
}

// group has the backups of all volumes of one schedule.
type group struct {
	listed  []backup.Backup
	coming  []backup.Head   // are being made, or were completed after the list was read
	damaged map[string]bool // by ID
}

func groupOf(state *cluster.State, s *cluster.BackupSchedule, all []backup.Backup) (g group) {
	members := map[string]bool{}
	for _, id := range s.Volumes {
		v := state.Volume(id)
		if v == nil {
			continue
		}
		volume := v.UUID.String()
		members[volume] = true
		if j := state.Saving(s.Target, id); j != nil && state.Snapshot(j.Snapshot) != nil {
			g.coming = append(g.coming, backup.Head{VolumeID: volume, Taken: state.Snapshot(j.Snapshot).Created})
		}
		last := state.SavedVolume(s.Target, id)
		known := func(b backup.Backup) bool { return b.VolumeID == volume && !b.Taken.Before(last.Taken) }
		if last != nil && !slices.ContainsFunc(all, known) {
			g.coming = append(g.coming, backup.Head{VolumeID: volume, Taken: last.Taken})
		}
	}
	for i := range all { // a target may have tens of thousands, so they are not copied first
		if members[all[i].VolumeID] {
			g.listed = append(g.listed, all[i])
		}
	}
	return g
}

// surplus returns the backups to delete after a schedule has made a new one. A volume loses backups only when it has
// the new moment, so the last one to finish deletes for all.
func (g *group) surplus(p backup.Policy, made *backup.Backup, now time.Time) []backup.Backup {
	finished := map[string]bool{}
	for _, b := range g.listed {
		if b.Taken.Equal(made.Taken) && !g.damaged[b.ID] {
			finished[b.VolumeID] = true
		}
	}
	// The new moment looks older if another node's clock was ahead when it took the last one.
	return slices.DeleteFunc(g.unkept(p, now), func(b backup.Backup) bool {
		return !finished[b.VolumeID] || b.Taken.Equal(made.Taken)
	})
}

// unkept returns the backups that a policy does not keep. A damaged backup never replaces an undamaged one. A moment
// stays for all volumes while one of them keeps it: a large database may miss runs in which its log is saved, and is of
// no use without the log of the same moment.
func (g *group) unkept(p backup.Policy, now time.Time) []backup.Backup {
	whole := slices.DeleteFunc(slices.Clone(g.listed), func(b backup.Backup) bool { return g.damaged[b.ID] })
	rest := slices.DeleteFunc(backup.Keep(p, g.listed, now), func(b backup.Backup) bool { return !g.damaged[b.ID] })
	out := append(backup.Keep(p, whole, now), rest...)
	unwanted := map[string]bool{}
	for _, b := range out {
		unwanted[b.ID] = true
	}
	kept := slices.Clone(g.coming)
	for _, b := range whole {
		if !unwanted[b.ID] {
			kept = append(kept, b.Head)
		}
	}
	keepers := map[int64][]string{} // the volumes that keep a moment
	for _, h := range kept {
		keepers[h.Taken.UnixNano()] = append(keepers[h.Taken.UnixNano()], h.VolumeID)
	}
	return slices.DeleteFunc(out, func(b backup.Backup) bool {
		other := func(volume string) bool { return volume != b.VolumeID }
		return slices.ContainsFunc(keepers[b.Taken.UnixNano()], other)
	})
}
