package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// database is volumes db and log on a single node.
type database struct {
	*lab
	n    *Node
	spec cluster.SnapshotSpec
}

func newDatabase(t *testing.T) *database {
	l, _, n := solo(t)
	d := &database{l, n, cluster.SnapshotSpec{Name: "monday"}}
	for _, name := range []string{"db", "log"} {
		if _, err := d.n.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: name, Size: 16 << 20}); err != nil {
			t.Fatal(err)
		}
		d.spec.Volumes = append(d.spec.Volumes, d.awaitVolume(d.n, name, status.VolumeOnline, "a").ID)
	}
	return d
}

// write writes a block to one volume after the other.
func (d *database) write() {
	for _, id := range d.spec.Volumes {
		volumeIO(d.t, d.n, id, replication.OpWrite, 0, bytes.Repeat([]byte{1}, 4096))
	}
}

// take asks for the snapshots, always with the same request id.
func (d *database) take(owners stepper) (vol.ID, error) {
	return (&snapshotTaker{d.n.cluster, owners}).take(d.t.Context(), "r", d.spec)
}

// abandon records a group and takes only its first snapshots, like a call whose node then fails.
func (d *database) abandon(taken int) {
	ctx := d.t.Context()
	group, _, err := d.n.cluster.TakeSnapshots(ctx, "r", d.spec)
	if err != nil {
		d.t.Fatal(err)
	}
	for _, s := range d.n.cluster.State().SnapshotGroup(group)[:taken] {
		if _, err := d.n.Snapshots.SnapshotStep(ctx, SnapshotStep{Act: ActTake, Volume: s.Volume, Snapshot: s.ID}); err != nil {
			d.t.Fatal(err)
		}
	}
}

// written says for each snapshot of a group whether it has the block of write.
func (d *database) written(group vol.ID) (has []bool) {
	for _, s := range d.n.cluster.State().SnapshotGroup(group) {
		has = append(has, d.n.store.Snapshot(s.ID).MappedBlocks() > 0)
	}
	return has
}

// A client repeats its request because the node has failed, and hosts have written since. It gets one moment.
func TestGroupOfRepeatedRequest(t *testing.T) {
	t.Parallel()
	for name, taken := range map[string]int{"none": 0, "one": 1, "both": 2} {
		t.Run(name+" taken", func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			d.abandon(taken)
			d.write()
			group, err := d.take(d.n.Snapshots.snapshotOwners)
			if anew := taken < 2; err != nil || !slices.Equal(d.written(group), []bool{anew, anew}) {
				t.Fatalf("the snapshots of db and log have the later write: %v, %v", d.written(group), err)
			}
			if again, err := d.take(d.n.Snapshots.snapshotOwners); again != group || err != nil {
				t.Errorf("one more repetition gets group %d, %v; want %d", again, err, group)
			}
			if err := d.n.cluster.DeleteSnapshots(t.Context(), []vol.ID{group, group + 1}, ""); err != nil {
				t.Fatal(err)
			}
			if _, err := d.take(d.n.Snapshots.snapshotOwners); !errors.Is(err, ErrNotFound) {
				t.Errorf("a repetition after the snapshots were deleted: %v", err)
			}
		})
	}
}

// A reused request id with a different name or source is a new request. A browser sends one from a cached page.
func TestRequestIDUsedAgain(t *testing.T) {
	t.Parallel()
	d, ctx := newDatabase(t), t.Context()
	for i, x := range []Snapshot{{Volume: "db", Name: "monday"}, {Volume: "db", Name: "friday"},
		{Volume: "log", Name: "friday"}} {
		got, err := d.n.Snapshots.CreateSnapshots(ctx, x.Name, []string{x.Volume}, "r")
		if err != nil || got[0].Name != x.Name || got[0].Volume != x.Volume {
			t.Fatalf("snapshot %s@%s: %+v, %v", x.Volume, x.Name, got, err)
		}
		name := fmt.Sprint("clone", i)
		v, err := d.n.Snapshots.CloneSnapshot(ctx, CloneSpec{Volume: "db", Snapshot: "monday", Name: name, RequestID: "r"})
		if err != nil || v.Name != name {
			t.Errorf("%s: %+v, %v", name, v, err)
		}
		name = fmt.Sprint("new", i)
		if v, err = d.n.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 1 << 20, RequestID: "r"}); err != nil ||
			v.Name != name {
			t.Errorf("%s: %+v, %v", name, v, err)
		}
	}
}

// noSteps fails a call that holds or releases writes.
type noSteps struct{ stepper }

func (o noSteps) stepAt(ctx context.Context, state *cluster.State, step SnapshotStep) (bool, error) {
	if step.Act != ActFind {
		return false, errors.New("the second call disturbs the first")
	}
	return o.stepper.stepAt(ctx, state, step)
}

// A form is sent twice. The second call leaves the work to the first.
func TestGroupAskedTwice(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	var second sync.WaitGroup
	var again vol.ID
	var againErr error
	waiting, waits := context.WithCancel(t.Context())
	group, err := d.take(&lateOwners{d.n.Snapshots.snapshotOwners, func() {
		second.Go(func() {
			defer waits()
			taker := &snapshotTaker{awaiting{d.n.cluster, waits}, noSteps{d.n.Snapshots.snapshotOwners}}
			again, againErr = taker.take(t.Context(), "r", d.spec)
		})
		<-waiting.Done()
	}})
	second.Wait()
	if err != nil || againErr != nil || again != group {
		t.Errorf("the first call gets group %d, %v; the second %d, %v", group, err, again, againErr)
	}
}

// awaiting tells the test when the second call begins to wait.
type awaiting struct {
	*cluster.Cluster
	waits func()
}

func (a awaiting) Await(_ context.Context, ok func(*cluster.State) bool) error {
	a.waits()
	return a.Cluster.Await(context.Background(), ok) // however slow the machine is
}
