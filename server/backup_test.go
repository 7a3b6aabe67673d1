package server

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/backups"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// A node saves a real volume, then its changes, and restores both; a status without a backup in time says so.
func TestBackup(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 8 << 20, LogicalBlock: 4096, Dedup: true}); err != nil {
		t.Fatal(err)
	}
	id := l.awaitVolume(n, "vm", status.VolumeOnline, "a").ID
	want := bytes.Repeat([]byte("monday"), 1<<19)[:2<<20]
	volumeIO(t, n, id, replication.OpWrite, 4<<20, want)
	if _, _, err := n.Backups.AddBackupTarget(ctx, backups.Target{Name: "nas", Directory: t.TempDir()},
		backups.Secrets{}); err != nil {
		t.Fatal(err)
	}
	done := func(operation uint64) {
		t.Helper()
		l.await("the end of the operation", func() error {
			if o := n.cluster.State().Operation(operation); o.Running() || o.Text != "" {
				return fmt.Errorf("%+v", o)
			}
			return nil
		})
	}
	for _, change := range []string{"", "tuesday"} {
		copy(want[1<<20:], change)
		volumeIO(t, n, id, replication.OpWrite, 5<<20, want[1<<20:1<<20+4096])
		ops, err := n.Backups.RunBackup(ctx, "", []string{"vm"})
		if err != nil {
			t.Fatal(err)
		}
		done(ops[0].ID)
	}
	list, _, err := n.Backups.Backups(ctx, backups.Filter{Volume: "vm"})
	if err != nil || len(list) != 2 || list[0].Changed != 2<<20 || list[1].Changed != 4096 {
		t.Fatalf("%v, %+v", err, list)
	}
	if list, err := n.Snapshots.Snapshots(ctx, "", true); err != nil || len(list) != 1 || !list[0].ForBackup {
		t.Errorf("the base of the next backup: %v, %+v", err, list)
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm", Now: true}); err != nil {
		t.Errorf("the snapshot of a backup keeps its volume: %v", err)
	}
	for i, b := range list {
		name := fmt.Sprintf("vm%d", i)
		_, o, err := n.Backups.RestoreBackup(ctx, backups.Filter{ID: b.ID}, name, false)
		if err != nil {
			t.Fatal(err)
		}
		done(o.ID)
		v := n.cluster.State().VolumeNamed(name)
		got := make([]byte, 2<<20)
		volumeIO(t, n, v.ID, replication.OpRead, 4<<20, got)
		if clear(want[1<<20 : 1<<20+7]); i == 1 {
			copy(want[1<<20:], "tuesday")
		} else {
			copy(want[1<<20:], bytes.Repeat([]byte("monday"), 1<<19)[1<<20:1<<20+7])
		}
		if !bytes.Equal(got, want) || v.BlockBytes != 4096 || v.Filling != "" {
			t.Errorf("backup %d: another content, or another volume: %+v", i, v)
		}
	}

	if _, err := n.Backups.SetBackupSchedule(ctx, backups.Schedule{Volumes: []string{"vm0"}, Every: time.Hour,
		Keep: backup.Policy{Daily: 1}}); err != nil {
		t.Fatal(err)
	}
	state := n.cluster.State()
	s := state.BackupSchedules[0]
	for age, old := range map[time.Duration]bool{119 * time.Minute: false, 121 * time.Minute: true} {
		if status.BackupIsOld(state, s, s.Volumes[0], s.Created.Add(age)) != old {
			t.Errorf("after %s it is old: %v", age, !old)
		}
	}
}

// A target that is gone keeps no snapshots in a pool that is filling up.
func TestBackupsMakeRoom(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	l.awaitVolume(n, "vm", status.VolumeOnline, "a")
	folder := filepath.Join(t.TempDir(), "nas")
	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, _, err := n.Backups.AddBackupTarget(ctx, backups.Target{Name: "nas", Directory: folder},
		backups.Secrets{}); err != nil {
		t.Fatal(err)
	}
	run := func(what string, over func(*cluster.State) bool) {
		t.Helper()
		if _, err := n.Backups.RunBackup(ctx, "", []string{"vm"}); err != nil {
			t.Fatal(err)
		}
		l.await(what, func() error {
			if s := n.cluster.State(); !over(s) {
				return fmt.Errorf("%+v", s.BackupJobs)
			}
			return nil
		})
	}
	run("a backup", func(s *cluster.State) bool { return len(s.BackupJobs) == 0 })
	if err := os.Rename(folder, folder+"-away"); err != nil {
		t.Fatal(err)
	}
	run("a failure", func(s *cluster.State) bool { return len(s.BackupJobs) > 0 && s.BackupJobs[0].Failures > 0 })
	w := &spaceWatch{}
	for want := 2; want >= 0; want-- {
		if got := len(n.cluster.State().Snapshots); got != want {
			t.Errorf("%d snapshots, want %d", got, want)
		}
		n.makeRoom(ctx, w, n.cluster.State(), "the pool is filling up")
		n.makeRoom(ctx, w, n.cluster.State(), "the pool is filling up") // waits for the space
		w.freed = time.Time{}
	}
}
