package server

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

func refTo(volume, name string) SnapshotRef { return SnapshotRef{Volume: volume, Name: name} }

// volumeIO does one request on a volume through a node.
func volumeIO(t *testing.T, n *Node, id vol.ID, op replication.RequestOp, off uint64, data []byte) {
	t.Helper()
	submit(t, n, id, replication.Request{Op: op, Off: off, Len: uint64(len(data)), Data: data})
}

func submit(t *testing.T, n *Node, id vol.ID, request replication.Request) {
	t.Helper()
	if err := repeated(n, id, request); err != nil {
		t.Fatalf("request %d of volume %d at %d: %v", request.Op, id, request.Off, err)
	}
}

// repeated does a request as often as it takes.
func repeated(n *Node, id vol.ID, request replication.Request) error {
	node := n.serving.Load().replication
	for end := time.Now().Add(4 * time.Minute); ; {
		done, r := make(chan struct{}), request
		r.Done = func(*replication.Request) { close(done) }
		node.Volume(id).Submit(&r)
		node.Kick()
		<-done
		// Where processes wait for a processor, a node may be alone for a moment: initiators repeat.
		if !errors.Is(r.Err, replication.ErrUnavailable) && !errors.Is(r.Err, replication.ErrBusy) ||
			time.Now().After(end) {
			return r.Err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (l *lab) changes(n *Node, spec ChangesSpec) (all []ChangedRange, size uint64) {
	l.t.Helper()
	all, err := l.follow(n, func(n *Node, here bool) (all []ChangedRange, err error) {
		spec.OwnerOnly = here
		err = n.Snapshots.Changes(l.t.Context(), spec, func(r []ChangedRange, next uint64) error {
			all, size = append(all, r...), next
			return nil
		})
		return all, err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	return all, size
}

// Snapshots from end to end on two data nodes and a witness.
func TestSnapshots(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	file := map[string]*config.Config{"a": l.config("a", false), "b": l.config("b", false), "w": l.config("w", true)}
	tokens, err := setup.Init(ctx, file["a"], setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	a := l.open(file["a"])
	if err := setup.Join(ctx, file["b"], setup.JoinOptions{Address: file["a"].Sync.Address,
		Token: tokens.Data}); err != nil {
		t.Fatal(err)
	}
	b := l.open(file["b"])
	if err := setup.Join(ctx, file["w"], setup.JoinOptions{Address: file["a"].Sync.Address, Token: tokens.Witness,
		Witness: true}); err != nil {
		t.Fatal(err)
	}
	w := l.open(file["w"])
	volumes := map[string]*status.Volume{}
	for _, name := range []string{"db", "log"} { // owned by a and by b
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 16 << 20, Dedup: true,
			Compress: true}); err != nil {
			t.Fatal(err)
		}
		volumes[name] = l.awaitVolume(a, name, status.VolumeOnline, "a", "b")
	}
	if volumes["db"].Owner == volumes["log"].Owner {
		t.Errorf("both owned by %s", volumes["db"].Owner)
	}
	db := volumes["db"].ID
	block := func(x byte) []byte { return bytes.Repeat([]byte{x}, 8192) }
	volumeIO(t, a, db, replication.OpWrite, 4096, block(1))
	if s, err := b.Snapshots.CreateSnapshots(ctx, "s1", []string{"db"}, "r1"); err != nil || len(s) != 1 ||
		s[0].State != SnapshotReady || s[0].Volume != "db" {
		t.Fatalf("create: %+v, %v", s, err)
	}
	if s, err := b.Snapshots.CreateSnapshots(ctx, "s1", []string{"db"}, "r1"); err != nil || len(s) != 1 {
		t.Errorf("the same request again: %+v, %v", s, err)
	}
	if _, err := a.Snapshots.CreateSnapshots(ctx, "s1", []string{"db"}, ""); !errors.Is(err, ErrExists) {
		t.Errorf("the same name again: %v", err)
	}
	volumeIO(t, a, db, replication.OpWrite, 8192, block(2))
	group, err := b.Snapshots.CreateSnapshots(ctx, "s2", []string{"db", volumes["log"].UUID}, "")
	if err != nil || len(group) != 2 || !slices.Equal(group[0].Group, []string{"db", "log"}) {
		t.Fatalf("a group: %+v, %v", group, err)
	}
	for _, n := range []*Node{b, w} { // the witness has no copy and asks the owner
		list, err := n.Snapshots.Snapshots(ctx, "db", false)
		if err != nil || len(list) != 2 || list[0].Name != "s1" || list[0].Mapped != 8192 || list[1].Mapped != 12288 {
			t.Errorf("node %s: list %+v, %v", n.id.Name, list, err)
		}
	}
	for _, n := range []*Node{a, b, w} { // the witness asks the owner
		got, size := l.changes(n, ChangesSpec{Volume: "db", From: "s1", To: "s2"})
		if want := []ChangedRange{{Offset: 8192, Length: 8192}}; !slices.Equal(got, want) || size != 16<<20 {
			t.Errorf("node %s: changes %+v up to %d, want %+v", n.id.Name, got, size, want)
		}
		got, _ = l.changes(n, ChangesSpec{Volume: "db", To: "s1", Offset: 8192})
		if want := []ChangedRange{{Offset: 8192, Length: 4096}}; !slices.Equal(got, want) {
			t.Errorf("node %s: all of s1 from 8192 on: %+v, want %+v", n.id.Name, got, want)
		}
		got, _ = l.changes(n, ChangesSpec{Volume: "db", From: "s2", To: "s1"})
		if want := []ChangedRange{{Offset: 8192, Length: 4096}, {Offset: 12288, Length: 4096, Hole: true}}; !slices.Equal(got, want) {
			t.Errorf("node %s: back: %+v, want %+v", n.id.Name, got, want)
		}
	}
	if err := a.Snapshots.Changes(ctx, ChangesSpec{Volume: "db", To: "none"}, nil); !errors.Is(err, ErrNotFound) {
		t.Errorf("changes of nothing: %v", err)
	}
	if v := l.awaitVolume(a, "db", status.VolumeOnline, "a", "b"); v.Snapshots != 2 {
		t.Errorf("%d snapshots of db", v.Snapshots)
	}

	clone, err := b.Snapshots.CloneSnapshot(ctx, CloneSpec{Volume: "db", Snapshot: "s1", Name: "db-test", Size: 32 << 20,
		RequestID: "c1"})
	if err != nil {
		t.Fatal(err)
	}
	if clone.Origin != "db@s1" || clone.Size != 32<<20 {
		t.Errorf("clone %+v", clone)
	}
	l.awaitVolume(a, "db-test", status.VolumeOnline, "a", "b")
	for _, n := range []*Node{a, b} {
		got := make([]byte, 16384)
		volumeIO(t, n, clone.ID, replication.OpRead, 0, got)
		if want := slices.Concat(make([]byte, 4096), block(1), make([]byte, 4096)); !bytes.Equal(got, want) {
			t.Errorf("the clone read through %s differs", n.id.Name)
		}
	}

	lost, _, err := a.cluster.TakeSnapshots(ctx, "lost", cluster.SnapshotSpec{Name: "lost", Volumes: []vol.ID{db}})
	if err != nil {
		t.Fatal(err)
	}
	if err := a.cluster.SnapshotsTaken(ctx, lost); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Snapshots.CloneSnapshot(ctx, CloneSpec{Volume: "db", Snapshot: "lost", Name: "db-lost"}); !errors.Is(err,
		ErrRefused) {
		t.Errorf("a clone of a snapshot that the owner lacks: %v", err)
	}
	_, _, _, err = b.Snapshots.RollBackVolume(ctx, refTo("db", "lost"), false, false)
	if !errors.Is(err, ErrNotFound) || strings.Contains(err.Error(), "may have been carried out") {
		t.Errorf("rolled back to a snapshot that the owner lacks: %v", err)
	}
	if _, err := b.Snapshots.DeleteSnapshot(ctx, refTo("db", "lost"), false); err != nil {
		t.Error(err)
	}

	replaced := SnapshotRef{"db", "s1", lost} // as if s1 had been the name of the deleted snapshot
	if _, err := b.Snapshots.DeleteSnapshot(ctx, replaced, false); !errors.Is(err, ErrRefused) {
		t.Errorf("deleted another snapshot than the one that was meant: %v", err)
	}
	if _, _, _, err := b.Snapshots.RollBackVolume(ctx, replaced, false, false); !errors.Is(err, ErrRefused) {
		t.Errorf("rolled back to another snapshot than the one that was meant: %v", err)
	}
	_, shown, _, err := a.Snapshots.RollBackVolume(ctx, refTo("db", "s1"), true, false)
	if err != nil {
		t.Fatalf("dry run: %v", err)
	}
	if _, _, _, err := b.Snapshots.RollBackVolume(ctx, SnapshotRef{"db", "s1", shown.ID}, false, false); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 16384)
	volumeIO(t, b, db, replication.OpRead, 0, got)
	if want := slices.Concat(make([]byte, 4096), block(1), make([]byte, 4096)); !bytes.Equal(got, want) {
		t.Error("rolled back, db is not s1")
	}
	if digests, equal, err := l.check(a, "db"); err != nil || !equal {
		t.Errorf("check %+v, %v", digests, err)
	}

	// Abandoned snapshots are cleaned up: a snapshot that was not taken goes, with its half.
	left, _, err := a.cluster.TakeSnapshots(ctx, "left", cluster.SnapshotSpec{Name: "left", Volumes: []vol.ID{db, volumes["log"].ID}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Snapshots.stepAt(ctx, a.cluster.State(), SnapshotStep{Act: ActTake, Volume: db, Snapshot: left}); err != nil {
		t.Fatal(err)
	}
	taken, _, err := a.cluster.TakeSnapshots(ctx, "taken", cluster.SnapshotSpec{Name: "taken", Volumes: []vol.ID{db}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Snapshots.stepAt(ctx, a.cluster.State(), SnapshotStep{Act: ActTake, Volume: db, Snapshot: taken}); err != nil {
		t.Fatal(err)
	}
	if err := a.cluster.BeginRollback(ctx, volumes["log"].ID, group[1].ID); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Snapshots.DeleteSnapshot(ctx, refTo("log", "s2"), false); !errors.Is(err, ErrRefused) {
		t.Errorf("a snapshot that is needed is deleted: %v", err)
	}
	leader := l.node(a.cluster.Leader())
	k := leader.Snapshots.newKeeper()
	k.keep(ctx, time.Now())
	k.keep(ctx, time.Now().Add(abandonedAfter+time.Second))
	l.await("the left-overs are settled", func() error {
		s := a.cluster.State()
		if x := s.Snapshot(taken); len(s.SnapshotGroup(left)) != 0 || x == nil || x.State != cluster.SnapshotReady ||
			s.Volume(volumes["log"].ID).Restoring != 0 {
			return fmt.Errorf("%+v", s.Snapshots)
		}
		for _, n := range []*Node{a, b} {
			n.sweep(ctx)
			if n.store.Snapshot(left) != nil || n.store.Snapshot(taken) == nil {
				return fmt.Errorf("node %s: half a group is there", n.id.Name)
			}
		}
		return nil
	})

	// The schedule runs by the clock of whoever leads.
	if _, err := a.Snapshots.SetSchedule(ctx, "db", time.Second, 1, 0); !errors.Is(err, ErrInvalid) {
		t.Errorf("every second: %v", err)
	}
	if s, err := b.Snapshots.SetSchedule(ctx, "db", time.Hour, 2, 0); err != nil || s.Volume != "db" ||
		!s.Next.After(time.Now()) {
		t.Fatalf("schedule %+v, %v", s, err)
	}
	for h := range 4 {
		k.runSchedules(ctx, leader.cluster.State(), time.Now().Add(time.Duration(h+1)*time.Hour))
		// Created is the present each time, which is what retention goes by; Last as well.
	}
	list, err := a.Snapshots.Snapshots(ctx, "db", false)
	if err != nil {
		t.Fatal(err)
	}
	scheduled := 0
	for _, s := range list {
		if s.Scheduled && strings.HasPrefix(s.Name, "auto-") {
			scheduled++
		}
	}
	if scheduled != 2 {
		t.Errorf("%d scheduled snapshots are kept, want 2: %+v", scheduled, list)
	}
	if x, err := a.Snapshots.Schedules(ctx); err != nil || len(x) != 1 || x[0].Snapshots != 2 || x[0].Last.IsZero() {
		t.Errorf("schedules %+v, %v", x, err)
	}
	if err := b.Snapshots.RemoveSchedule(ctx, "db"); err != nil {
		t.Error(err)
	}

	if _, _, err := a.Volumes.DeleteVolume(ctx, Deletion{Name: "db", DryRun: true}); !errors.Is(err, ErrRefused) {
		t.Errorf("a volume with snapshots is deleted: %v", err)
	}
	if _, err := b.Snapshots.DeleteSnapshot(ctx, refTo("db", "s2"), false); err != nil {
		t.Error(err)
	}
	if _, _, err := a.Volumes.DeleteVolume(ctx, Deletion{Name: "db", WithSnapshots: true, Now: true}); err != nil {
		t.Error(err)
	}
	if _, _, err := a.Volumes.DeleteVolume(ctx, Deletion{Name: "log", WithSnapshots: true, Now: true}); err != nil {
		t.Error(err)
	}
	if _, _, err := a.Volumes.DeleteVolume(ctx, Deletion{Name: "db-test", Now: true}); err != nil {
		t.Error(err)
	}
	l.await("nothing is left", func() error {
		for _, n := range []*Node{a, b} {
			if s := n.store.Snapshots(0); len(s) != 0 || len(n.store.Volumes()) != 0 {
				return fmt.Errorf("node %s has %d snapshots, volumes %v", n.id.Name, len(s), n.store.Volumes())
			}
		}
		return nil
	})
	events := a.cluster.State().Events
	for _, code := range []string{"snapshot-created", "snapshot-failed", "snapshot-deleted", "volume-cloned",
		"volume-rolled-back", "rollback-failed", "schedule-set", "schedule-removed"} {
		if !slices.ContainsFunc(events, func(e cluster.Event) bool { return e.Code == code }) {
			t.Errorf("no event %s", code)
		}
	}
}
