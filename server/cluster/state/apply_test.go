package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

var day = time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC)

// must returns v of a call that may not fail.
func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// bench applies commands to a machine, one index and one second after another.
type bench struct {
	t testing.TB
	m *Machine
	n uint64
}

func (b *bench) do(x Command) Result { b.t.Helper(); return b.by(1, x) }

func (b *bench) by(node replication.NodeID, x Command) Result {
	b.t.Helper()
	env := Envelope{Now: day.Add(time.Duration(b.n) * time.Second), By: node}
	binary.BigEndian.PutUint64(env.Request[:], b.n+1)
	return b.exactly(env, x)
}

func (b *bench) exactly(env Envelope, x Command) Result {
	b.t.Helper()
	data, err := EncodeCommand(env, x)
	if err != nil {
		b.t.Fatal(err)
	}
	b.n++
	r, err := b.m.Apply(b.n, data)
	if err != nil {
		b.t.Fatal(err)
	}
	checkState(b.t, b.m.State)
	return r
}

func (b *bench) ok(x Command) Result {
	b.t.Helper()
	r := b.do(x)
	if r.Code != CodeOK {
		b.t.Fatalf("%T: %s", x, r.Text)
	}
	return r
}

func initCommand() *Init {
	return &Init{
		Cluster: ClusterInfo{Name: "lab", UUID: uuid.UUID{1}, Created: day, Target: "iqn.2026-11.io.twinsan:lab",
			FeatureLevel: FeatureLevel, CA: []byte("ca")},
		Node: Node{ID: 1, Name: "a", Role: RoleData, Addresses: Addresses{Sync: "10.0.0.1:7"}, KeyPrint: [32]byte{1},
			Joined: day},
		Tokens: []JoinToken{{Hash: [32]byte{2}, Role: RoleData, Expires: day.Add(time.Hour)},
			{Hash: [32]byte{3}, Role: RoleWitness, Expires: day.Add(time.Hour)}},
	}
}

func joinCommand(id byte) *Join {
	x := &Join{Token: [32]byte{id}, Name: string('a' + rune(id) - 1), Role: RoleData,
		Addresses: Addresses{Sync: fmt.Sprintf("10.0.0.%d:7", id)}, KeyPrint: [32]byte{id}}
	if id == 3 {
		x.Name, x.Role = "w", RoleWitness
	}
	return x
}

// uuidOf returns the same UUID for the same name.
func uuidOf(name string) uuid.UUID {
	sum := sha256.Sum256([]byte(name))
	return uuid.UUID(sum[:])
}

func volumeCommand(name string) *CreateVolume {
	return &CreateVolume{Name: name, UUID: uuidOf(name),
		NAA: [8]byte{0x30, name[0], name[len(name)-1], byte(len(name))}, Serial: name, SizeBytes: 1 << 20,
		BlockBytes: 512, PhysicalBytes: 4096, Thin: true, Dedup: true}
}

// newBench is a cluster of two data nodes and a witness, all started once.
func newBench(t testing.TB) *bench {
	b := &bench{t: t, m: NewMachine(new(State))}
	b.ok(initCommand())
	b.ok(joinCommand(2))
	b.ok(joinCommand(3))
	for id, name := range []string{"a", "b", "w"} {
		b.ok(&Start{Node: replication.NodeID(id + 1), Addresses: b.m.State.NodeNamed(name).Addresses, Version: "v"})
	}
	return b
}

