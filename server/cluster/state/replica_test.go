package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// wide is a bench with data nodes a, b, d and e, a witness, and one volume that is
// in sync on a, its owner, and b.
func wide(t testing.TB) (*bench, vol.ID) {
	b := newBench(t)
	for _, id := range []byte{4, 5} {
		b.ok(&CreateToken{JoinToken{Hash: [32]byte{id}, Role: RoleData, Expires: day.Add(time.Hour)}})
		b.ok(joinCommand(id))
		b.ok(&Start{Node: replication.NodeID(id), Addresses: b.m.State.Node(replication.NodeID(id)).Addresses,
			Version: "v"})
	}
	id := vol.ID(b.ok(volumeCommand("vm1")).ID)
	b.grow(id, 2)
	return b, id
}

func (b *bench) record(id vol.ID) *replication.Record { return &b.m.State.Volume(id).Record }

// grow brings a replica into sync.
func (b *bench) grow(id vol.ID, n replication.NodeID) {
	b.t.Helper()
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: r.Owner,
		InSync: append(slices.Clone(r.InSync), n), By: r.Owner,
		Grow: n, GrowReplica: r.Replicas[replicaOn(r, n)].ID, GrowIncarnation: b.m.State.Node(n).Incarnation}})
}

// own makes a member of the in-sync set the owner.
func (b *bench) own(id vol.ID, n replication.NodeID) {
	b.t.Helper()
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: n, InSync: r.InSync, By: r.Owner}})
}

func (b *bench) add(id vol.ID, n, replaces replication.NodeID) *Operation {
	b.t.Helper()
	r := b.ok(&AddReplica{Volume: id, Expect: b.record(id).Epoch, Node: n,
		ID: replication.ReplicaID{byte(n), byte(b.n)}, Replaces: replaces})
	return b.m.State.Operation(r.ID)
}

func TestAddAndRemoveReplica(t *testing.T) {
	b, id := wide(t)
	epoch := b.record(id).Epoch
	o := b.add(id, 4, 0)
	r := b.record(id)
	if o == nil || !o.Running() || r.Epoch != epoch+1 || len(r.Replicas) != 3 ||
		!slices.Equal(r.InSync, []replication.NodeID{1, 2}) {
		t.Fatalf("%+v, %+v", o, r)
	}
	// An owner's change from before the replica came is decided against.
	if got := b.do(&ChangeRecord{replication.Change{Volume: id, Expect: epoch, Owner: 1, InSync: []replication.NodeID{1},
		By: 1}}); got.Code != CodeConflict {
		t.Errorf("%+v", got)
	}
	b.grow(id, 4)
	if o = b.m.State.Operation(o.ID); o.State != OperationDone || o.Ended.IsZero() {
		t.Errorf("%+v", o)
	}
	remove := func(n replication.NodeID) Result {
		return b.do(&RemoveReplica{id, b.record(id).Epoch, n})
	}
	if got := remove(1); got.Code != CodeRefused || !strings.Contains(got.Text, "owns") {
		t.Errorf("the owner's replica: %+v", got)
	}
	if got := b.do(&RemoveReplica{id, b.record(id).Epoch - 1, 2}); got.Code != CodeConflict {
		t.Errorf("an old epoch: %+v", got)
	}
	if got := remove(5); got.Code != CodeNotFound {
		t.Errorf("no replica: %+v", got)
	}
	if got := remove(2); got.Code != CodeOK {
		t.Errorf("%+v", got)
	}
	if r = b.record(id); !slices.Equal(r.InSync, []replication.NodeID{1, 4}) || len(r.Replicas) != 2 {
		t.Errorf("%+v", r)
	}
	if got := remove(4); got.Code != CodeOK {
		t.Errorf("%+v", got)
	}
	if got := remove(1); got.Code != CodeRefused || !strings.Contains(got.Text, "last good copy") {
		t.Errorf("the last copy: %+v", got)
	}
	// It comes back as another replica, and a proposal for the one before finds none.
	old := replicaID(b.m.State.Volume(id).UUID, 2)
	b.add(id, 2, 0)
	r = b.record(id)
	if got := b.do(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: 1,
		InSync: []replication.NodeID{1, 2}, By: 1, Grow: 2, GrowReplica: old,
		GrowIncarnation: 1}}); got.Code != CodeConflict {
		t.Errorf("the replica of before enters the set: %+v", got)
	}
}

