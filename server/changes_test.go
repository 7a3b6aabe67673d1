package server

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// growing is volume db of 16 MiB on a single node.
type growing struct {
	*lab
	n  *Node
	id vol.ID
}

func newGrowing(t *testing.T) *growing {
	l := newLab(t)
	n, _ := l.first(l.config("a", false))
	if _, err := n.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: "db", Size: 16 << 20}); err != nil {
		t.Fatal(err)
	}
	return &growing{l, n, l.awaitVolume(n, "db", status.VolumeOnline, "a").ID}
}

// grown is what grow writes.
var grown = ChangedRange{Offset: 20 << 20, Length: 8192}

// grow doubles the volume, and writes behind its old end.
func (g *growing) grow() {
	if _, err := g.n.Volumes.ResizeVolume(g.t.Context(), "db", 32<<20); err != nil {
		g.t.Fatal(err)
	}
	g.await("the new size", func() error {
		if g.n.serving.Load().replication.Volume(g.id).SizeBytes() < 32<<20 {
			return ErrNotReady
		}
		return nil
	})
	volumeIO(g.t, g.n, g.id, replication.OpWrite, grown.Offset, bytes.Repeat([]byte{1}, int(grown.Length)))
}

// take takes a snapshot. It calls meanwhile, if there is one, when the snapshot is pending.
func (g *growing) take(name string, meanwhile func()) *cluster.Snapshot {
	g.t.Helper()
	taker := &snapshotTaker{g.n.cluster, &lateOwners{g.n.Snapshots.snapshotOwners, meanwhile}}
	id, err := taker.take(g.t.Context(), name, cluster.SnapshotSpec{Name: name, Volumes: []vol.ID{g.id}})
	if err != nil {
		g.t.Fatal(err)
	}
	return g.n.cluster.State().Snapshot(id)
}

// lateOwners calls meanwhile before the first step.
type lateOwners struct {
	stepper
	meanwhile func()
}

func (o *lateOwners) stepAt(ctx context.Context, state *cluster.State, step SnapshotStep) (bool, error) {
	if f := o.meanwhile; f != nil {
		o.meanwhile = nil
		f()
	}
	return o.stepper.stepAt(ctx, state, step)
}

// A volume grows and is written while its snapshot waits for the owner. A backup of the snapshot has those blocks.
func TestSnapshotOfGrowingVolume(t *testing.T) {
	t.Parallel()
	g := newGrowing(t)
	g.take("monday", g.grow)
	got, size := g.changes(g.n, ChangesSpec{Volume: "db", To: "monday"})
	if want := []ChangedRange{grown}; !slices.Equal(got, want) || size != 32<<20 {
		t.Errorf("the snapshot has %+v in %d bytes, want %+v", got, size, want)
	}
}

// The same, but the node that was asked for the snapshot has failed. The snapshot is given up.
func TestAbandonedSnapshotOfGrowingVolume(t *testing.T) {
	t.Parallel()
	g, ctx := newGrowing(t), t.Context()
	id, _, err := g.n.cluster.TakeSnapshots(ctx, "r", cluster.SnapshotSpec{Name: "monday", Volumes: []vol.ID{g.id}})
	if err != nil {
		t.Fatal(err)
	}
	g.grow()
	if _, err := g.n.Snapshots.SnapshotStep(ctx, SnapshotStep{Act: ActTake, Volume: g.id, Snapshot: id}); err != nil {
		t.Fatal(err)
	}
	ready, err := g.n.Snapshots.taker.findOut(ctx, id, "abandoned")
	if left := g.n.cluster.State().Snapshot(id); ready || err != nil || left != nil {
		t.Errorf("ready %v, %v; recorded: %+v", ready, err, left)
	}
}

// Changes follow the sizes in the records, whatever the length of this node's copies.
func TestChangesByRecordedSize(t *testing.T) {
	t.Parallel()
	g := newGrowing(t)
	small := g.take("small", nil)
	g.grow()
	large, later := g.take("large", nil), g.take("later", nil)
	sized := func(s *cluster.Snapshot, size uint64) *cluster.Snapshot {
		return &cluster.Snapshot{ID: s.ID, SizeBytes: size}
	}
	for _, c := range []struct {
		name     string
		from, to *cluster.Snapshot
		want     []ChangedRange
	}{
		{"since a long copy", sized(large, 16<<20), later, []ChangedRange{grown}},
		{"since a long copy that ends in data", sized(large, 20<<20+4096), later,
			[]ChangedRange{{Offset: 20<<20 + 4096, Length: 4096}}},
		{"all of a long copy", nil, sized(large, 20<<20+4096), []ChangedRange{{Offset: 20 << 20, Length: 4096}}},
		{"since a short copy", sized(small, 32<<20), later, []ChangedRange{grown}},
		{"all of a short copy", nil, sized(small, 32<<20), nil},
		{"back to a short copy", later, sized(small, 32<<20), []ChangedRange{{Offset: 16 << 20, Length: 16 << 20, Hole: true}}},
	} {
		var got []ChangedRange
		var end uint64
		err := g.n.Snapshots.changesHere(t.Context(), c.from, c.to, 0, func(r []ChangedRange, next uint64) error {
			got, end = append(got, r...), next
			return nil
		})
		if err != nil || !slices.Equal(got, c.want) || end != c.to.SizeBytes {
			t.Errorf("%s: %+v up to %d, %v; want %+v", c.name, got, end, err, c.want)
		}
	}
}
