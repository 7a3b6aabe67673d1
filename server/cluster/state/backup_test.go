package state

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

func backupTarget(name string) *SetBackupTarget {
	return &SetBackupTarget{BackupTarget{Name: name, Directory: "/backup", Secret: seal.Secret("key")}, true}
}

// randomBackupCommand makes a command that is often valid in s.
func randomBackupCommand(r *rand.Rand, s *State, volume vol.ID) Command {
	target := fmt.Sprintf("t%d", r.IntN(3))
	switch r.IntN(12) {
	case 0:
		return &CheckedBackupTarget{target, []string{"", "one is missing"}[r.IntN(2)]}
	case 1:
		return &RemoveBackupTarget{target}
	case 2:
		return backupTarget(target)
	}
	if n := len(s.BackupJobs); n > 0 && r.IntN(2) == 0 {
		j := s.BackupJobs[r.IntN(n)]
		if v := s.Volume(j.Volume); j.Snapshot == 0 && v != nil && v.Marking() && r.IntN(2) == 0 {
			return &OpenRestored{j.ID, j.Beat}
		}
		if r.IntN(2) == 0 {
			return &WorkOnBackup{j.ID, 1, j.Beat, BackupProgress{uint64(r.IntN(9)), 9, 1, 1}}
		}
		x := &EndBackupJob{Job: j.ID, Beat: j.Beat - uint64(r.IntN(4)/3), Backup: "b1"}
		if r.IntN(3) == 0 {
			x.Failure, x.Retry = "full", day.Add(time.Duration(r.IntN(2))*time.Hour)
		}
		return x
	}
	for _, v := range s.Volumes {
		if t, b, is := v.RestoredFrom(); is && !v.Record.Deleted && r.IntN(3) == 0 {
			return &BeginRestore{t, b, v.ID, false}
		}
	}
	if n := len(s.BackupSchedules); n > 0 && r.IntN(6) == 0 {
		x := s.BackupSchedules[r.IntN(n)]
		return &BackupScheduleTrouble{x.Target, x.Volumes[0], []string{"", "silent"}[r.IntN(2)]}
	}
	switch r.IntN(6) {
	case 0:
		return backupTarget(target)
	case 1, 3:
		return &SetBackupSchedule{BackupSchedule{Target: target, Volumes: []vol.ID{volume}, Every: time.Hour,
			Keep: BackupKeep{Daily: uint32(r.IntN(9))}}}
	case 2:
		x := volumeCommand(fmt.Sprintf("r%d", r.IntN(40)))
		binary.BigEndian.PutUint64(x.UUID[:], r.Uint64())
		binary.BigEndian.PutUint64(x.NAA[:], r.Uint64())
		if x.Filling = RestoreFilling(target, "b1"); r.IntN(2) == 0 {
			x.Filling = MarkedFilling(target, "b1")
		}
		return x
	}
	if n := len(s.Snapshots); n > 0 {
		return &BeginBackups{target, s.Snapshots[r.IntN(n)].Group, r.IntN(2) == 0}
	}
	return backupTarget(target)
}

// group takes temporary snapshots of volumes, as a run of backups does.
func (b *bench) group(name string, volumes ...vol.ID) vol.ID {
	b.t.Helper()
	group := vol.ID(b.ok(&TakeSnapshots{Name: name, Volumes: volumes, Until: day.Add(time.Hour)}).ID)
	b.ok(&SnapshotsTaken{group})
	return group
}