func TestAddReplicaRefusals(t *testing.T) {
	fresh := replication.ReplicaID{0xff}
	for _, tt := range []struct {
		what string
		x    AddReplica
		want code
		prep func(*bench, vol.ID)
	}{
		{what: "no volume", x: AddReplica{Volume: 9, Node: 4, ID: fresh}, want: CodeNotFound},
		{what: "no node", x: AddReplica{Node: 9, ID: fresh}, want: CodeNotFound},
		{what: "a witness", x: AddReplica{Node: 3, ID: fresh}, want: CodeInvalid},
		{what: "twice", x: AddReplica{Node: 2, ID: fresh}, want: CodeExists},
		{what: "without an id", x: AddReplica{Node: 4}, want: CodeInvalid},
		{what: "another epoch", x: AddReplica{Node: 4, ID: fresh, Expect: 99}, want: CodeConflict},
		{what: "replaces none", x: AddReplica{Node: 4, ID: fresh, Replaces: 5}, want: CodeNotFound},
		{what: "drained", x: AddReplica{Node: 4, ID: fresh}, want: CodeRefused, prep: func(b *bench, _ vol.ID) {
			b.ok(&DrainNode{4, true})
		}},
		{what: "in maintenance", x: AddReplica{Node: 4, ID: fresh}, want: CodeRefused,
			prep: func(b *bench, _ vol.ID) { b.ok(&SetMode{Node: 4, Mode: ModeMaintenance}) }},
		{what: "evacuated", x: AddReplica{Node: 4, ID: fresh}, want: CodeRefused, prep: func(b *bench, _ vol.ID) {
			b.ok(&SetMode{Node: 4, Mode: ModeEvacuating})
		}},
		{what: "a fourth", x: AddReplica{Node: 5, ID: fresh}, want: CodeRefused, prep: func(b *bench, id vol.ID) {
			b.add(id, 4, 0)
		}},
		{what: "moved twice", x: AddReplica{Node: 5, ID: fresh, Replaces: 2}, want: CodeExists,
			prep: func(b *bench, id vol.ID) { b.add(id, 4, 2) }},
	} {
		b, id := wide(t)
		if tt.prep != nil {
			tt.prep(b, id)
		}
		x := tt.x
		if x.Volume == 0 {
			x.Volume = id
		}
		if x.Expect == 0 {
			x.Expect = b.record(id).Epoch
		}
		before := b.record(id).Epoch
		if r := b.do(&x); r.Code != tt.want || r.Text == "" || b.record(id).Epoch != before {
			t.Errorf("%s: code %d (%s), want %d", tt.what, r.Code, r.Text, tt.want)
		}
	}
}

// A node that joins gives a second copy to what has only one for want of nodes, and not to
// what is to have one.
func TestJoinMirrors(t *testing.T) {
	b := &bench{t: t, m: NewMachine(new(State))}
	b.ok(initCommand())
	single := volumeCommand("single")
	single.Copies = 1
	id := vol.ID(b.ok(single).ID)
	early := vol.ID(b.ok(volumeCommand("early")).ID)
	group := vol.ID(b.ok(&TakeSnapshots{Name: "s1", Volumes: []vol.ID{id}}).ID)
	b.ok(&SnapshotsTaken{group})
	clone := vol.ID(b.ok(cloneCommand("clone", group)).ID)
	b.ok(joinCommand(2))
	for id, want := range map[vol.ID]int{id: 1, clone: 1, early: 2} {
		if r := b.record(id); len(r.Replicas) != want {
			t.Errorf("volume %s has %d replicas, not %d", b.m.State.Volume(id).Name, len(r.Replicas), want)
		}
	}
	// A volume that was given a second copy gets another one for a node that was lost.
	b.add(id, 2, 0)
	b.ok(&RemoveNode{2})
	b.ok(&CreateToken{JoinToken{Hash: [32]byte{4}, Role: RoleData, Expires: day.Add(time.Hour)}})
	b.ok(joinCommand(4))
	if r := b.record(id); len(r.Replicas) != 2 {
		t.Errorf("%+v", r)
	}
}

