package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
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

// lostAnswers has other nodes do the steps of snapshots, and loses their answers.
type lostAnswers struct{ labPeers }

func (p lostAnswers) SnapshotStep(ctx context.Context, node replication.NodeID, address string,
	step SnapshotStep) (bool, error) {
	_, err := p.labPeers.SnapshotStep(ctx, node, address, step)
	return false, cmp.Or(err, errors.New("connection reset"))
}

// The owner carries out a rollback, and its answer is lost. The error says that this is possible, and the rollback can
// be repeated at once.
func TestUnansweredRollback(t *testing.T) {
	t.Parallel()
	ctx, l := t.Context(), newLab(t)
	owner, asked := l.pair()
	want, got := bytes.Repeat([]byte{7}, 4096), make([]byte, 4096)
	l.fill(owner, asked, want)
	v := owner.cluster.State().VolumeNamed("vm")
	if v.Record.Owner != owner.cluster.Self() {
		owner, asked = asked, owner
	}
	if _, err := owner.Snapshots.CreateSnapshots(ctx, "s", []string{"vm"}, ""); err != nil {
		t.Fatal(err)
	}
	volumeIO(t, owner, v.ID, replication.OpWrite, 0, make([]byte, 4096))
	asked.SetPeers(lostAnswers{labPeers{l}})
	_, _, _, err := asked.Snapshots.RollBackVolume(ctx, refTo("vm", "s"), false, false)
	if err == nil || !strings.Contains(err.Error(), "may have been carried out") {
		t.Errorf("without an answer: %v", err)
	}
	if volumeIO(t, owner, v.ID, replication.OpRead, 0, got); !bytes.Equal(got, want) {
		t.Error("the owner has not rolled back")
	}
	asked.SetPeers(labPeers{l})
	if _, _, _, err := asked.Snapshots.RollBackVolume(ctx, refTo("vm", "s"), false, false); err != nil {
		t.Errorf("repeated: %v", err)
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