// A volume has one job and one snapshot as a base for each target, whatever fails.
func TestBackups(t *testing.T) {
	b, vm, log, _ := snapshotBench(t)
	b.refused(CodeNotFound, &SetBackupSchedule{BackupSchedule{Target: "nas", Volumes: []vol.ID{vm}, Every: time.Hour,
		Keep: BackupKeep{Daily: 7}}})
	b.ok(backupTarget("nas"))
	b.refused(CodeExists, backupTarget("nas"))
	b.ok(&SetBackupSchedule{BackupSchedule{Target: "nas", Volumes: []vol.ID{vm, log}, Every: time.Hour,
		Keep: BackupKeep{Daily: 7}}})
	before := len(b.m.State.Snapshots)
	for _, trouble := range []string{"one is missing", "one is missing", ""} {
		events := len(b.m.State.Events)
		known := b.m.State.BackupTarget("nas").Trouble
		b.ok(&CheckedBackupTarget{"nas", trouble})
		if x := b.m.State.BackupTarget("nas"); x.Trouble != trouble || x.Since.IsZero() != (trouble == "") ||
			(len(b.m.State.Events) > events) != (known != trouble) {
			t.Errorf("after %q: %+v", trouble, x)
		}
	}

	first := b.group("backup-1", vm, log)
	id := b.ok(&BeginBackups{"nas", first, true}).ID
	if j := b.m.State.Saving("nas", log); j == nil || j.ID != id+1 || b.m.State.Snapshot(first).Until != (time.Time{}) ||
		b.m.State.BackupSchedule("nas", vm).Last.IsZero() || !b.m.State.Operation(id).Running() {
		t.Fatalf("the job is %+v", j)
	}
	b.refused(CodeExists, &BeginBackups{"nas", b.group("backup-2", vm), true})
	b.refused(CodeRefused, &DeleteSnapshots{IDs: []vol.ID{first}})

	// Two nodes want it: one gets it, and its report counts.
	beat := b.ok(&WorkOnBackup{Job: id, Node: 1}).ID
	b.refused(CodeConflict, &WorkOnBackup{Job: id, Node: 2})
	b.refused(CodeConflict, &EndBackupJob{Job: id, Backup: "stolen"})
	b.ok(&EndBackupJob{Job: id, Beat: beat, Failure: "full", Retry: day.Add(time.Minute)})
	j := b.m.State.BackupJob(id)
	if j.Failures != 1 || j.Trouble != "full" || j.Node != 0 || j.Since.IsZero() {
		t.Errorf("after a failure: %+v", j)
	}
	beat = b.ok(&WorkOnBackup{id, 2, j.Beat, BackupProgress{10, 20, 5, 1}}).ID
	b.ok(&EndBackupJob{Job: id, Beat: beat, Backup: "b1", New: 5})
	if v := b.m.State.SavedVolume("nas", vm); v == nil || v.Backup != "b1" || v.Snapshot != first || b.m.State.BackupJob(id) != nil ||
		b.m.State.Operation(id).State != OperationDone {
		t.Fatalf("saved: %+v", v)
	}
	if again := must(Unmarshal(must(b.m.State.Marshal())(t)))(t); !reflect.DeepEqual(again.backups, b.m.State.backups) {
		t.Error("a snapshot of the state forgets backups")
	}

	// The next backup takes the place of the first one's snapshot.
	second := b.group("backup-3", vm)
	id = b.ok(&BeginBackups{"nas", second, false}).ID
	b.ok(&EndBackupJob{Job: id, Backup: "b2"})
	if s := b.m.State; s.Snapshot(first) != nil || s.Snapshot(second) == nil || s.SavedVolume("nas", vm).Backup != "b2" {
		t.Error("another snapshot stays as the base")
	}
	third := b.group("backup-4", vm)
	id = b.ok(&BeginBackups{"nas", third, false}).ID
	b.ok(&CancelOperation{id})
	if s := b.m.State; s.Snapshot(third) != nil || s.BackupJob(id) != nil || s.Operation(id).State != OperationCancelled {
		t.Error("a cancelled backup leaves something")
	}

	if n := b.m.State.OwnSnapshots(vm); n != 2 { // s1, and the temporary one that no backup used
		t.Errorf("%d snapshots are no backup's", n)
	}

	// A volume that is deleted leaves the schedule, and a removed target takes along what was kept for it.
	b.ok(&DeleteVolume{Volume: log, Snapshots: true})
	if s := b.m.State.BackupSchedules; len(s) != 1 || !slices.Equal(s[0].Volumes, []vol.ID{vm}) || len(b.m.State.BackupJobs) != 0 {
		t.Errorf("the schedules are %+v", s)
	}
	b.ok(&RemoveBackupTarget{"nas"})
	left := slices.DeleteFunc(slices.Clone(b.m.State.Snapshots), func(s *Snapshot) bool { return !s.Until.IsZero() })
	if len(left) != before-1 || len(b.m.State.BackupSchedules)+len(b.m.State.SavedVolumes) != 0 {
		t.Errorf("%d snapshots of %d are left", len(left), before)
	}
}