// The first epoch is that of an owner that has not begun.
func TestAddReplicaToNewVolume(t *testing.T) {
	b, _ := wide(t)
	id := vol.ID(b.ok(volumeCommand("vm2")).ID)
	free := []replication.NodeID{1, 2, 4, 5}
	free = slices.DeleteFunc(free, func(n replication.NodeID) bool { return replicaOn(b.record(id), n) >= 0 })
	b.add(id, free[0], 0)
	if r := b.record(id); r.Epoch != 1 || len(r.Replicas) != 3 {
		t.Errorf("%+v", r)
	}
	b.ok(&RemoveReplica{id, 1, free[0]})
	if r := b.record(id); r.Epoch != 1 || len(r.Replicas) != 2 {
		t.Errorf("%+v", r)
	}
	if r := b.do(&Promote{Volume: id, Expect: 1, Node: b.record(id).Replicas[0].Node,
		Lineage: uuid.UUID{1}}); r.Code != CodeRefused {
		t.Errorf("%+v", r)
	}
}

// A move ends when the replica that goes is taken off; a cancelled one leaves the
// volume as it was.
func TestMoveReplica(t *testing.T) {
	b, id := wide(t)
	o := b.add(id, 4, 2)
	b.grow(id, 4)
	if o = b.m.State.Operation(o.ID); !o.Running() || o.Kind != OperationMove {
		t.Fatalf("%+v", o)
	}
	b.ok(&RemoveReplica{id, b.record(id).Epoch, 2})
	if o = b.m.State.Operation(o.ID); o.State != OperationDone {
		t.Errorf("%+v", o)
	}

	o = b.add(id, 5, 1)
	b.ok(&CancelOperation{o.ID})
	if o = b.m.State.Operation(o.ID); o.State != OperationCancelled || replicaOn(b.record(id), 5) >= 0 {
		t.Errorf("%+v, %+v", o, b.record(id))
	}
	if r := b.do(&CancelOperation{o.ID}); r.Code != CodeRefused {
		t.Errorf("%+v", r)
	}
	if r := b.do(&CancelOperation{99}); r.Code != CodeNotFound {
		t.Errorf("%+v", r)
	}
	o = b.add(id, 5, 1)
	b.grow(id, 5)
	b.own(id, 5)
	if r := b.do(&CancelOperation{o.ID}); r.Code != CodeRefused {
		t.Errorf("the new replica owns already: %+v", r)
	}
	// A node that goes, and a volume that goes, end what hangs on them.
	p := b.add(id, 2, 4)
	b.ok(&RemoveNode{2})
	if p = b.m.State.Operation(p.ID); p.State != OperationFailed {
		t.Errorf("%+v", p)
	}
	b.ok(&DeleteVolume{Volume: id})
	if o = b.m.State.Operation(o.ID); o.State != OperationFailed || o.Text == "" {
		t.Errorf("%+v", o)
	}
}

// A replica that is taken away before it has come takes with it the move that was to
// drop it: nothing is left to be dropped, and the new one stays.
func TestCancelBehindMove(t *testing.T) {
	b, id := wide(t)
	add := b.add(id, 4, 0)
	move := b.add(id, 5, 4)
	b.ok(&CancelOperation{add.ID})
	if o := b.m.State.Operation(move.ID); o.State != OperationDone {
		t.Errorf("the replica that was to go is gone: %+v", o)
	}
	if replicaOn(b.record(id), 5) < 0 {
		t.Errorf("the replica that came is gone: %+v", b.record(id))
	}
	checkState(t, b.m.State)
}