// checkState checks what must hold in every state.
func checkState(t testing.TB, s *State) {
	t.Helper()
	names, luns, ids := map[string]bool{}, map[uint16]bool{}, map[vol.ID]bool{}
	for i, v := range s.Volumes {
		r := &v.Record
		if ids[v.ID] || v.ID != r.Volume || v.ID >= s.nextVolume || i > 0 && s.Volumes[i-1].ID >= v.ID {
			t.Errorf("volume id %d", v.ID)
		}
		ids[v.ID] = true
		if r.Deleted {
			if r.Owner != 0 || len(r.InSync) != 0 || len(r.Replicas) == 0 {
				t.Errorf("deleted volume %s: %+v", v.Name, r)
			}
			continue
		}
		if names[v.Name] || luns[v.LUN] {
			t.Errorf("name %s or LUN %d taken twice", v.Name, v.LUN)
		}
		names[v.Name], luns[v.LUN] = true, true
		if !r.Has(r.Owner) || !slices.IsSorted(r.InSync) {
			t.Errorf("volume %s: owner %d, in sync %v", v.Name, r.Owner, r.InSync)
		}
		for _, n := range r.InSync {
			if !slices.ContainsFunc(r.Replicas, func(p replication.Replica) bool { return p.Node == n }) {
				t.Errorf("volume %s: %d is in sync and has no replica", v.Name, n)
			}
		}
		for _, p := range r.Replicas {
			if n := s.Node(p.Node); n == nil || n.Role != RoleData {
				t.Errorf("volume %s: replica on node %d", v.Name, p.Node)
			}
		}
		if v.Preferred != 0 && s.Node(v.Preferred) == nil || len(r.Replicas) > maxCopies+1 {
			t.Errorf("volume %s: preferred %d, %d replicas", v.Name, v.Preferred, len(r.Replicas))
		}
		held := map[replication.ReplicaID]bool{}
		for _, p := range r.Replicas {
			if held[p.ID] {
				t.Errorf("volume %s: two replicas of one id", v.Name)
			}
			held[p.ID] = true
		}
		for _, l := range v.Left {
			if r.Has(l.Node) || replicaOn(r, l.Node) < 0 || l.Epoch > r.Epoch {
				t.Errorf("volume %s: %+v has left, in sync %v", v.Name, l, r.InSync)
			}
		}
		for _, h := range v.ReadOnly {
			if !slices.Contains(v.Hosts, h) {
				t.Errorf("volume %s: %s may read what it does not see", v.Name, h)
			}
		}
		if !slices.IsSorted(v.Hosts) || !slices.IsSorted(v.ReadOnly) {
			t.Errorf("volume %s: hosts %v, read-only %v", v.Name, v.Hosts, v.ReadOnly)
		}
		for _, h := range v.Hosts {
			if s.Host(h) == nil {
				t.Errorf("volume %s: host %s", v.Name, h)
			}
		}
	}
	checkSnapshots(t, s)
	checkTrash(t, s)
	initiators := map[string]bool{}
	for _, h := range s.Hosts {
		for _, i := range h.Initiators {
			if initiators[i] {
				t.Errorf("initiator %s twice", i)
			}
			initiators[i] = true
		}
	}
	for _, n := range s.Nodes {
		if n.ID >= s.nextNode {
			t.Errorf("node %d", n.ID)
		}
	}
	for i, e := range s.Events {
		if i > 0 && e.Number <= s.Events[i-1].Number ||
			len(s.Events)-i < min(keepEvents, len(s.Events)) && e.Number != s.Events[i-1].Number+1 {
			t.Errorf("event %d after %d", e.Number, s.Events[i-1].Number)
		}
	}
	running := 0
	for i, o := range s.Operations {
		if o.ID > s.nextOperation || i > 0 && o.ID <= s.Operations[i-1].ID || o.Running() != o.Ended.IsZero() {
			t.Errorf("operation %+v", o)
		}
		if !o.Running() {
			continue
		}
		running++
		v := s.Volume(o.Volume)
		if o.Kind >= OperationBackup {
			if v == nil || v.Record.Deleted || s.BackupJob(o.ID) == nil {
				t.Errorf("operation %d of volume %d runs without a job", o.ID, o.Volume)
			}
			continue
		}
		if v == nil || v.Record.Deleted || replicaOn(&v.Record, o.To) < 0 || o.Kind == OperationMove &&
			replicaOn(&v.Record, o.From) < 0 || o.Kind == OperationAdd && v.Record.Has(o.To) {
			t.Errorf("operation %+v runs on %+v", o, v)
		}
	}
	for _, j := range s.BackupJobs {
		if o := s.Operation(j.ID); o == nil || !o.Running() {
			t.Errorf("job %d cannot be cancelled: its operation is %+v", j.ID, o)
		}
	}
	if len(s.Operations)-running > keepOperations+1 {
		t.Errorf("%d operations are kept", len(s.Operations))
	}
	if len(s.Events) > 2*keepEvents || len(s.requests) > 2*keepRequests || len(s.Tokens) > maxTokens {
		t.Errorf("unbounded: %d events, %d requests, %d tokens", len(s.Events), len(s.requests), len(s.Tokens))
	}
}