// A half restored volume goes with its job.
func TestRestoreJob(t *testing.T) {
	b := newBench(t)
	b.ok(backupTarget("nas"))
	make := func(name string, n byte) vol.ID {
		x := volumeCommand(name)
		x.UUID[0], x.NAA[1] = n, n
		x.AnyHost, x.Filling = false, RestoreFilling("nas", "b1")
		return vol.ID(b.ok(x).ID)
	}
	v := make("vm", 7)
	b.refused(CodeRefused, &BeginRestore{"nas", "b2", v, false})
	id := b.ok(&BeginRestore{"nas", "b1", v, false}).ID
	if again := b.ok(&BeginRestore{"nas", "b1", v, false}).ID; again != id {
		t.Errorf("a second job %d", again)
	}
	b.refused(CodeRefused, &RemoveBackupTarget{"nas"})
	if r := b.do(&SetVolumeHosts{v, nil, true}); r.Code != CodeRefused || !strings.Contains(r.Text, "restored from nas") {
		t.Errorf("hosts may see half a volume: %+v", r)
	}
	b.ok(remoteCommand("far", far))
	if r := b.do(&ChangeRelation{Relation: sending(v)}); r.Code != CodeRefused || !strings.Contains(r.Text, "restored from nas") {
		t.Errorf("half a volume goes to another cluster: %+v", r)
	}
	b.ok(&CancelOperation{id})
	if b.m.State.VolumeNamed("vm") != nil {
		t.Error("half a volume stays")
	}
	v = make("vm", 8)
	id = b.ok(&BeginRestore{"nas", "b1", v, false}).ID
	// A node that has lost the job cannot say that the volume is whole.
	b.refused(CodeRefused, &FillVolume{v, RestoreFilling("nas", "b1"), true})
	beat := b.ok(&WorkOnBackup{Job: id, Node: 1}).ID
	b.refused(CodeConflict, &EndBackupJob{Job: id})
	if x := b.m.State.RestoredWith("nas", "b1"); x == nil || x.ID != v {
		t.Errorf("%+v is being restored", x)
	}
	b.ok(&EndBackupJob{Job: id, Beat: beat})
	if x := b.m.State.VolumeNamed("vm"); x == nil || x.Filling != "" || b.m.State.RestoredWith("nas", "b1") != nil || b.m.State.Operation(id).State != OperationDone {
		t.Error("it is not restored")
	}
}

// A cancellation that is refused cancels nothing. The volume was replicated before programs refused that.
func TestRefusedCancel(t *testing.T) {
	b := newBench(t)
	b.ok(backupTarget("nas"))
	x := volumeCommand("vm")
	x.AnyHost, x.Filling = false, RestoreFilling("nas", "b1")
	v := vol.ID(b.ok(x).ID)
	id := b.ok(&BeginRestore{"nas", "b1", v, false}).ID
	r := sending(v)
	b.m.State.Relations = append(b.m.State.Relations, &r)
	before := b.m.State
	b.refused(CodeRefused, &CancelOperation{id})
	if s := b.m.State; s.BackupJob(id) == nil || !s.Operation(id).Running() || len(s.Events) != len(before.Events) {
		t.Errorf("it is cancelled by half: %+v", s.Operation(id))
	}
}