// The time at which a replica fell out of sync tells which writes it has missed.
func TestReplicaHistory(t *testing.T) {
	b, id := wide(t)
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
	left := b.m.State.Volume(id).Left
	if len(left) != 1 || left[0].Node != 2 || left[0].Epoch != b.record(id).Epoch || left[0].Time.IsZero() {
		t.Errorf("%+v", left)
	}
	b.grow(id, 2)
	if left := b.m.State.Volume(id).Left; len(left) != 0 {
		t.Errorf("%+v", left)
	}
}

func TestNodeModes(t *testing.T) {
	b, id := wide(t)
	// b has the only other copy: a may go, then b may not.
	b.ok(&SetMode{Node: 1, Mode: ModeMaintenance})
	if n := b.m.State.Node(1); n.Mode != ModeMaintenance || !n.Draining || n.ModeSince.IsZero() || n.Stays() {
		t.Errorf("%+v", n)
	}
	if r := b.do(&SetMode{Node: 2, Mode: ModeMaintenance}); r.Code != CodeRefused ||
		!strings.Contains(r.Text, "vm1") {
		t.Errorf("the last copy may go: %+v", r)
	}
	b.ok(&SetMode{Node: 2, Mode: ModeMaintenance, Force: true})
	b.ok(&SetMode{Node: 2, Mode: ModeServing})
	b.ok(&SetMode{Node: 1, Mode: ModeServing})
	if n := b.m.State.Node(1); n.Mode != ModeServing || n.Draining || !n.ModeSince.IsZero() {
		t.Errorf("%+v", n)
	}
	b.ok(&SetMode{Node: 3, Mode: ModeMaintenance}) // the witness has nothing to drain
	if n := b.m.State.Node(3); n.Draining {
		t.Errorf("%+v", n)
	}
	for _, tt := range []struct {
		x    SetMode
		want code
	}{
		{SetMode{Node: 9, Mode: ModeMaintenance}, CodeNotFound},
		{SetMode{Node: 3, Mode: ModeEvacuating}, CodeInvalid},
		{SetMode{Node: 1, Mode: ModeEvacuating, To: 1}, CodeInvalid},
		{SetMode{Node: 1, Mode: ModeEvacuating, To: 3}, CodeInvalid},
		{SetMode{Node: 1, Mode: 9}, CodeInvalid},
	} {
		if r := b.do(&tt.x); r.Code != tt.want {
			t.Errorf("%+v: %+v", tt.x, r)
		}
	}
	b.ok(&SetMode{Node: 1, Mode: ModeEvacuating, To: 5})
	// New volumes go elsewhere.
	rec := b.record(vol.ID(b.ok(volumeCommand("vm2")).ID))
	if replicaOn(rec, 1) >= 0 {
		t.Errorf("a new volume on a node that is evacuated: %+v", rec)
	}
	b.add(id, 5, 1)
	b.ok(&RemoveNode{5})
	if n := b.m.State.Node(1); n.EvacuateTo != 0 {
		t.Errorf("%+v", n)
	}
}

func TestQuorumSettings(t *testing.T) {
	quorum := func(m QuorumMode, n replication.NodeID) Command {
		return &SetSettings{Quorum: true, Settings: Settings{Quorum: m, Preferred: n}}
	}
	b := newBench(t) // a, b and a witness
	for _, tt := range []struct {
		x    Command
		want code
	}{
		{quorum(QuorumWitness, 0), CodeOK}, {quorum(QuorumMajority, 0), CodeRefused},
		{quorum(QuorumPreferred, 3), CodeInvalid},
		{quorum(QuorumPreferred, 0), CodeInvalid}, {quorum(QuorumWitness, 1), CodeInvalid}, {quorum(9, 0), CodeInvalid},
		{quorum(QuorumPreferred, 2), CodeOK},
		{&SetSettings{Balance: true, Settings: Settings{BalanceAfter: 1 << 30}}, CodeInvalid},
		{&SetSettings{Balance: true, Settings: Settings{BalanceOff: true, BalanceAfter: 5}}, CodeOK},
	} {
		if r := b.do(tt.x); r.Code != tt.want {
			t.Errorf("%+v: %+v", tt.x, r)
		}
	}
	if s := b.m.State.Settings; s != (Settings{BalanceOff: true, BalanceAfter: 5, Quorum: QuorumPreferred,
		Preferred: 2}) {
		t.Errorf("%+v", s)
	}
	b.ok(&RemoveNode{2})
	if s := b.m.State.Settings; s != (Settings{BalanceOff: true, BalanceAfter: 5}) {
		t.Errorf("a removed node is preferred: %+v", s)
	}
	if r := b.do(quorum(QuorumWitness, 0)); r.Code != CodeRefused {
		t.Errorf("a witness beside one data node: %+v", r)
	}
}

