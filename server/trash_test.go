package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	testlab "github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// happened counts the events with a code.
func happened(n *Node, code string) (count int) {
	for _, e := range n.cluster.State().Events {
		if e.Code == code {
			count++
		}
	}
	return count
}

// A deleted volume leaves its hosts and its name at once, and comes back with its content and its snapshots.
func TestRestoreDeleted(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l := newLab(t)
	a, b := l.pair()
	data := bytes.Repeat([]byte("precious"), 8192)
	l.fill(a, b, data)
	l.settled(a, "vm", "a", "b")
	if _, err := a.Snapshots.CreateSnapshots(ctx, "monday", []string{"vm"}, ""); err != nil {
		t.Fatal(err)
	}
	old := a.cluster.State().VolumeNamed("vm")
	if _, _, err := b.Volumes.DeleteVolume(ctx, Deletion{Name: "vm", WithSnapshots: true}); err != nil {
		t.Fatal(err)
	}
	exported := func(n *Node, id vol.ID) bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, x := range n.mu.exports {
			if x.volume == id {
				return true
			}
		}
		return false
	}
	for _, n := range []*Node{a, b} {
		l.await("no host sees it", func() error {
			if exported(n, old.ID) {
				return fmt.Errorf("node %s exports it", n.id.Name)
			}
			return nil
		})
	}
	if s, err := a.Status(ctx); err != nil || s.Volume("vm") != nil || len(s.Volumes) != 0 {
		t.Errorf("the deleted volume is listed: %+v, %v", s.Volumes, err)
	}
	list, err := a.Volumes.DeletedVolumes(ctx)
	if err != nil || len(list) != 1 || list[0].Name != "vm" || list[0].Mapped < uint64(len(data)) ||
		list[0].Snapshots != 1 || list[0].Until.Sub(list[0].Deleted) != 24*time.Hour {
		t.Fatalf("deleted volumes: %+v, %v", list, err)
	}

	// A script makes the next volume of this name. The deleted one must not take part in anything.
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	next := l.settled(a, "vm", "a", "b")
	got := make([]byte, len(data))
	for _, n := range []*Node{a, b} {
		n.sweep(ctx)
	}
	volumeIO(t, l.node(a.cluster.State().Volume(next.ID).Record.Owner), next.ID, replication.OpRead, 0, got)
	if !bytes.Equal(got, make([]byte, len(data))) {
		t.Error("the new volume has old content")
	}
	if _, err := a.Volumes.RestoreVolume(ctx, "vm", ""); !errors.Is(err, cluster.ErrExists) {
		t.Errorf("restored over another volume: %v", err)
	}
	if _, err := a.Volumes.RestoreVolume(ctx, "nothing", ""); !errors.Is(err, ErrNotFound) {
		t.Errorf("restored nothing: %v", err)
	}
	v, err := b.Volumes.RestoreVolume(ctx, "vm", "vm-old")
	if err != nil || v.UUID != old.UUID.String() || v.AnyHost || v.Snapshots != 1 {
		t.Fatalf("restored %+v, %v", v, err)
	}
	l.settled(a, "vm-old", "a", "b")
	volumeIO(t, l.node(a.cluster.State().Volume(v.ID).Record.Owner), v.ID, replication.OpRead, 0, got)
	if !bytes.Equal(got, data) {
		t.Error("the content is lost")
	}
	if _, equal, err := l.check(a, "vm-old"); err != nil || !equal {
		t.Errorf("the copies differ: %v", err)
	}
	if _, err := a.Snapshots.CloneSnapshot(ctx, CloneSpec{Volume: "vm-old", Snapshot: "monday", Name: "c"}); err != nil {
		t.Errorf("the snapshot is lost: %v", err)
	}
	for _, n := range []*Node{a, b} {
		l.await("exported again", func() error {
			if !exported(n, old.ID) {
				return fmt.Errorf("node %s does not export it", n.id.Name)
			}
			return nil
		})
	}
}

