package backups

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/backup"
)

func TestSurplus(t *testing.T) {
	day := time.Date(2027, 1, 4, 0, 0, 0, 0, time.UTC)
	// A backup is written VOLUME@HOUR, with ! if it is damaged. The last one is the new one.
	for _, test := range []struct{ name, backups, want string }{
		{"both are saved", "db@1 log@1 db@2 log@2 db@3 log@3", "db@1 log@1"},
		{"the log is not saved yet", "db@1 log@1 db@2 log@2 db@3", ""},
		{"the log fails for long", "db@1 log@1 db@2 db@3 db@4", "db@2"},
		{"the log has not begun with the new numbers", "log@1 log@2 log@3 db@4", ""},
		{"a backup by hand", "db@1 log@1 db@2 log@2 db@2.5", ""},
		{"the log was saved by hand", "db@1 log@1 db@2 log@2 log@2.5 log@3 db@3", "db@1 log@1"},
		{"a damaged backup keeps no moment", "db@1 log@1! db@2 db@3", "db@1"},
		{"a damaged backup replaces no other", "db@1 db@2! db@3", ""},
		{"a clock was ahead", "db@2 log@2 db@3 log@3 log@1 db@1", ""},
		{"one moment was saved twice", "db@2 db@2.0 db@3", "db@2.0"},
	} {
		var group []backup.Backup
		damaged := map[string]bool{}
		for word := range strings.FieldsSeq(test.backups) {
			id, bad := strings.CutSuffix(word, "!")
			volume, hour, _ := strings.Cut(id, "@")
			after, err := time.ParseDuration(hour + "h")
			if err != nil {
				t.Fatal(err)
			}
			group = append(group, backup.Backup{ID: id, Head: backup.Head{VolumeID: volume, Taken: day.Add(after)}})
			damaged[id] = bad
		}
		var got []string
		for _, b := range surplus(backup.Policy{Hourly: 2}, group, &group[len(group)-1], damaged, day.AddDate(0, 0, 1)) {
			got = append(got, b.ID)
		}
		if slices.Sort(got); strings.Join(got, " ") != test.want {
			t.Errorf("%s: deletes %v, want %s", test.name, got, test.want)
		}
	}
}

// Volumes of one schedule keep a common moment while only one of them is saved.
func TestGroupKeepsItsMoment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1", "vm2"}, Every: 24 * time.Hour,
			Keep: backup.Policy{Daily: 1}}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		listed := func() (out []string) {
			list, _, err := a.room.Backups(t.Context(), Filter{})
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range list {
				out = append(out, fmt.Sprint(b.Volume, "@", int(b.Taken.Sub(began).Round(time.Hour).Hours())))
			}
			return slices.Sorted(slices.Values(out))
		}
		for range 2 {
			live(t, time.Hour, nil, a, b)
			if _, err := a.room.RunBackup(t.Context(), "nas", []string{"vm1"}); err != nil {
				t.Fatal(err)
			}
		}
		live(t, time.Hour, nil, a, b)
		if got, want := listed(), []string{"vm1@0", "vm1@2", "vm2@0"}; !slices.Equal(got, want) {
			t.Errorf("after backups by hand: %v, want %v", got, want)
		}
		live(t, 22*time.Hour, nil, a, b)
		if got, want := listed(), []string{"vm1@24", "vm2@24"}; !slices.Equal(got, want) {
			t.Errorf("after the next run: %v, want %v", got, want)
		}
	})
}

// A schedule deletes no backup of another volume, even if both were saved at one moment by hand.
func TestOtherVolumesKeepTheirBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: 24 * time.Hour,
			Keep: backup.Policy{Daily: 1}}); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			live(t, time.Minute, nil, a, b)
			if _, err := a.room.RunBackup(t.Context(), "nas", []string{"vm1", "vm2"}); err != nil {
				t.Fatal(err)
			}
		}
		live(t, time.Minute, nil, a, b)
		for volume, want := range map[string]int{"vm1": 1, "vm2": 3} {
			if list, _, err := a.room.Backups(t.Context(), Filter{Volume: volume}); err != nil || len(list) != want {
				t.Errorf("%s has %d backups, want %d: %v", volume, len(list), want, err)
			}
		}
	})
}