func TestApplyRefusals(t *testing.T) {
	join := func(f func(*Join)) Command { x := joinCommand(4); x.Token = [32]byte{4}; f(x); return x }
	changed := func(f func(*CreateVolume)) Command { x := volumeCommand("new"); f(x); return x }
	host := func(f func(*Host)) Command {
		h := Host{Name: "new", Initiators: []string{"iqn.new"}}
		f(&h)
		return &AddHost{h}
	}
	tests := []struct {
		what string
		x    Command
		want code
	}{
		{"init twice", initCommand(), CodeExists},
		{"unknown token", join(func(x *Join) { x.Token = [32]byte{9} }), CodeToken},
		{"used token", join(func(x *Join) { x.Token = [32]byte{2} }), CodeToken},
		{"expired token", join(func(x *Join) { x.Token = [32]byte{5} }), CodeToken},
		{"token for another role", join(func(x *Join) { x.Role = RoleWitness }), CodeToken},
		{"node name taken", join(func(x *Join) { x.Name = "a" }), CodeExists},
		{"node name malformed", join(func(x *Join) { x.Name = "A b" }), CodeInvalid},
		{"node address taken", join(func(x *Join) { x.Addresses.Sync = "10.0.0.1:7" }), CodeExists},
		{"node address malformed", join(func(x *Join) { x.Addresses.Sync = "10.0.0.1" }), CodeInvalid},
		{"portal malformed", join(func(x *Join) { x.Addresses.Portals = []string{"x"} }), CodeInvalid},
		{"node key taken", join(func(x *Join) { x.KeyPrint = [32]byte{1} }), CodeExists},
		{"second witness", join(func(x *Join) { x.Token = [32]byte{6}; x.Role = RoleWitness }), CodeRefused},
		{"start of a stranger", &Start{Node: 9, Addresses: Addresses{Sync: "10.0.0.9:7"}}, CodeNotFound},
		{"start at another's address", &Start{Node: 1, Addresses: Addresses{Sync: "10.0.0.2:7"}}, CodeExists},
		{"remove a stranger", &RemoveNode{9}, CodeNotFound},
		{"remove an in-sync node", &RemoveNode{1}, CodeRefused},
		{"volume name taken", changed(func(x *CreateVolume) { x.Name = "vm1" }), CodeExists},
		{"volume name malformed", changed(func(x *CreateVolume) { x.Name = "-" }), CodeInvalid},
		{"volume of no size", changed(func(x *CreateVolume) { x.SizeBytes = 0 }), CodeInvalid},
		{"volume of odd size", changed(func(x *CreateVolume) { x.SizeBytes = 4097 }), CodeInvalid},
		{"volume too large", changed(func(x *CreateVolume) { x.SizeBytes = MaxVolumeBytes + 4096 }), CodeInvalid},
		{"volume of odd blocks", changed(func(x *CreateVolume) { x.BlockBytes = 1024 }), CodeInvalid},
		{"volume without UUID", changed(func(x *CreateVolume) { x.UUID = uuid.Nil() }), CodeInvalid},
		{"volume UUID taken", changed(func(x *CreateVolume) { x.UUID = volumeCommand("vm1").UUID }), CodeExists},
		{"volume for a stranger", changed(func(x *CreateVolume) { x.Hosts = []string{"nobody"} }), CodeNotFound},
		{"delete nothing", &DeleteVolume{Volume: 9}, CodeNotFound},
		{"free what is not deleted", &VolumeFreed{1, 1}, CodeRefused},
		{"shrink", &ResizeVolume{1, 4096}, CodeRefused},
		{"resize to odd size", &ResizeVolume{1, 1<<20 + 1}, CodeInvalid},
		{"resize nothing", &ResizeVolume{9, 1 << 21}, CodeNotFound},
		{"host name taken", host(func(h *Host) { h.Name = "esx" }), CodeExists},
		{"host name malformed", host(func(h *Host) { h.Name = "" }), CodeInvalid},
		{"host without initiator", host(func(h *Host) { h.Initiators = nil }), CodeInvalid},
		{"initiator malformed", host(func(h *Host) { h.Initiators = []string{"new"} }), CodeInvalid},
		{"initiator with space", host(func(h *Host) { h.Initiators = []string{"iqn.a b"} }), CodeInvalid},
		{"initiator in capitals", host(func(h *Host) { h.Initiators = []string{"iqn.A"} }), CodeInvalid},
		{"initiator taken", host(func(h *Host) { h.Initiators = []string{"iqn.esx"} }), CodeExists},
		{"user without secret", host(func(h *Host) { h.User = "u" }), CodeInvalid},
		{"mutual alone", host(func(h *Host) { h.MutualUser, h.MutualSecret = "u", seal.Secret("s") }), CodeInvalid},
		{"remove no host", &RemoveHost{"nobody"}, CodeNotFound},
		{"show to a stranger", &SetVolumeHosts{1, []string{"nobody"}, false}, CodeNotFound},
		{"show nothing", &SetVolumeHosts{9, nil, true}, CodeNotFound},
		{"event without code", &AddEvent{Info, "", "x"}, CodeInvalid},
		{"event without severity", &AddEvent{0, "x", "x"}, CodeInvalid},
		{"token of no role", &CreateToken{JoinToken{Hash: [32]byte{8}, Expires: day.Add(time.Hour)}}, CodeInvalid},
		{"token expired at birth", &CreateToken{JoinToken{Hash: [32]byte{8}, Role: RoleData, Expires: day}},
			CodeInvalid},
		{"token twice", &CreateToken{JoinToken{Hash: [32]byte{4}, Role: RoleData, Expires: day.Add(time.Hour)}},
			CodeExists},
	}
	for _, tt := range tests {
		t.Run(tt.what, func(t *testing.T) {
			b := newBench(t)
			b.ok(volumeCommand("vm1"))
			b.ok(&AddHost{Host{Name: "esx", Initiators: []string{"iqn.esx"}}})
			b.ok(&CreateToken{JoinToken{Hash: [32]byte{4}, Role: RoleData, Expires: day.Add(time.Hour)}})
			b.ok(&CreateToken{JoinToken{Hash: [32]byte{6}, Role: RoleWitness, Expires: day.Add(time.Hour)}})
			b.ok(&CreateToken{JoinToken{Hash: [32]byte{5}, Role: RoleData,
				Expires: day.Add(time.Duration(b.n+1) * time.Second)}})
			before := *b.m.State
			r := b.do(tt.x)
			if r.Code != tt.want || r.Text == "" {
				t.Errorf("code %d (%s), want %d", r.Code, r.Text, tt.want)
			}
			// A refusal leaves nothing but its own trace against repetition.
			after := *b.m.State
			after.Index, after.requests = before.Index, before.requests
			if after.Hash() != before.Hash() {
				t.Error("a refused command changed the state")
			}
		})
	}
}