// A node leaves the cluster, and a deleted volume that it owned can still be restored from the other copy. Then it gets
// a new second one.
func TestDeletedLeaveRemovedNode(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, nodes := trio(t)
	a, b := nodes["a"], nodes["b"]
	data := bytes.Repeat([]byte("precious"), 8192)
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20}); err != nil {
		t.Fatal(err)
	}
	made, owner, stays := l.settled(a, "vm", "a", "b"), a, b
	if made.Owner == "b" {
		owner, stays = b, a
	}
	volumeIO(t, owner, made.ID, replication.OpWrite, 0, data)
	if _, _, err := stays.Volumes.DeleteVolume(ctx, Deletion{Name: "vm"}); err != nil {
		t.Fatal(err)
	}
	if _, err := stays.Maintenance.EvacuateNode(ctx, owner.id.Name, "", false, false); err != nil {
		t.Fatal(err)
	}
	if _, err := stays.Maintenance.RemoveNode(ctx, owner.id.Name, false, false, false); err != nil {
		t.Fatal(err)
	}
	v, err := stays.Volumes.RestoreVolume(ctx, "vm", "")
	if err != nil {
		t.Fatal(err)
	}
	l.settled(stays, "vm", stays.id.Name, "c")
	got := make([]byte, len(data))
	volumeIO(t, stays, v.ID, replication.OpRead, 0, got)
	if !bytes.Equal(got, data) {
		t.Error("the content is lost")
	}
}

// The data of a deleted volume is freed when its time is over, when an administrator wants it, or at once where the
// cluster keeps nothing.
func TestDeletedExpires(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	remove := func(d Deletion) *status.Volume {
		t.Helper()
		if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20}); err != nil {
			t.Fatal(err)
		}
		v := l.awaitVolume(n, "vm", status.VolumeOnline, "a")
		d.Name = "vm"
		if _, _, err := n.Volumes.DeleteVolume(ctx, d); err != nil {
			t.Fatal(err)
		}
		return v
	}
	freed := func(v *status.Volume) {
		t.Helper()
		l.await("freed", func() error {
			if n.store.Volume(v.ID) != nil || n.cluster.State().Replicated(v.ID) != nil {
				return errors.New("the data is still there")
			}
			return nil
		})
	}
	kept := remove(Deletion{})
	if err := n.Settings.SetTrash(ctx, time.Second); err != nil {
		t.Fatal(err)
	}
	freed(remove(Deletion{}))
	if n.store.Volume(kept.ID) == nil || happened(n, "volume-purged") != 1 {
		t.Errorf("%d volumes were destroyed, or the one that may be restored for a day", happened(n, "volume-purged"))
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm", Now: true}); !errors.Is(err, ErrRefused) {
		t.Errorf("a deleted volume is destroyed by its name: %v", err)
	}
	if v, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: kept.UUID, DryRun: true, Now: true}); err != nil ||
		v.UUID != kept.UUID || n.cluster.State().Trashed(kept.ID) == nil {
		t.Errorf("dry run: %+v, %v", v, err)
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: kept.UUID, Now: true}); err != nil {
		t.Fatal(err)
	}
	freed(kept)
	freed(remove(Deletion{Now: true}))
	if err := n.Settings.SetTrash(ctx, 0); err != nil {
		t.Fatal(err)
	}
	freed(remove(Deletion{}))
	if err := n.Settings.SetTrash(ctx, -time.Second); !errors.Is(err, ErrInvalid) {
		t.Errorf("kept for less than nothing: %v", err)
	}
}

// Deleted volumes make room before writes are refused, the oldest first.
func TestDeletedMakeRoom(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	usable := bytesOf(n.store.Room().Usable)
	src := rand.New(rand.NewPCG(1, 1))
	block := make([]byte, 1<<20)
	fill := func(name string, percent uint64, meanwhile func()) vol.ID {
		t.Helper()
		v, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 512 << 20})
		if err != nil {
			t.Fatal(err)
		}
		l.awaitVolume(n, name, status.VolumeOnline, "a")
		for off := uint64(0); off < usable*percent/100; off += uint64(len(block)) {
			meanwhile()
			testlab.Fill(src, block)
			volumeIO(t, n, v.ID, replication.OpWrite, off, block)
		}
		return v.ID
	}
	// The test may write faster than any watch can look: it waits at the mark for the space.
	wait := func() {
		l.await("room", func() error {
			if r := n.store.Room(); r.Live*100 >= r.Usable*status.PurgeAt {
				return fmt.Errorf("%+v, %d deleted volumes", r, len(n.cluster.State().Trash))
			}
			return nil
		})
	}
	var gone []string
	for range 2 {
		id := fill("vm", 30, wait)
		gone = append(gone, n.cluster.State().Volume(id).UUID.String())
		if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm"}); err != nil {
			t.Fatal(err)
		}
	}
	fill("vm", 45, wait)
	events := n.cluster.State().Events
	first := slices.IndexFunc(events, func(e cluster.Event) bool { return e.Code == "volume-purged" })
	if first < 0 || !strings.Contains(events[first].Text, gone[0]) {
		t.Errorf("the oldest volume, %s, did not go first: %+v", gone[0], events)
	}
	if refused := n.store.Stats().SpaceRefused; refused != 0 {
		t.Errorf("%d writes were refused", refused)
	}
}

