package backups

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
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
		g := group{damaged: map[string]bool{}}
		for word := range strings.FieldsSeq(test.backups) {
			id, bad := strings.CutSuffix(word, "!")
			volume, hour, _ := strings.Cut(id, "@")
			after, err := time.ParseDuration(hour + "h")
			if err != nil {
				t.Fatal(err)
			}
			g.listed = append(g.listed, backup.Backup{ID: id, Head: backup.Head{VolumeID: volume, Taken: day.Add(after)}})
			g.damaged[id] = bad
		}
		var got []string
		for _, b := range g.surplus(backup.Policy{Hourly: 2}, &g.listed[len(g.listed)-1], day.AddDate(0, 0, 1)) {
			got = append(got, b.ID)
		}
		if slices.Sort(got); strings.Join(got, " ") != test.want {
			t.Errorf("%s: deletes %v, want %s", test.name, got, test.want)
		}
	}
}

// hours lists all backups as VOLUME@HOUR, counted from a time.
func (s *seat) hours(t *testing.T, began time.Time) (out []string) {
	list, _, err := s.room.Backups(t.Context(), Filter{})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range list {
		out = append(out, fmt.Sprint(b.Volume, "@", int(b.Taken.Sub(began).Round(time.Hour).Hours())))
	}
	return slices.Sorted(slices.Values(out))
}

// A small volume keeps the moment that a large one of its schedule is still being saved at.
func TestSlowBackupFindsItsPartner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		if _, err := a.CreateVolume(t.Context(), cluster.VolumeSpec{Name: "log", SizeBytes: 1 << 20, BlockBytes: 512,
			PhysicalBytes: 4096}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		a.gate = func(offset uint64) error {
			if offset >= 1<<20 && time.Since(began) < 150*time.Minute {
				return errors.New("the line is slow")
			}
			return nil
		}
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1", "log"}, Every: time.Hour,
			Keep: backup.Policy{Hourly: 1}}); err != nil {
			t.Fatal(err)
		}
		live(t, 140*time.Minute, nil, a)
		if got, want := a.hours(t, began), []string{"log@0", "log@2"}; !slices.Equal(got, want) {
			t.Errorf("while vm1 is being saved: %v, want %v", got, want)
		}
		before := a.State()
		live(t, 2*time.Hour, func() bool { return a.State().SavedVolume("nas", before.VolumeNamed("vm1").ID) != nil }, a)
		// Another node has read the list before that backup was complete, and asks the quorum now.
		g := groupOf(a.State(), a.State().BackupSchedules[0], nil)
		if !slices.ContainsFunc(g.coming, func(h backup.Head) bool { return h.Taken.Sub(began) < time.Minute }) {
			t.Errorf("the moment of vm1 is neither listed nor coming: %+v", g)
		}
	})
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
		for range 2 {
			live(t, time.Hour, nil, a, b)
			if _, err := a.room.RunBackup(t.Context(), "nas", []string{"vm1"}); err != nil {
				t.Fatal(err)
			}
		}
		live(t, time.Hour, nil, a, b)
		if got, want := a.hours(t, began), []string{"vm1@0", "vm1@2", "vm2@0"}; !slices.Equal(got, want) {
			t.Errorf("after backups by hand: %v, want %v", got, want)
		}
		live(t, 22*time.Hour, nil, a, b)
		if got, want := a.hours(t, began), []string{"vm1@24", "vm2@24"}; !slices.Equal(got, want) {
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