func TestBeforeInit(t *testing.T) {
	b := &bench{t: t, m: NewMachine(new(State))}
	if r := b.do(volumeCommand("vm1")); r.Code != CodeInvalid {
		t.Errorf("%+v", r)
	}
}

func TestPlacement(t *testing.T) {
	b := newBench(t)
	owners := map[replication.NodeID]int{}
	for i := range 6 {
		r := b.ok(volumeCommand(fmt.Sprintf("vm%d", i)))
		rec := b.m.State.Volume(vol.ID(r.ID)).Record
		if !slices.Equal(rec.InSync, []replication.NodeID{rec.Owner}) || len(rec.Replicas) != 2 ||
			rec.Replicas[0].ID == rec.Replicas[1].ID {
			t.Errorf("record %+v", rec)
		}
		owners[rec.Owner]++
	}
	if owners[1] != 3 || owners[2] != 3 {
		t.Errorf("owners %v", owners)
	}
	// A third data node takes its share; every volume still has two replicas.
	b.ok(&CreateToken{JoinToken{Hash: [32]byte{4}, Role: RoleData, Expires: day.Add(time.Hour)}})
	b.ok(&Join{Token: [32]byte{4}, Name: "c", Role: RoleData, Addresses: Addresses{Sync: "10.0.0.4:7"},
		KeyPrint: [32]byte{4}})
	rec := b.m.State.Volume(vol.ID(b.ok(volumeCommand("vm6")).ID)).Record
	if rec.Owner != 4 || rec.Replicas[0].Node != 1 || rec.Replicas[1].Node != 4 {
		t.Errorf("record %+v", rec)
	}
}

func TestVolumeLife(t *testing.T) {
	b := newBench(t)
	b.ok(&AddHost{Host{Name: "esx", Initiators: []string{"iqn.esx"}}})
	id := vol.ID(b.ok(volumeCommand("vm1")).ID)
	b.ok(volumeCommand("vm2"))
	b.ok(&SetVolumeHosts{id, []string{"esx", "esx"}, false})
	if v := b.m.State.Volume(id); !slices.Equal(v.Hosts, []string{"esx"}) {
		t.Errorf("hosts %v", v.Hosts)
	}
	b.ok(&RemoveHost{"esx"})
	if v := b.m.State.Volume(id); len(v.Hosts) != 0 {
		t.Errorf("hosts %v", v.Hosts)
	}
	b.ok(&DeleteVolume{Volume: id})
	// A change that was on its way when the volume was deleted is decided against.
	if r := b.do(&ChangeRecord{replication.Change{Volume: id, Expect: 1, Owner: 1,
		InSync: []replication.NodeID{1}}}); r.Code != CodeConflict || !r.Record.Deleted {
		t.Errorf("%+v", r)
	}
	// Its name is free at once.
	again := b.ok(&CreateVolume{Name: "vm1", UUID: uuid.UUID{7}, NAA: [8]byte{7}, SizeBytes: 4096, BlockBytes: 4096,
		PhysicalBytes: 4096})
	if v := b.m.State.VolumeNamed("vm1"); v.LUN != 2 || uint64(v.ID) != again.ID || v.ID == id {
		t.Errorf("%+v", v)
	}
	b.by(1, &VolumeFreed{id, 1})
	b.by(1, &VolumeFreed{id, 1})
	if b.m.State.Volume(id) == nil {
		t.Error("gone while a replica is left")
	}
	b.by(2, &VolumeFreed{id, 2})
	if b.m.State.Volume(id) != nil {
		t.Error("still there")
	}
	b.ok(&VolumeFreed{id, 2})
}