func TestTight(t *testing.T) {
	const sec = uint64(purgeAhead / spaceEvery)
	for _, test := range []struct {
		now, last levels
		want      bool
	}{
		{levels{live: 50, usable: 100}, levels{live: 50, usable: 100}, false},
		{levels{live: 90, usable: 100}, levels{live: 95, usable: 100}, true},
		{levels{live: 50, kept: 40, usable: 100}, levels{live: 50, usable: 100}, true},
		{levels{live: 500, usable: 1000}, levels{live: 500 - 600/sec, usable: 1000}, true},
		{levels{live: 500, usable: 1000}, levels{live: 500 - 400/sec, usable: 1000}, false},
		{levels{live: 50, usable: 100}, levels{}, false}, // the first look
	} {
		if got := test.now.tight(&test.last); got != test.want {
			t.Errorf("%+v after %+v: %v", test.now, test.last, got)
		}
	}
}

// A locked snapshot outlives everything that destroys snapshots, and a rollback past it.
func TestLockedSnapshot(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20}); err != nil {
		t.Fatal(err)
	}
	id := l.awaitVolume(n, "vm", status.VolumeOnline, "a").ID
	for _, name := range []string{"clean", "later"} {
		volumeIO(t, n, id, replication.OpWrite, 0, bytes.Repeat([]byte(name[:4]), 1024))
		if _, err := n.Snapshots.CreateSnapshots(ctx, name, []string{"vm"}, ""); err != nil {
			t.Fatal(err)
		}
	}
	lock := func(name string, keep time.Duration) error {
		_, err := n.Snapshots.LockSnapshots(ctx, []Snapshot{{Volume: "vm", Name: name}}, keep)
		return err
	}
	if err := lock("later", time.Hour); err != nil {
		t.Fatal(err)
	}
	if err := lock("later", time.Minute); !errors.Is(err, ErrRefused) {
		t.Errorf("the lock is made shorter: %v", err)
	}
	if err := lock("later", 0); !errors.Is(err, ErrInvalid) {
		t.Errorf("locked for no time: %v", err)
	}
	if _, err := n.Snapshots.DeleteSnapshot(ctx, refTo("vm", "later"), false); !errors.Is(err, ErrRefused) {
		t.Errorf("a locked snapshot is deleted: %v", err)
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm", WithSnapshots: true, Now: true}); !errors.Is(err,
		ErrRefused) {
		t.Errorf("its volume is destroyed: %v", err)
	}
	if _, _, _, err := n.Snapshots.RollBackVolume(ctx, refTo("vm", "clean"), false, false); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Snapshots.CloneSnapshot(ctx, CloneSpec{Volume: "vm", Snapshot: "later", Name: "c"}); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 4096)
	volumeIO(t, n, l.awaitVolume(n, "c", status.VolumeOnline, "a").ID, replication.OpRead, 0, got)
	if !bytes.Equal(got, bytes.Repeat([]byte("late"), 1024)) {
		t.Error("the rollback has changed a locked snapshot")
	}

	// The schedule leaves it, and goes on with the others.
	if _, err := n.Snapshots.SetSchedule(ctx, "vm", time.Hour, 1, 0); err != nil {
		t.Fatal(err)
	}
	k, first := n.Snapshots.newKeeper(), ""
	for h := range 4 {
		k.runSchedules(ctx, n.cluster.State(), time.Now().Add(time.Duration(h+1)*time.Hour))
		if h == 0 {
			list := n.cluster.State().SnapshotsOf(id)
			first = list[len(list)-1].Name
			if err := lock(first, time.Hour); err != nil {
				t.Fatal(err)
			}
		}
	}
	var names []string
	for _, s := range n.cluster.State().SnapshotsOf(id) {
		names = append(names, s.Name)
	}
	if len(names) != 4 || !slices.Contains(names, first) || happened(n, "schedule-failed") != 0 {
		t.Errorf("after four runs there are %v, want the locked %s and the newest", names, first)
	}
}