// A forced promotion ends the jobs of the volume: no node may have their snapshots.
func TestPromoteEndsBackups(t *testing.T) {
	b, id := wide(t)
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
	b.ok(backupTarget("nas"))
	job := b.ok(&BeginBackups{"nas", b.group("backup-1", id), false}).ID
	b.ok(&Promote{Volume: id, Expect: b.record(id).Epoch, Node: 2, Lineage: uuid.UUID{1},
		Others: []replication.Replica{{Node: 1, ID: replication.ReplicaID{0xee}}}})
	if s := b.m.State; s.BackupJob(job) != nil || s.Operation(job).State != OperationFailed || len(s.Snapshots) != 0 {
		t.Errorf("left: %+v, %+v, %d snapshots", s.BackupJob(job), s.Operation(job), len(s.Snapshots))
	}
	b.ok(&BeginBackups{"nas", b.group("backup-2", id), false})
	checkState(t, b.m.State)
}

func TestBackupsNeedLevel(t *testing.T) {
	for k := kindSetBackupTarget; k <= kindBackupScheduleTrouble; k++ {
		if x := newCommand(k); x == nil || NeedsLevel(x) != LevelFilling {
			t.Errorf("a cluster of a lower level would take %T", x)
		}
	}
	x := &Reseal{[]Resealed{{Name: secretName{Backup: "nas"}}}}
	if _, again := decoded(t, must(EncodeCommand(Envelope{}, x))(t)); !reflect.DeepEqual(again, x) ||
		versionOf(&Envelope{}, x) != 11 {
		t.Errorf("%+v became %+v", x, again)
	}
}

// Only snapshots that the next backup can do without make room.
func TestPinnedForBackups(t *testing.T) {
	b, vm, _, _ := snapshotBench(t)
	b.ok(backupTarget("nas"))
	id := b.ok(&BeginBackups{"nas", b.group("backup-1", vm), false}).ID
	b.ok(&EndBackupJob{Job: id, Backup: "b1"})
	base := b.m.State.SavedVolume("nas", vm).Snapshot
	check := func(what string, now time.Time, bases int, failing bool) {
		t.Helper()
		list, job := b.m.State.PinnedForBackups(1, now)
		if len(list) != bases || bases > 0 && list[0] != base || (job != nil) != failing {
			t.Errorf("%s: snapshots %v, job %+v", what, list, job)
		}
	}
	check("no schedule", day, 1, false)
	b.ok(&SetBackupSchedule{BackupSchedule{Target: "nas", Volumes: []vol.ID{vm}, Every: time.Hour, Keep: BackupKeep{Daily: 7}}})
	check("a fresh backup", day.Add(time.Hour), 0, false)
	check("a late one", day.Add(3*time.Hour), 1, false)
	id = b.ok(&BeginBackups{"nas", b.group("backup-2", vm), true}).ID
	check("the next one runs", day.Add(time.Hour), 0, false)
	b.ok(&EndBackupJob{Job: id, Failure: "gone", Retry: day})
	check("it fails", day.Add(time.Hour), 1, true)
	if list, job := b.m.State.PinnedForBackups(3, day); len(list) != 0 || job != nil {
		t.Error("a node without a copy gets no room")
	}
}

// A deleted volume that comes back has no snapshots that only its backups needed.
func TestTrashLeavesBackups(t *testing.T) {
	b, id := wide(t)
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
	b.ok(backupTarget("nas"))
	b.group("own", id)
	job := b.ok(&BeginBackups{"nas", b.group("backup-1", id), false}).ID
	b.ok(&EndBackupJob{Job: job, Backup: "b1"})
	b.ok(&TrashVolume{Volume: id, Snapshots: true})
	b.ok(&RestoreVolume{Volume: id, Name: "back"})
	if list := b.m.State.SnapshotsOf(id); len(list) != 1 || list[0].Name != "own" {
		t.Errorf("%d snapshots came back", len(list))
	}
}
