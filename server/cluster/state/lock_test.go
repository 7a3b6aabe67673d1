package state

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// Nothing destroys a locked snapshot before its time, and nobody makes that time shorter.
func TestLock(t *testing.T) {
	b, id, other, group := snapshotBench(t)
	b.serve(id)
	s1 := []vol.ID{group}
	until := day.Add(30 * 24 * time.Hour)
	b.ok(&LockSnapshots{s1, until})
	if s := b.m.State; !s.Snapshot(group).LockedUntil.Equal(until) || !strings.HasPrefix(b.lastEvent(), "snapshot-locked: ") {
		t.Fatalf("%+v; %s", s.Snapshot(group), b.lastEvent())
	}
	if again := must(Unmarshal(must(b.m.State.Marshal())(t)))(t); !reflect.DeepEqual(again.Snapshots, b.m.State.Snapshots) {
		t.Error("a snapshot of the state forgets the lock")
	}
	b.refused(CodeRefused, &LockSnapshots{s1, until.Add(-time.Second)})
	b.refused(CodeInvalid, &LockSnapshots{s1, day})
	b.refused(CodeInvalid, &LockSnapshots{s1, day.Add(MaxLock + time.Hour)})
	b.refused(CodeNotFound, &LockSnapshots{[]vol.ID{999}, until})
	b.refused(CodeRefused, &DeleteSnapshots{IDs: []vol.ID{group + 1, group}})
	b.refused(CodeRefused, &DeleteVolume{Volume: id, Snapshots: true})

	// It may be put away, and stays there until the lock ends, however little room there is.
	b.ok(&TrashVolume{Volume: id, Snapshots: true})
	if x := b.m.State.Trashed(id); !x.Until.Equal(until) {
		t.Errorf("the volume is to be destroyed at %s", x.Until)
	}
	b.refused(CodeRefused, &PurgeVolume{id, "no room"})
	owner := b.m.State.Trashed(id).Volume.Record.Owner
	e := &edit{s: new(State), env: Envelope{Now: day}}
	*e.s = *b.m.State
	if r := e.leaveTrash(e.s.Node(owner)); r.Code != CodeRefused || e.s.Trashed(id) == nil {
		t.Errorf("its owner leaves with it: %+v", r)
	}
	if b.m.State.OldestTrashedOn(owner, until.Add(-1)) != nil || b.m.State.OldestTrashedOn(owner, until) == nil {
		t.Error("it would make room before the lock ends, or never")
	}
	b.ok(&RestoreVolume{id, "vm1"})
	if !b.m.State.Snapshot(group).Locked(until.Add(-1)) {
		t.Error("the lock is lost")
	}

	b.ok(&DeleteVolume{Volume: other, Snapshots: true}) // not locked
	late := Envelope{Now: until, By: 1, Request: [16]byte{77}}
	if r := b.exactly(late, &DeleteSnapshots{IDs: s1}); r.Code != CodeOK || b.m.State.Snapshot(group) != nil {
		t.Errorf("after its time: %+v", r)
	}
}

// Automatic deletion leaves snapshots that were ever locked: the clock of the node that asks may be ahead.
func TestLockStaysAmongBackups(t *testing.T) {
	b, vm, _, _ := snapshotBench(t)
	b.ok(backupTarget("nas"))
	base := b.group("backup-1", vm)
	b.ok(&EndBackupJob{Job: b.ok(&BeginBackups{"nas", base, false}).ID, Backup: "b1"})
	b.ok(&LockSnapshots{[]vol.ID{base}, day.Add(time.Hour)})
	ahead := day.Add(365 * 24 * time.Hour)
	if list, _ := b.m.State.PinnedForBackups(1, ahead); len(list) != 0 {
		t.Error("it makes room in a full pool")
	}
	late := Envelope{Now: ahead, By: 2, Request: [16]byte{77}}
	if r := b.exactly(late, &RemoveBackupTarget{"nas"}); r.Code != CodeOK || b.m.State.Snapshot(base) == nil {
		t.Errorf("a locked snapshot goes with its target: %+v", r)
	}
}
