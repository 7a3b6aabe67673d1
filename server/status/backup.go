package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// BackupAge returns how old the newest backup of a volume is by its schedule. A volume without one counts from the
// beginning of the schedule.
func BackupAge(state *cluster.State, s *cluster.BackupSchedule, volume vol.ID, now time.Time) time.Duration {
	since := s.Created
	if last := state.SavedVolume(s.Target, volume); last != nil {
		since = last.Taken
	}
	return max(now.Sub(since), 0)
}

// BackupIsOld returns whether the newest backup of a volume is older than twice the time between two of them. A copy of
// another cluster's volume is not saved here.
func BackupIsOld(state *cluster.State, s *cluster.BackupSchedule, volume vol.ID, now time.Time) bool {
	if r := state.RelationOf(volume); r != nil && !r.Open() {
		return false
	}
	return BackupAge(state, s, volume, now) > 2*s.Every
}

// Events about the space of old backups at a target. They are recorded when it changes whether that is freed, or why
// not.
const (
	eventPruneFailed = "backup-prune-failed"
	eventPruned      = "backup-pruned"

	pruneFailed = "the space of old backups at %s is not freed: "
	pruned      = "the space of old backups at %s is freed again"
)

// PruneEvent returns the event for an attempt to free the space of old backups; why is empty if it has succeeded.
func PruneEvent(target, why string) (severity cluster.Severity, code, text string) {
	if why == "" {
		return cluster.Info, eventPruned, fmt.Sprintf(pruned, target)
	}
	return cluster.Warning, eventPruneFailed, fmt.Sprintf(pruneFailed, target) + why
}

// PruneFailure returns why the space of old backups at a target is not freed, as the last event says, and since when;
// empty: it is freed.
func PruneFailure(state *cluster.State, t *cluster.BackupTarget) (why string, since time.Time) {
	for i := len(state.Events) - 1; i >= 0; i-- {
		e := &state.Events[i]
		if e.Time.Before(t.Created) { // it may be about an earlier target of this name
			continue
		}
		if e.Code == eventPruned && e.Text == fmt.Sprintf(pruned, t.Name) {
			break
		}
		text, mine := strings.CutPrefix(eventText(e), fmt.Sprintf(pruneFailed, t.Name))
		if mine && e.Code == eventPruneFailed {
			why, since = cmp.Or(why, text), e.Time
		}
	}
	return why, since
}

// backupProblems reports backups that fail, and volumes whose newest backup is too old.
func backupProblems(state *cluster.State, now time.Time) (list []Problem) {
	name := func(id vol.ID) string {
		if v := state.Volume(id); v != nil {
			return v.Name
		}
		return fmt.Sprint(id)
	}
	for _, j := range state.BackupJobs {
		if j.Failures == 0 {
			continue
		}
		about := fmt.Sprintf("volume %s at %s", name(j.Volume), j.Target)
		what, risk := "saved at", "its newest backup grows old"
		if j.Snapshot == 0 {
			what, risk = "restored from", "it stays incomplete"
		}
		list = append(list, Problem{Healthy, "backup-failed", about,
			fmt.Sprintf("volume %s cannot be %s %s since %s: %s", name(j.Volume), what, j.Target,
				cluster.Moment(j.Since), j.Trouble), risk, "twinsan backup target list"})
	}
	for _, t := range state.BackupTargets {
		if t.Trouble != "" {
			list = append(list, Problem{Healthy, "backup-lost", "target " + t.Name,
				fmt.Sprintf("at target %s %s", t.Name, t.Trouble), "they cannot be restored, and others may be damaged",
				"look at the target's disks and at who has access; then: twinsan backup verify VOLUME"})
		}
	}
	for _, t := range state.BackupTargets {
		why, since := PruneFailure(state, t)
		if why == "" {
			continue
		}
		why, do, _ := strings.Cut(why, "\n  ")
		list = append(list, Problem{Healthy, "backup-prune-failed", "target " + t.Name,
			fmt.Sprintf("the space of old backups at %s is not freed since %s: %s", t.Name, cluster.Moment(since),
				why), "the target fills up, and then no volume is saved there",
			cmp.Or(do, "remove the reason; it is tried again every hour")})
	}
	for _, s := range state.BackupSchedules {
		if s.Trouble != "" {
			about := fmt.Sprintf("volume %s at %s", name(s.Volumes[0]), s.Target)
			list = append(list, Problem{Healthy, "backup-failed", about,
				fmt.Sprintf("not all volumes of a schedule at %s are saved since %s: %s", s.Target,
					cluster.Moment(s.Since), s.Trouble), "their newest backups grow old", "twinsan backup list"})
		}
		for _, id := range s.Volumes {
			if BackupIsOld(state, s, id, now) {
				list = append(list, Problem{Healthy, "backup-old", fmt.Sprintf("volume %s at %s", name(id), s.Target),
					fmt.Sprintf("the newest backup of volume %s at %s is %s old, and one is due every %s", name(id),
						s.Target, BackupAge(state, s, id, now).Round(time.Minute), s.Every),
					"later writes are lost with the cluster", "twinsan backup list " + name(id)})
			}
		}
	}
	for _, o := range givenUp(state, now) {
		p := Problem{Healthy, "backup-failed", fmt.Sprintf("volume %s at %s", name(o.Volume), o.Target), "",
			"its newest backup grows old", fmt.Sprintf("twinsan backup run %s --target %s", name(o.Volume), o.Target)}
		why, do, advised := strings.Cut(o.Text, "\n  ")
		if advised {
			p.Remedy = do
		}
		p.Cause = fmt.Sprintf("volume %s was not saved at %s at %s: %s", name(o.Volume), o.Target,
			cluster.Moment(o.Ended), why)
		if !slices.ContainsFunc(list, func(x Problem) bool { return x.Code == p.Code && x.About == p.About }) {
			list = append(list, p)
		}
	}
	return list
}

// givenUpFor is how long a failed backup is reported, for a volume without a schedule.
const givenUpFor = 24 * time.Hour

// givenUp returns the backups that were given up, of volumes that have not been saved at the same target since.
func givenUp(state *cluster.State, now time.Time) (list []*cluster.Operation) {
	type place struct {
		target string
		volume vol.ID
	}
	seen := map[place]bool{}
	for _, o := range slices.Backward(state.Operations) {
		at := place{o.Target, o.Volume}
		if o.Kind != cluster.OperationBackup || seen[at] ||
			o.State != cluster.OperationDone && o.State != cluster.OperationFailed {
			continue
		}
		seen[at] = true
		v := state.Volume(o.Volume)
		if o.State == cluster.OperationFailed && v != nil && !v.Record.Deleted && state.BackupTarget(o.Target) != nil &&
			(state.BackupSchedule(o.Target, o.Volume) != nil || now.Sub(o.Ended) < givenUpFor) {
			list = append(list, o)
		}
	}
	slices.Reverse(list)
	return list
}
