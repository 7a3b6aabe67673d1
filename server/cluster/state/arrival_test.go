package state

import (
	"reflect"
	"strings"
	"testing"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// marked makes a volume on nodes 1 and 2 that is restored for use now, and its job.
func (b *bench) marked(inSync ...replication.NodeID) (id vol.ID, job uint64) {
	b.t.Helper()
	b.ok(backupTarget("nas"))
	x := volumeCommand("vm")
	x.AnyHost, x.Filling = false, MarkedFilling("nas", "b1")
	id = vol.ID(b.ok(x).ID)
	v := b.m.State.Volume(id)
	w := *v
	w.Record.InSync = inSync
	b.m.State.Volumes = replace(b.m.State.Volumes, &w, func(o *Volume) bool { return o.ID == id })
	return id, b.ok(&BeginRestore{"nas", "b1", id, false}).ID
}

// stages are what can be done with a volume while it is restored for use now.
func TestArrival(t *testing.T) {
	b := newBench(t)
	b.ok(&AddHost{Host{Name: "hv1", Initiators: []string{"iqn.hv1"}}})
	id, job := b.marked(1)
	nodes := len(b.m.State.Volume(id).Record.Replicas)
	if nodes < 2 {
		t.Fatalf("%d copies", nodes)
	}
	volume := func() *Volume { return b.m.State.Volume(id) }
	see, snapshot := &MapVolume{id, []string{"hv1"}, MapReadWrite}, &TakeSnapshots{Name: "s", Volumes: []vol.ID{id}}
	refused := func(list ...Command) {
		t.Helper()
		for _, x := range list {
			b.refused(CodeRefused, x)
		}
	}
	again := func(what string) {
		t.Helper()
		if s := must(Unmarshal(must(b.m.State.Marshal())(t)))(t); !reflect.DeepEqual(s.Volume(id), volume()) {
			t.Errorf("%s: a snapshot of the state has another volume", what)
		}
	}
	promote := func() *Promote {
		p := &Promote{Volume: id, Expect: volume().Record.Epoch, Node: 2, Lineage: uuid.New()}
		for _, r := range volume().Record.Replicas {
			if r.Node != 2 {
				p.Others = append(p.Others, replication.Replica{Node: r.Node, ID: replication.ReplicaID{9}})
			}
		}
		return p
	}

	// Nobody may use it before all marks are written, and only the node that has the job can say that they are.
	refused(see, snapshot, &FillVolume{id, RestoreFilling("nas", "b1"), true}, &EndBackupJob{Job: job})
	beat := b.ok(&WorkOnBackup{Job: job, Node: 1}).ID
	b.refused(CodeConflict, &OpenRestored{job, beat - 1})
	beat = b.ok(&OpenRestored{job, beat}).ID
	if v := volume(); !v.Arriving() || !v.Incomplete() || b.m.State.RestoredWith("nas", "b1") == nil {
		t.Fatalf("after the marks: %+v", v)
	}
	again("arriving")
	refused(&OpenRestored{job, beat})

	// Hosts use it. Commands that need all of it wait, and nothing takes its source away.
	b.ok(see)
	w := *volume()
	w.Record.Epoch = 2 // it was served
	b.m.State.Volumes = replace(b.m.State.Volumes, &w, func(o *Volume) bool { return o.ID == id })
	refused(snapshot, &FillVolume{id, RestoreFilling("nas", "b1"), true}, &CancelOperation{job},
		&RemoveBackupTarget{"nas"}, promote())
	if j := b.m.State.BackupJob(b.ok(&BeginRestore{"nas", "b1", id, true}).ID); j.ID != job || !j.SkipLost {
		t.Errorf("asked to skip what is lost: %+v", j)
	}

	// A copy that was out of sync when the last block came may have marks for as long.
	b.ok(&EndBackupJob{Job: job, Beat: beat})
	if v := volume(); v.Incomplete() || v.Filling == "" || b.m.State.RestoredWith("nas", "b1") != nil {
		t.Errorf("with a stale copy: %+v", v)
	}
	again("arrived")
	refused(promote(), &FillVolume{id, "import", false})
	b.ok(snapshot)
	in := make([]replication.NodeID, 0, nodes)
	for _, r := range volume().Record.Replicas {
		in = append(in, r.Node)
	}
	b.ok(&ChangeRecord{Change: replication.Change{Volume: id, Expect: 2, Owner: 1, InSync: in, By: 1, Grow: 2,
		GrowReplica: volume().Record.Replicas[1].ID, GrowIncarnation: b.m.State.Node(2).Incarnation}})
	if v := volume(); v.Filling != "" {
		t.Errorf("with all copies in sync: %+v", v)
	}
}

// A volume that comes back from the trash goes on. The backup that it still needs stays meanwhile.
func TestArrivalAfterDeletion(t *testing.T) {
	b := newBench(t)
	id, job := b.marked(1, 2)
	b.ok(&OpenRestored{job, b.ok(&WorkOnBackup{Job: job, Node: 1}).ID})
	w := *b.m.State.Volume(id)
	w.Record.Epoch = 2
	b.m.State.Volumes = replace(b.m.State.Volumes, &w, func(o *Volume) bool { return o.ID == id })
	b.ok(&TrashVolume{Volume: id})
	if v := b.m.State.RestoredWith("nas", "b1"); v == nil || v.ID != id {
		t.Errorf("nothing keeps its backup: %+v", v)
	}
	b.refused(CodeRefused, &RemoveBackupTarget{"nas"})
	b.ok(&RestoreVolume{id, "vm"})
	if j := b.m.State.restoring(id); j == nil || j.ID == job || j.Backup != "b1" {
		t.Errorf("the job is %+v", j)
	}
}

// The names of stages are no names of contents that callers choose.
func TestStagesAreNoContents(t *testing.T) {
	b := newBench(t)
	for _, stage := range []string{stageArriving, stageArrived} {
		x := volumeCommand("vm")
		x.AnyHost, x.Filling = false, RestoreFilling("nas", "b1")+stage
		b.refused(CodeInvalid, x)
	}
	id := vol.ID(b.ok(volumeCommand("vm")).ID)
	b.ok(&SetVolumeHosts{Volume: id})
	b.refused(CodeInvalid, &FillVolume{id, MarkedFilling("nas", "b1"), false})
	if v := (&Volume{Filling: "import" + stageArriving}); v.Arriving() || !v.Incomplete() ||
		!strings.Contains(v.whole().Text, "import") {
		t.Errorf("%+v", v.whole())
	}
	if need := NeedsLevel(&OpenRestored{}); need != LevelFilling {
		t.Errorf("a cluster of level %d would take it", need)
	}
}