// A host may not have noticed that a volume is gone, and have writes for it in its queues: the
// next one does not come to the same address.
func TestLUNsAreNotReused(t *testing.T) {
	b := newBench(t)
	last := -1
	for i := range 3 * lunsInTurn {
		v := b.m.State.Volume(vol.ID(b.ok(volumeCommand("vm1")).ID))
		if want := (last + 1) % lunsInTurn; int(v.LUN) != want {
			t.Fatalf("volume %d has LUN %d, not %d", i, v.LUN, want)
		}
		last = int(v.LUN)
		if i == 4 {
			b.m = NewMachine(must(Unmarshal(must(b.m.State.Marshal())(t)))(t))
		}
		b.ok(&DeleteVolume{Volume: v.ID})
		for _, p := range v.Record.Replicas {
			b.ok(&VolumeFreed{v.ID, p.Node})
		}
	}
	// Those in use are passed over, and beyond the turn there is room as well.
	seen := map[uint16]bool{}
	for i := range lunsInTurn + 3 {
		x := volumeCommand(fmt.Sprintf("n%d", i))
		binary.BigEndian.PutUint64(x.NAA[:], uint64(i+1))
		lun := b.m.State.Volume(vol.ID(b.ok(x).ID)).LUN
		if seen[lun] {
			t.Fatalf("two volumes have LUN %d", lun)
		}
		seen[lun] = true
	}
}

func TestRemoveNode(t *testing.T) {
	b := newBench(t)
	id := vol.ID(b.ok(volumeCommand("vm1")).ID)
	gone := vol.ID(b.ok(volumeCommand("vm2")).ID)
	b.ok(&DeleteVolume{Volume: gone})
	b.ok(&VolumeFreed{gone, 1})
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: 1, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
	b.ok(&RemoveNode{2})
	if v := b.m.State.Volume(id); len(v.Record.Replicas) != 1 {
		t.Errorf("%+v", v.Record)
	}
	if b.m.State.Volume(gone) != nil {
		t.Error("deleted volume waits for a removed node")
	}
	if r := b.do(&RemoveNode{1}); r.Code != CodeRefused {
		t.Errorf("the last data node: %+v", r)
	}
	// A newcomer gets a new id and the second replica.
	b.ok(&CreateToken{JoinToken{Hash: [32]byte{4}, Role: RoleData, Expires: day.Add(time.Hour)}})
	r := b.ok(&Join{Token: [32]byte{4}, Name: "b", Role: RoleData, Addresses: Addresses{Sync: "10.0.0.2:7"},
		KeyPrint: [32]byte{2}})
	if v := b.m.State.Volume(id); r.ID != 4 || len(v.Record.Replicas) != 2 || v.Record.Replicas[1].Node != 4 ||
		v.Record.Epoch != 2 {
		t.Errorf("node %d, %+v", r.ID, v.Record)
	}
}

func TestRepeatedCommand(t *testing.T) {
	b := newBench(t)
	env := Envelope{Request: [16]byte{0xff}, Now: day, By: 1}
	ch := &ChangeRecord{replication.Change{Volume: 1, Expect: 1, Owner: 1, InSync: []replication.NodeID{1}, By: 1}}
	refused := b.exactly(env, ch)
	if refused.Code != CodeConflict {
		t.Fatalf("%+v", refused)
	}
	b.ok(volumeCommand("vm1"))
	// The copy of a refused change must not take effect, although it could now (M7).
	if r := b.exactly(env, ch); r.Code != CodeConflict || b.m.State.Volumes[0].Record.Epoch != 1 {
		t.Errorf("%+v", r)
	}
	env.Request[0] = 0xfe
	first := b.exactly(env, ch)
	if first.Code != CodeOK || first.Record.Epoch != 2 {
		t.Fatalf("%+v", first)
	}
	again := b.exactly(env, ch)
	if again.Code != CodeOK || again.ID != first.ID || again.Index != first.Index || again.Record.Epoch != 2 {
		t.Errorf("%+v after %+v", again, first)
	}
	// It is remembered across a snapshot, and for as long as it should be.
	b.m = NewMachine(must(Unmarshal(must(b.m.State.Marshal())(t)))(t))
	for range keepRequests - 1 {
		b.ok(&AddEvent{Info, "test", "x"})
	}
	if r := b.exactly(env, ch); r.Index != first.Index {
		t.Errorf("forgotten: %+v", r)
	}
}