// slowClock is the picture of a cluster in which another node has its own idea of the time.
type slowClock struct {
	observed
	shows time.Time
	err   error
	asked int
}

func (c *slowClock) FastestClock(context.Context) (time.Time, string) { return c.shows, "b" }

func (c *slowClock) SlowestClock(context.Context) (time.Time, string, error) {
	c.asked++
	return c.shows, "b", c.err
}

// A clock that jumps ahead on the leader destroys no deleted volume: the clocks of the other nodes have to agree.
func TestClockJumpsAhead(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	_, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	id := n.cluster.State().VolumeNamed("vm").ID
	for n.cluster.State().Volume(id).Record.Epoch == 1 { // nobody has served it: it would be gone at once
		time.Sleep(time.Millisecond)
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm"}); err != nil {
		t.Fatal(err)
	}
	late := time.Now().Add(365 * 24 * time.Hour)
	for _, c := range []struct {
		name string
		slowClock
		says string // empty: the volume is destroyed
	}{
		{"the other clock is right", slowClock{shows: time.Now()}, "node b is behind"},
		{"nobody answers", slowClock{err: errors.New("silence")}, "silence"},
		{"both agree", slowClock{shows: late}, ""},
	} {
		clock := &c.slowClock
		w := &steward{find: finder{n.cluster, clock}, cluster: n.cluster}
		for range 2 {
			err := w.expire(ctx, n.cluster.State(), &w.state, late)
			if c.says == "" && err != nil || c.says != "" && (err == nil || !strings.Contains(err.Error(), c.says)) {
				t.Errorf("%s: %v", c.name, err)
			}
		}
		if kept := n.cluster.State().Trashed(id) != nil; kept != (c.says != "") || clock.asked != 1 {
			t.Errorf("%s: kept %t, the clocks were compared %d times", c.name, kept, clock.asked)
		}
	}
}

// A lock ends when the clocks of all nodes say so: a node whose clock is ahead destroys no locked snapshot.
func TestLockOutlastsClock(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20}); err != nil {
		t.Fatal(err)
	}
	l.awaitVolume(n, "vm", status.VolumeOnline, "a")
	if _, err := n.Snapshots.CreateSnapshots(ctx, "clean", []string{"vm"}, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Snapshots.LockSnapshots(ctx, []Snapshot{{Volume: "vm", Name: "clean"}}, 2*time.Second); err != nil {
		t.Fatal(err)
	}
	s := n.cluster.State().SnapshotNamed(n.cluster.State().VolumeNamed("vm").ID, "clean")
	time.Sleep(time.Until(s.LockedUntil) + time.Millisecond)
	n.Snapshots.find = finder{n.cluster, &slowClock{shows: time.Now().Add(time.Hour)}}
	if _, err := n.Snapshots.LockSnapshots(ctx, []Snapshot{{Volume: "vm", Name: "clean"}}, time.Hour); !errors.Is(err,
		ErrRefused) {
		t.Errorf("locked by a clock that is behind: %v", err)
	}
	k := n.Snapshots.newKeeper()
	for _, c := range []struct {
		slowClock
		over bool
	}{
		{slowClock{shows: s.LockedUntil.Add(-time.Minute)}, false},
		{slowClock{err: errors.New("silence")}, false},
		{slowClock{shows: time.Now()}, true},
	} {
		find := finder{n.cluster, &c.slowClock}
		k.find, n.Snapshots.find = find, find
		if free := k.free(ctx, n.cluster.State(), []*cluster.Snapshot{s}); (len(free) == 1) != c.over {
			t.Errorf("%+v: the keeper deletes %v", c.slowClock, free)
		}
		if _, err := n.Snapshots.DeleteSnapshot(ctx, refTo("vm", "clean"), false); (err == nil) != c.over ||
			!c.over && !errors.Is(err, ErrRefused) {
			t.Errorf("%+v: deleted: %v", c.slowClock, err)
		}
	}
}

// The clock that is most behind counts, and a node that cannot compare its own clock knows no time.
func TestSlowestClock(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, b := l.pair()
	before := time.Now()
	if clock, node, err := a.SlowestClock(t.Context()); err != nil || node == "" || clock.Before(before) ||
		clock.After(time.Now()) {
		t.Errorf("node %q, %s, %v", node, clock, err)
	}
	l.close(b)
	if clock, _, err := a.SlowestClock(t.Context()); err == nil {
		t.Errorf("one clock of two was enough: %s", clock)
	}
}