func TestPromote(t *testing.T) {
	b, id := wide(t)
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
	r = b.record(id)
	old := slices.Clone(r.Replicas)
	x := func(f func(*Promote)) *Promote {
		x := &Promote{Volume: id, Expect: r.Epoch, Node: 2, Lineage: uuid.UUID{1},
			Others: []replication.Replica{{Node: 1, ID: replication.ReplicaID{0xee}}}, Why: "b stood at operation 7."}
		f(x)
		return x
	}
	for what, bad := range map[string]struct {
		x    *Promote
		want code
	}{
		"an old epoch":       {x(func(x *Promote) { x.Expect-- }), CodeConflict},
		"no replica":         {x(func(x *Promote) { x.Node = 4 }), CodeNotFound},
		"the only good copy": {x(func(x *Promote) { x.Node = 1; x.Others[0].Node = 2 }), CodeRefused},
		"no lineage":         {x(func(x *Promote) { x.Lineage = uuid.Nil() }), CodeInvalid},
		"others keep theirs": {x(func(x *Promote) { x.Others = nil }), CodeInvalid},
		"an id twice":        {x(func(x *Promote) { x.Others[0].ID = old[1].ID }), CodeInvalid},
	} {
		if got := b.do(bad.x); got.Code != bad.want {
			t.Errorf("%s: %+v", what, got)
		}
	}
	b.ok(x(func(*Promote) {}))
	v := b.m.State.Volume(id)
	if r = &v.Record; r.Owner != 2 || !slices.Equal(r.InSync, []replication.NodeID{2}) || !r.Forced ||
		v.Lineage != (uuid.UUID{1}) ||
		r.Replicas[0].ID == old[0].ID || r.Replicas[1].ID != old[1].ID || len(v.Left) != 0 {
		t.Errorf("%+v", v)
	}
	if e := b.m.State.Events[len(b.m.State.Events)-1]; e.Code != "volume-promoted" || e.Severity != Error ||
		!strings.Contains(e.Text, "b stood at operation 7.") {
		t.Errorf("%+v", e)
	}
	// The old owner's changes are over.
	if got := b.do(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch - 1, Owner: 1,
		InSync: []replication.NodeID{1}, By: 1}}); got.Code != CodeConflict {
		t.Errorf("%+v", got)
	}
}

