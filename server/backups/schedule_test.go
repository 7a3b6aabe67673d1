package backups

import (
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
)

// same gives no number.
var same = backup.Policy{Hourly: AsBefore, Daily: AsBefore, Weekly: AsBefore, Monthly: AsBefore}

// Another interval leaves alone what a schedule keeps.
func TestKeepStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		set := func(k backup.Policy, want cluster.BackupKeep, names ...string) {
			t.Helper()
			_, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: names, Every: time.Hour, Keep: k})
			if got := a.State().BackupSchedule("nas", a.State().VolumeNamed(names[0]).ID); err != nil || got.Keep != want {
				t.Errorf("%v, %+v, want %+v", err, got, want)
			}
		}
		set(same, firstKeep, "vm1")
		set(backup.Policy{Monthly: 84}, cluster.BackupKeep{Monthly: 84}, "vm1")
		set(same, cluster.BackupKeep{Monthly: 84}, "vm1")
		few := same
		few.Hourly = 3
		set(few, cluster.BackupKeep{Hourly: 3, Monthly: 84}, "vm1")
		set(same, firstKeep, "vm2")
		set(same, cluster.BackupKeep{Hourly: 24, Daily: 14, Weekly: 8, Monthly: 84}, "vm1", "vm2")
	})
}

// Other numbers leave the interval alone, and a schedule says which volumes it takes out of a group.
func TestIntervalStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		vm1, vm2, both := []string{"vm1"}, []string{"vm2"}, []string{"vm1", "vm2"}
		for i, step := range []struct {
			set  Schedule
			want Scheduled
		}{
			{Schedule{Volumes: both, Every: 2 * time.Hour, SameInterval: true}, Scheduled{Every: 2 * time.Hour}},
			{Schedule{Volumes: vm1, Every: 6 * time.Hour, SameInterval: true}, Scheduled{Every: 2 * time.Hour, Parted: vm2}},
			{Schedule{Volumes: vm2, Every: time.Hour}, Scheduled{Every: time.Hour}},
			{Schedule{Volumes: both, Every: 6 * time.Hour, SameInterval: true}, Scheduled{Every: time.Hour}},
		} {
			step.set.Keep, step.want.Keep = same, policyOf(firstKeep)
			got, err := a.room.SetBackupSchedule(t.Context(), step.set)
			recorded := a.State().BackupSchedule("nas", a.State().VolumeNamed(step.set.Volumes[0]).ID)
			if err != nil || !reflect.DeepEqual(got, step.want) || recorded.Every != step.want.Every {
				t.Errorf("step %d: %v, %+v, recorded %+v; want %+v", i, err, got, recorded, step.want)
			}
		}
	})
}

// A schedule that is ended and begun again deletes no backups for want of its old numbers.
func TestNewScheduleSparesBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, folder := pair(t)
		set := func(volume string, every time.Duration, keep backup.Policy) error {
			_, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{volume}, Every: every, Keep: keep})
			return err
		}
		many := same
		many.Hourly = 48
		if err := set("vm1", time.Hour, many); err != nil {
			t.Fatal(err)
		}
		live(t, 30*time.Hour, nil, a, b)
		for _, step := range []struct {
			volume  string
			keep    backup.Policy
			refused bool
		}{
			{"vm1", same, true},
			{"vm1", backup.Policy{Hourly: AsBefore, Daily: AsBefore, Weekly: AsBefore, Monthly: 84}, true},
			{"vm1", many, false},
			{"vm1", backup.Policy{Hourly: 2, Daily: AsBefore, Weekly: AsBefore, Monthly: AsBefore}, false},
			{"vm2", same, false},
		} {
			if err := set(step.volume, 0, same); err != nil {
				t.Fatal(err)
			}
			err := set(step.volume, time.Hour, step.keep)
			if step.refused != (err != nil) ||
				step.refused && !(errors.Is(err, cluster.ErrRefused) && strings.Contains(err.Error(), "would delete")) {
				t.Errorf("%+v: %v", step, err)
			}
		}

		if err := errors.Join(set("vm1", 0, same), os.Rename(folder, folder+".away")); err != nil {
			t.Fatal(err)
		}
		if err := set("vm1", time.Hour, same); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("a new schedule without numbers, at a target that is away: %v", err)
		}
		if err := errors.Join(set("vm1", time.Hour, policyOf(firstKeep)), set("vm2", 2*time.Hour, same)); err != nil {
			t.Errorf("schedules with known numbers, at a target that is away: %v", err)
		}
	})
}

// An operator may not delete backups, and cannot have a schedule do it.
func TestOperatorKeepsBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		many := backup.Policy{Hourly: 48, Daily: 2, Weekly: 2, Monthly: 2}
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: time.Hour,
			Keep: many}); err != nil {
			t.Fatal(err)
		}
		live(t, 30*time.Hour, nil, a, b)
		keep := func(hourly, daily, weekly, monthly int) backup.Policy {
			return backup.Policy{Hourly: hourly, Daily: daily, Weekly: weekly, Monthly: monthly}
		}
		for i, step := range []struct {
			volumes string
			every   time.Duration
			keep    backup.Policy
			refusal string
		}{
			{"vm1", time.Hour, keep(47, 2, 2, 2), "role administrator"},
			{"vm1", time.Hour, keep(48, 1, 2, 2), "role administrator"},
			{"vm1", time.Hour, keep(48, 2, 1, 2), "role administrator"},
			{"vm1", time.Hour, keep(48, 2, 2, 1), "role administrator"},
			{"vm1", 2 * time.Hour, same, ""},
			{"vm1", time.Hour, keep(49, 3, 3, 3), ""},
			{"vm1 vm2", time.Hour, same, "fewer backups of volume vm2"},
			{"vm2", time.Hour, same, ""},
			{"vm1", 0, same, ""},
			{"vm1", time.Hour, keep(1, 0, 0, 0), "role administrator"},
			{"vm1", time.Hour, policyOf(firstKeep), "an administrator can begin it"},
			{"vm1", time.Hour, keep(500, 14, 8, 12), "an administrator can begin it"},
		} {
			_, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: strings.Fields(step.volumes),
				Every: step.every, Keep: step.keep, Operator: true})
			if (err == nil) != (step.refusal == "") || err != nil && !strings.Contains(err.Error(), step.refusal) {
				t.Errorf("step %d: %v, want %q", i, err, step.refusal)
			}
		}
	})
}

// Backups that stay for the sake of another volume are no reason to refuse a new schedule for both.
func TestNewScheduleKnowsItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		for hour := range 30 {
			volumes := []string{"vm1"}
			if hour < 6 {
				volumes = append(volumes, "vm2")
			}
			if _, err := a.room.RunBackup(t.Context(), "nas", volumes); err != nil {
				t.Fatal(err)
			}
			live(t, time.Minute, nil, a, b)
			time.Sleep(59 * time.Minute)
		}
		s := Schedule{Volumes: []string{"vm1"}, Every: time.Hour, Keep: same}
		if _, err := a.room.SetBackupSchedule(t.Context(), s); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("for vm1 alone: %v", err)
		}
		s.Volumes = []string{"vm1", "vm2"}
		if _, err := a.room.SetBackupSchedule(t.Context(), s); err != nil {
			t.Errorf("with vm2, which keeps the six oldest moments: %v", err)
		}
	})
}