// randomCommand makes a command that is often valid in s.
func randomCommand(r *rand.Rand, s *State) Command {
	node := func() replication.NodeID { return replication.NodeID(r.IntN(int(s.nextNode) + 1)) }
	anyVolume := func() vol.ID {
		if len(s.Volumes) == 0 || r.IntN(8) == 0 {
			return vol.ID(r.IntN(5))
		}
		if len(s.Trash) > 0 && r.IntN(4) == 0 {
			return s.Trash[r.IntN(len(s.Trash))].Volume.ID
		}
		return s.Volumes[r.IntN(len(s.Volumes))].ID
	}
	name := func() string { return fmt.Sprintf("n%d", r.IntN(12)) }
	host := func() string {
		if len(s.Hosts) == 0 || r.IntN(4) == 0 {
			return name()
		}
		return s.Hosts[r.IntN(len(s.Hosts))].Name
	}
	if r.IntN(3) == 0 {
		return randomSnapshotCommand(r, s)
	}
	if r.IntN(8) == 0 {
		return randomTrashCommand(r, s)
	}
	if r.IntN(16) == 0 {
		return randomFillingCommand(r, anyVolume())
	}
	if r.IntN(16) == 0 {
		return randomRelationCommand(r, s, anyVolume())
	}
	if r.IntN(32) == 0 {
		x := receiver(fmt.Sprintf("ops%d", r.IntN(2)))
		if old := s.AlertReceiver(x.Receiver.Name); old != nil {
			next := *old
			next.Server = fmt.Sprintf("smtp://mail%d:587", r.IntN(3))
			return &SetAlertReceiver{next}
		}
		return x
	}
	if r.IntN(6) == 0 {
		return randomBackupCommand(r, s, anyVolume())
	}
	switch r.IntN(28) {
	case 0:
		return &CreateToken{JoinToken{Hash: [32]byte{byte(r.IntN(9)), 1}, Role: Role(1 + r.IntN(2)),
			Expires: day.Add(time.Duration(r.IntN(10000)) * time.Second)}}
	case 1:
		return &Join{Token: [32]byte{byte(r.IntN(9)), 1}, Name: name(), Role: Role(1 + r.IntN(2)),
			Addresses: Addresses{Sync: fmt.Sprintf("10.0.1.%d:7", r.IntN(20))}, KeyPrint: [32]byte{byte(r.IntN(30)), 1}}
	case 2:
		return &Start{Node: node(), Addresses: Addresses{Sync: fmt.Sprintf("10.0.2.%d:7", r.IntN(20))}, Version: "v"}
	case 3:
		return &RemoveNode{node()}
	case 4, 5:
		x := volumeCommand(name())
		binary.BigEndian.PutUint64(x.UUID[:], r.Uint64())
		binary.BigEndian.PutUint64(x.NAA[:], r.Uint64())
		x.AnyHost = r.IntN(2) == 0
		return x
	case 6:
		return &DeleteVolume{Volume: anyVolume()}
	case 7:
		return &VolumeFreed{anyVolume(), node()}
	case 8:
		return &ResizeVolume{anyVolume(), uint64(r.IntN(1000)) * 4096}
	case 9:
		return &AddHost{Host{Name: name(), Initiators: []string{"iqn." + name()}}}
	case 10:
		return &RemoveHost{name()}
	case 11:
		return &SetVolumeHosts{anyVolume(), []string{host(), host()}, r.IntN(2) == 0}
	case 12:
		return &AddEvent{Info, "test", name()}
	case 13, 14:
		return &MapVolume{anyVolume(), []string{host()}, Mapping(r.IntN(3))}
	case 15:
		return &DrainNode{node(), r.IntN(4) == 0}
	case 16:
		d := Discovery{Mode: DiscoveryMode(r.IntN(3))}
		if d.Mode == DiscoveryCHAP {
			d.User, d.Secret = name(), seal.Secret("s")
		}
		return &SetDiscovery{d}
	case 20, 21:
		x := &AddReplica{Volume: anyVolume(), Node: node(),
			ID: replication.ReplicaID{byte(r.Uint32()), byte(r.Uint32()), 1}}
		if v := s.Volume(x.Volume); v != nil {
			x.Expect = v.Record.Epoch - vol.Epoch(r.IntN(4)/3)
			if r.IntN(2) == 0 && len(v.Record.Replicas) > 0 {
				x.Replaces = v.Record.Replicas[r.IntN(len(v.Record.Replicas))].Node
			}
		}
		return x
	case 22:
		x := &RemoveReplica{Volume: anyVolume(), Node: node()}
		if v := s.Volume(x.Volume); v != nil {
			x.Expect = v.Record.Epoch - vol.Epoch(r.IntN(4)/3)
		}
		return x
	case 23:
		return &CancelOperation{uint64(r.IntN(int(s.nextOperation) + 2))}
	case 24:
		return &SetMode{node(), NodeMode(r.IntN(4)), r.IntN(4) == 0, node() * replication.NodeID(r.IntN(2))}
	case 25:
		return &SetSettings{r.IntN(2) == 0, r.IntN(2) == 0, r.IntN(2) == 0, r.IntN(2) == 0, r.IntN(2) == 0, r.IntN(2) == 0,
			Settings{r.IntN(2) == 0, uint32(r.IntN(100)), QuorumMode(r.IntN(5)), node() * replication.NodeID(r.IntN(2)),
				r.Uint32N(30), r.IntN(2) == 0, uint32(r.IntN(100)), r.IntN(4) == 0, uint32(r.IntN(100)),
				uint32(r.IntN(1100))}}
	case 26:
		return &Prefer{anyVolume(), node()}
	case 27:
		x := &Promote{Volume: anyVolume(), Node: node(), Lineage: uuid.UUID{byte(r.Uint32()), byte(r.Uint32()), 1},
			Why: name()}
		if v := s.Volume(x.Volume); v != nil {
			x.Expect = v.Record.Epoch
			for _, p := range v.Record.Replicas {
				x.Others = append(x.Others, replication.Replica{Node: p.Node,
					ID: replication.ReplicaID{byte(r.Uint32()), byte(r.Uint32()), 2}})
			}
		}
		return x
	}
	x := &ChangeRecord{replication.Change{Volume: anyVolume(), Expect: 1, Owner: node(), By: node(), Reason: name()}}
	if v := s.Volume(x.Volume); v != nil {
		x.Expect = v.Record.Epoch - vol.Epoch(r.IntN(4)/3)
		x.InSync = slices.Clone(v.Record.InSync)
		x.Owner, x.By = v.Record.Owner, v.Record.Owner
		switch r.IntN(4) {
		case 0:
			x.InSync = []replication.NodeID{x.Owner}
		case 1:
			x.Owner = node()
		case 2:
			if len(v.Record.Replicas) > 0 {
				p := v.Record.Replicas[r.IntN(len(v.Record.Replicas))]
				x.Grow, x.GrowReplica = p.Node, p.ID
				x.InSync = append(x.InSync, p.Node)
				if n := s.Node(p.Node); n != nil {
					x.GrowIncarnation = n.Incarnation
				}
			}
		}
	}
	return x
}