// Level 1 is what the version before knows: nothing newer is applied or written
// until every member is known to read it.
func TestFeatureLevel(t *testing.T) {
	b := &bench{t: t, m: NewMachine(new(State))}
	x := initCommand()
	x.Cluster.FeatureLevel = 1
	b.ok(x)
	b.ok(joinCommand(2))
	b.ok(&Start{Node: 1, Addresses: x.Node.Addresses, Version: "v"})
	id := vol.ID(b.ok(volumeCommand("vm1")).ID)
	b.grow(id, 2)
	r := b.record(id)
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: r.Owner,
		InSync: []replication.NodeID{r.Owner}, By: r.Owner}})
	if v := b.m.State.Volume(id); v.Preferred != 0 || len(v.Left) != 0 {
		t.Errorf("what version 2 cannot hold: %+v", v)
	}
	for _, x := range []Command{&SetMode{Node: 1}, &SetSettings{}, &Prefer{id, 1}, &AddReplica{Volume: id},
		&Promote{Volume: id}} {
		if r := b.do(x); r.Code != CodeRefused || !strings.Contains(r.Text, "upgrade plan") {
			t.Errorf("%T: %+v", x, r)
		}
	}
	for _, who := range [][]Asked{nil, {{1, 1}}, {{1, 0}, {2, 0}}} {
		if r := b.do(&RaiseLevel{2, who}); r.Code != CodeRefused {
			t.Errorf("asked %v: %+v", who, r)
		}
	}
	b.ok(&RaiseLevel{2, []Asked{{1, 1}, {2, 0}}})
	b.ok(&RaiseLevel{2, nil})
	b.ok(&Prefer{id, 2})
	rate := &SetSettings{Resync: true, Settings: Settings{ResyncRate: 200}}
	if r := b.do(rate); r.Code != CodeRefused || !strings.Contains(r.Text, "upgrade plan") {
		t.Errorf("a resync rate on level 2: %+v", r)
	}
	b.ok(&RaiseLevel{3, []Asked{{1, 1}, {2, 0}}})
	b.ok(rate)
	if s := b.m.State.Settings; s.ResyncRate != 200 {
		t.Errorf("settings %+v", s)
	}
	for _, wrong := range []uint32{1, 9, 1<<20 + 1} {
		if r := b.do(&SetSettings{Resync: true, Settings: Settings{ResyncRate: wrong}}); r.Code != CodeInvalid {
			t.Errorf("rate %d: %+v", wrong, r)
		}
	}
	away := &Start{Node: 2, Addresses: Addresses{Sync: "10.0.0.2:7", Management: "10.1.0.2:7"}, Version: "v"}
	if r := b.do(away); r.Code != CodeRefused || !strings.Contains(r.Text, "upgrade plan") {
		t.Errorf("a management address on level 3: %+v", r)
	}
	b.ok(&RaiseLevel{4, []Asked{{1, 1}, {2, 0}}})
	b.ok(away)
	b.ok(&RaiseLevel{6, []Asked{{1, 1}, {2, 1}}})
	b.ok(&SetSettings{Rebuild: true, Settings: Settings{RebuildOff: true, RebuildAfter: 60}})
	if r := b.do(&SetSettings{Rebuild: true, Settings: Settings{RebuildAfter: 1 << 30}}); r.Code != CodeInvalid {
		t.Errorf("rebuilt after an age: %+v", r)
	}
	if s := b.m.State.Settings; !s.RebuildOff || s.RebuildAfter != 60 {
		t.Errorf("settings %+v", s)
	}
	b.ok(&RaiseLevel{11, []Asked{{1, 1}, {2, 1}}})
	b.ok(&SetSettings{Latency: true, Settings: Settings{ResyncLatency: 5}})
	if got := b.m.State.Settings.ResyncWait(); got != 5*time.Millisecond {
		t.Errorf("hosts wait for resyncs up to %s", got)
	}
	if r := b.do(&SetSettings{Latency: true, Settings: Settings{ResyncLatency: 1001}}); r.Code != CodeInvalid {
		t.Errorf("a latency of 1001 ms: %+v", r)
	}
	b.ok(&SetSettings{Latency: true})
	if got := b.m.State.Settings.ResyncWait(); got != replication.BearableLatency {
		t.Errorf("hosts wait for resyncs up to %s by default", got)
	}
	b.ok(&SetSettings{Resync: true})
	if b.m.State.Settings.ResyncRate != 0 {
		t.Errorf("settings %+v", b.m.State.Settings)
	}
}

// The answers that nodes give each other are read in the form of either version.
func TestMessageVersions(t *testing.T) {
	_, id := wide(t)
	for _, version := range []byte{2, 3, 4, 5, 6} {
		want := Result{Code: CodeConflict, Text: "no", ID: 4, Index: 7, Record: replication.Record{Volume: id, Epoch: 3,
			Owner: 1, InSync: []replication.NodeID{1}}}
		var got Result
		if err := DecodeMessage(must(encodeVersion(&want, version))(t), &got); err != nil ||
			fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("version %d: %+v, %v", version, got, err)
		}
	}
	if err := DecodeMessage([]byte{1, 2}, new(Result)); !errors.Is(err, ErrEncoding) {
		t.Error(err)
	}
}
