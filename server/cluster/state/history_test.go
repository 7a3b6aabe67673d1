package state

import (
	"testing"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// Nothing made after a recovery can be mistaken for the work of the lost nodes, by its id or by its content.
func TestInNewHistory(t *testing.T) {
	b, vm, _, _ := snapshotBench(t)
	s := b.m.State
	s.Relations = []*Relation{{Role: RelationReceives, Turn: 3, At: "p1", Next: Point{Name: "p2"}, Base: "p1"},
		{Role: RelationSends, Turn: 3, Next: Point{Name: "p2"}}}
	lost := vol.ID(b.ok(&TakeSnapshots{Name: "lost", Volumes: []vol.ID{vm}}).ID)
	content := b.m.State.ContentOf(b.m.State.Snapshot(lost))
	lostVolume := b.ok(volumeCommand("lost"))

	b.m = NewMachine(s.InNewHistory(1000))
	if r := b.m.State.Relations[0]; r.At != "" || r.Next.Name != "" || r.Base != "" || r.Turn <= 4 || s.Relations[0].At != "p1" {
		t.Errorf("a copy relies on what it had: %+v", r)
	}
	if r := b.m.State.Relations[1]; r.Next.Name != "p2" {
		t.Errorf("a source has changed: %+v", r)
	}
	if id := vol.ID(b.ok(&TakeSnapshots{Name: "new", Volumes: []vol.ID{vm}}).ID); id != lost+1000 {
		t.Errorf("snapshot %d, after %d in the lost history", id, lost)
	}
	v := b.m.State.Volume(vol.ID(b.ok(volumeCommand("new")).ID))
	if v.ID <= vol.ID(lostVolume.ID) || v.LUN == 2 {
		t.Errorf("volume %d has LUN %d of a lost one", v.ID, v.LUN)
	}

	// Without a recovery, as after putting images of all nodes back, only the time differs.
	again := &Snapshot{ID: lost, Created: day.Add(time.Minute)}
	if b.m.State.ContentOf(again) == content {
		t.Error("two snapshots with one id have one content")
	}
}