var seedFlag = flag.Uint64("cluster.seed", 0, "seed of TestDeterminism; 0 takes one from the clock")

func TestDeterminism(t *testing.T) {
	t.Parallel()
	seed := *seedFlag
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("again: go test ./server/cluster/state -run TestDeterminism -cluster.seed %d", seed)
	src := rand.New(rand.NewPCG(seed, 1))
	b := newBench(t)
	twin := NewMachine(must(Unmarshal(must(b.m.State.Marshal())(t)))(t))
	type kept struct {
		s *State
		h [32]byte
	}
	var old []kept
	untried := map[kind]bool{} // no command of these kinds has taken effect
	for k := kindJoin; k <= kindDiscovery; k++ {
		untried[k] = true
	}
	for k := kindTrashVolume; k <= kindRemoveRelation; k++ {
		if newCommand(k) != nil {
			untried[k] = true
		}
	}
	// Some kinds need a rare state, so some seeds need more commands.
	for i := 0; i < 6000 || len(untried) > 0 && i < 60_000; i++ {
		x := randomCommand(src, b.m.State)
		env := Envelope{Now: day.Add(time.Duration(i) * time.Second), By: replication.NodeID(1 + i%3)}
		binary.BigEndian.PutUint64(env.Request[:], uint64(src.IntN(1<<20))+1<<32)
		data, err := EncodeCommand(env, x)
		if err != nil {
			t.Fatal(err)
		}
		b.n++
		r1, err1 := b.m.Apply(b.n, data)
		r2, err2 := twin.Apply(b.n, data)
		if err1 != nil || err2 != nil {
			t.Fatal(err1, err2)
		}
		if fmt.Sprint(r1) != fmt.Sprint(r2) {
			t.Fatalf("command %d: %+v and %+v", i, r1, r2)
		}
		if r1.Code == CodeOK {
			delete(untried, x.Kind())
		}
		if i%50 == 0 {
			checkState(t, b.m.State)
			h := b.m.State.Hash()
			if h != twin.State.Hash() {
				t.Fatalf("states differ after command %d", i)
			}
			old = append(old, kept{b.m.State, h})
		}
		if i%1000 == 500 {
			// The twin goes on from a snapshot.
			twin = NewMachine(must(Unmarshal(must(twin.State.Marshal())(t)))(t))
		}
	}
	for i, k := range old {
		if k.s.Hash() != k.h {
			t.Fatalf("state %d changed after it was published", i)
		}
	}
	for k := range untried {
		t.Errorf("no command of kind %d took effect: the test is too weak", k)
	}
}

