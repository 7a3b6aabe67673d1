package status

import (
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// A backup that was given up is a problem until the volume is saved, with the reason and what to do.
func TestBackupGivenUp(t *testing.T) {
	now := time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC)
	s := &cluster.State{}
	s.Volumes = []*cluster.Volume{{ID: 1, Name: "vm"}}
	s.BackupTargets = []*cluster.BackupTarget{{Name: "nas"}}
	end := func(as cluster.OperationState, text string) {
		s.Operations = append(s.Operations, &cluster.Operation{ID: uint64(len(s.Operations) + 1),
			Kind: cluster.OperationBackup, State: as, Volume: 1, Target: "nas", Ended: now, Text: text})
	}
	check := func(after time.Duration, cause, remedy string) {
		t.Helper()
		list := backupProblems(s, now.Add(after))
		if cause == "" && len(list) == 0 {
			return
		}
		if len(list) != 1 || list[0].Code != "backup-failed" || !strings.HasSuffix(list[0].Cause, cause) ||
			list[0].Remedy != remedy || cause == "" {
			t.Errorf("after %s: %+v", after, list)
		}
	}
	check(0, "", "")
	end(cluster.OperationFailed, "snapshot vm@x cannot be read\n  save a new one")
	end(cluster.OperationCancelled, "")
	check(time.Hour, ": snapshot vm@x cannot be read", "save a new one")
	check(25*time.Hour, "", "")
	s.BackupSchedules = []*cluster.BackupSchedule{{Target: "nas", Volumes: []vol.ID{1}, Every: 48 * time.Hour, Created: now}}
	check(25*time.Hour, ": snapshot vm@x cannot be read", "save a new one")
	end(cluster.OperationFailed, "no node has it")
	check(time.Hour, ": no node has it", "twinsan backup run vm --target nas")
	end(cluster.OperationDone, "")
	check(time.Hour, "", "")
}

// The space of old backups is not freed. That is a problem with the last reason and the time of the first failure, until
// it is freed again. Other targets, and an earlier one of the same name, have nothing to do with it.
func TestPruneFailure(t *testing.T) {
	now := time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC)
	s := &cluster.State{}
	s.BackupTargets = []*cluster.BackupTarget{{Name: "nas", Created: now}}
	record := func(after time.Duration, target, why string) {
		severity, code, text := PruneEvent(target, why)
		s.Events = append(s.Events, cluster.Event{Time: now.Add(after), Severity: severity, Code: code, Text: text})
	}
	check := func(cause, remedy string) {
		t.Helper()
		list := backupProblems(s, now)
		if cause == "" && len(list) == 0 {
			return
		}
		if len(list) != 1 || list[0].Code != "backup-prune-failed" || list[0].About != "target nas" ||
			!strings.HasSuffix(list[0].Cause, cause) || !strings.Contains(list[0].Remedy, remedy) || cause == "" {
			t.Errorf("%+v, want %q, %q", list, cause, remedy)
		}
	}
	record(-time.Hour, "nas", "before it was added")
	record(time.Hour, "nas2", "no answer")
	check("", "")
	record(2*time.Hour, "nas", "no answer")
	check("since 2026-12-01 10:00:00 UTC: no answer", "every hour")
	record(3*time.Hour, "nas", "a backup is missing\n  delete it")
	record(3*time.Hour, "nas2", "")
	check("since 2026-12-01 10:00:00 UTC: a backup is missing", "delete it")
	record(4*time.Hour, "nas", "")
	check("", "")
}
