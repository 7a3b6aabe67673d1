package backups

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// AsBefore in a Schedule stands for the number that the volumes have already, and at first for that of firstKeep.
const AsBefore = -1

var (
	firstKeep = cluster.BackupKeep{Hourly: 24, Daily: 14, Weekly: 8, Monthly: 12}
	keepAll   = cluster.BackupKeep{Hourly: math.MaxInt32, Daily: math.MaxInt32, Weekly: math.MaxInt32,
		Monthly: math.MaxInt32}
)

// keepOf returns how many backups volumes keep at a target. Where the volumes differ it takes the highest number, so
// that no volume loses a backup.
func keepOf(state *cluster.State, target string, ids []vol.ID) (k cluster.BackupKeep) {
	for _, id := range ids {
		if s := state.BackupSchedule(target, id); s != nil {
			k.Hourly, k.Daily = max(k.Hourly, s.Keep.Hourly), max(k.Daily, s.Keep.Daily)
			k.Weekly, k.Monthly = max(k.Weekly, s.Keep.Weekly), max(k.Monthly, s.Keep.Monthly)
		}
	}
	if k == (cluster.BackupKeep{}) {
		return firstKeep
	}
	return k
}

// completed returns the given numbers, with those of k in the place of AsBefore.
func completed(given backup.Policy, k cluster.BackupKeep) cluster.BackupKeep {
	or := func(given int, before uint32) uint32 {
		if given == AsBefore {
			return before
		}
		return uint32(given)
	}
	return cluster.BackupKeep{Hourly: or(given.Hourly, k.Hourly), Daily: or(given.Daily, k.Daily),
		Weekly: or(given.Weekly, k.Weekly), Monthly: or(given.Monthly, k.Monthly)}
}

// spareBackups refuses a schedule that would delete backups, unless an administrator has asked for that. The cluster
// forgets the numbers of a schedule that ends, but its backups stay, and the numbers of a new one may be far lower.
func (r *Room) spareBackups(ctx context.Context, state *cluster.State, t *cluster.BackupTarget, ids []vol.ID,
	s *Schedule, keep cluster.BackupKeep) error {
	asked := completed(s.Keep, keepAll)
	advice := fmt.Sprintf("give twinsan backup schedule all numbers; larger ones keep more: --keep-hourly %d "+
		"--keep-daily %d --keep-weekly %d --keep-monthly %d", keep.Hourly, keep.Daily, keep.Weekly, keep.Monthly)
	if s.Operator {
		if err := refuseLower(state, t.Name, ids, keep); err != nil {
			return err
		}
		// Larger numbers do not count: 500 hourly backups would keep those of years for three weeks only.
		keep, asked, advice = firstKeep, keepAll, "an administrator can begin it, with numbers that keep them"
	}
	isNew := func(id vol.ID) bool { return state.BackupSchedule(t.Name, id) == nil }
	if asked == keep || !slices.ContainsFunc(ids, isNew) {
		return nil
	}
	all, silent, err := r.Backups(ctx, Filter{Target: t.Name})
	if err != nil {
		return err
	}
	if len(silent) > 0 {
		return fmt.Errorf("%w: target %s does not answer, and may have backups that a new schedule would delete: %s\n"+
			"  repeat when it answers, or %s", cluster.ErrRefused, t.Name, silent[0].Error, advice)
	}
	listed := make([]backup.Backup, len(all))
	for i := range all {
		listed[i] = all[i].Backup
	}
	g := groupOf(state, &cluster.BackupSchedule{Target: t.Name, Volumes: ids}, listed)
	deleted, meant := g.unkept(policyOf(keep), r.now()), g.unkept(policyOf(asked), r.now())
	for _, id := range ids {
		v := state.Volume(id)
		if n := countOf(deleted, v); isNew(id) && n > countOf(meant, v) {
			return fmt.Errorf("%w: the new schedule would delete %d of the %d backups of volume %s at %s\n  %s",
				cluster.ErrRefused, n, countOf(g.listed, v), v.Name, t.Name, advice)
		}
	}
	return nil
}

// countOf returns how many of the backups are of a volume.
func countOf(list []backup.Backup, v *cluster.Volume) (n int) {
	volume := v.UUID.String()
	for i := range list {
		if list[i].VolumeID == volume {
			n++
		}
	}
	return n
}

// refuseLower returns an error if a number is below that of a volume's schedule or, without one, of firstKeep.
func refuseLower(state *cluster.State, target string, ids []vol.ID, k cluster.BackupKeep) error {
	for _, id := range ids {
		least := keepOf(state, target, []vol.ID{id})
		if k.Hourly < least.Hourly || k.Daily < least.Daily || k.Weekly < least.Weekly || k.Monthly < least.Monthly {
			return fmt.Errorf("%w: it takes the role administrator to keep fewer backups of volume %s than %d hourly, "+
				"%d daily, %d weekly and %d monthly", cluster.ErrRefused, state.VolumeName(id), least.Hourly,
				least.Daily, least.Weekly, least.Monthly)
		}
	}
	return nil
}

func policyOf(k cluster.BackupKeep) backup.Policy {
	return backup.Policy{Hourly: int(k.Hourly), Daily: int(k.Daily), Weekly: int(k.Weekly), Monthly: int(k.Monthly)}
}