func TestSnapshotRefused(t *testing.T) {
	b := newBench(t)
	good := must(b.m.State.Marshal())(t)
	for i := range good {
		bad := slices.Clone(good)
		bad[i] ^= 0x40
		if _, err := Unmarshal(bad); err == nil {
			t.Fatalf("snapshot with a wrong byte %d is taken", i)
		}
	}
	for _, n := range []int{0, 7, 8, len(good) - 1} {
		if _, err := Unmarshal(good[:n]); err == nil {
			t.Errorf("snapshot of %d bytes is taken", n)
		}
	}
}

func FuzzCommand(f *testing.F) {
	b := newBench(f)
	b.ok(volumeCommand("vm1"))
	b.ok(&AddHost{Host{Name: "esx", Initiators: []string{"iqn.esx"}}})
	src := rand.New(rand.NewPCG(1, 2))
	for range 60 {
		data, err := EncodeCommand(Envelope{Now: day, By: 1, Request: [16]byte{9}}, randomCommand(src, b.m.State))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add(must(EncodeCommand(Envelope{}, initCommand()))(f))
	base := b.m.State
	hash := base.Hash()
	f.Fuzz(func(t *testing.T, data []byte) {
		m := NewMachine(base)
		_, err := m.Apply(base.Index+1, data)
		if env, x, derr := DecodeCommand(data); derr == nil {
			again, err := EncodeCommand(env, x)
			if err != nil || !bytes.Equal(again, data) {
				t.Fatalf("encoding is not canonical: %v", err)
			}
		} else if err == nil || m.State != base {
			t.Fatal("a malformed command was applied")
		}
		checkState(t, m.State)
		if base.Hash() != hash {
			t.Fatal("an old state was modified")
		}
	})
}

func FuzzState(f *testing.F) {
	b := newBench(f)
	b.ok(volumeCommand("vm1"))
	b.ok(&AddHost{Host{Name: "esx", Initiators: []string{"iqn.esx"}, User: "u", Secret: seal.Secret("s")}})
	f.Add(must(encode(b.m.State))(f))
	f.Add(must(encode(new(State)))(f))
	f.Add(must(encodeVersion(b.m.State, snapshotOldest))(f))
	f.Fuzz(func(t *testing.T, data []byte) {
		s := new(State)
		if decodeVersion(data, snapshotOldest, s) == nil {
			checkRewritten(t, s)
		}
		s = new(State)
		if decode(data, s) != nil {
			return
		}
		again, err := encode(s)
		if err != nil || !bytes.Equal(again, data) {
			t.Fatalf("encoding is not canonical: %v", err)
		}
		// Whatever state it is, no command makes it panic.
		m := NewMachine(s)
		for i, x := range []Command{volumeCommand("vm9"), joinCommand(2), &DrainNode{1, true},
			&MapVolume{1, []string{"esx"}, MapReadOnly}, &RemoveHost{"esx"}, &RemoveNode{1},
			&DeleteVolume{Volume: 1}, &ChangeRecord{replication.Change{Volume: 1, Expect: 1, Owner: 1,
				InSync: []replication.NodeID{1}}}} {
			if _, err := m.Apply(uint64(i),
				must(EncodeCommand(Envelope{Request: [16]byte{byte(i), 77}}, x))(t)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// checkRewritten checks that a state of an older version goes on as one of this version.
func checkRewritten(t *testing.T, s *State) {
	t.Helper()
	again := new(State)
	if err := decode(must(encode(s))(t), again); err != nil || again.Hash() != s.Hash() {
		t.Fatalf("a state of version 7 cannot be written anew: %v", err)
	}
}

func TestNames(t *testing.T) {
	for _, s := range []string{"a", "vm-1", strings.Repeat("x", 63)} {
		if !ValidName(s) {
			t.Errorf("%q refused", s)
		}
	}
	for _, s := range []string{"", "-a", "a-", "A", "a.b", "a b", "ä", strings.Repeat("x", 64)} {
		if ValidName(s) {
			t.Errorf("%q taken", s)
		}
	}
}
