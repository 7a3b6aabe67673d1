package server

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// While a node drops snapshots, which takes a commit for each, it carries out changes of the cluster's state: hosts may
// wait for another owner.
func TestChangesWhileSnapshotsAreDropped(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	id := l.awaitVolume(n, "vm", status.VolumeOnline, "a").ID
	take := func(name string) {
		if _, err := n.Snapshots.CreateSnapshots(ctx, name, []string{"vm"}, ""); err != nil {
			t.Fatal(err)
		}
	}
	take("s1")
	begun, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	go n.serving.Load().replication.ReconcileSnapshots(replication.KnownSnapshots{Next: 1 << 40,
		Of: func(vol.ID) vol.ID {
			begun <- struct{}{}
			<-release
			return id
		}})
	<-begun
	take("s2")
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "next", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	l.awaitVolume(n, "next", status.VolumeOnline, "a")
}

// The step of a rollback may reach the owner after its caller has given up. It must not undo what hosts have written
// since.
func TestLateRollback(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	id := l.awaitVolume(n, "vm", status.VolumeOnline, "a").ID
	taken, err := n.Snapshots.CreateSnapshots(ctx, "empty", []string{"vm"}, "")
	if err != nil {
		t.Fatal(err)
	}
	step := SnapshotStep{Act: ActRollBack, Volume: id, Snapshot: taken[0].ID}
	if err := errors.Join(n.cluster.BeginRollback(ctx, id, step.Snapshot),
		n.cluster.EndRollback(ctx, id, step.Snapshot, "no answer")); err != nil {
		t.Fatal(err)
	}
	want, got := bytes.Repeat([]byte{7}, 4096), make([]byte, 4096)
	volumeIO(t, n, id, replication.OpWrite, 0, want)
	if _, err := n.Snapshots.SnapshotStep(ctx, step); !errors.Is(err, ErrRefused) {
		t.Errorf("the late step: %v", err)
	}
	if volumeIO(t, n, id, replication.OpRead, 0, got); !bytes.Equal(got, want) {
		t.Error("the write is undone")
	}
}

// Owners that do not answer take the keeper the time of one, however many they are.
func TestFinishLeftOvers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		begun := time.Now()
		failed := finish(t.Context(), map[vol.ID]func(context.Context) error{1: silent, 2: silent, 3: silent,
			4: func(context.Context) error { return nil }})
		slices.Sort(failed)
		if took := time.Since(begun); took != keeperMax || !slices.Equal(failed, []vol.ID{1, 2, 3}) {
			t.Errorf("%v have failed after %s", failed, took)
		}
	})
}
