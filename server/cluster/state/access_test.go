package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

// A volume with another block profile keeps it, and what hosts cannot use is refused.
func TestVolumeProfile(t *testing.T) {
	b := newBench(t)
	for _, test := range []struct {
		block, physical uint32
		code            code
	}{
		{512, 512, CodeOK}, {512, 4096, CodeOK}, {4096, 4096, CodeOK},
		{4096, 512, CodeInvalid}, {512, 1024, CodeInvalid}, {1024, 4096, CodeInvalid}, {512, 0, CodeInvalid},
		{512, 8192, CodeInvalid},
	} {
		x := volumeCommand("v" + string('a'+rune(b.n)))
		x.BlockBytes, x.PhysicalBytes, x.Thin = test.block, test.physical, false
		r := b.do(x)
		if r.Code != test.code {
			t.Errorf("%d in %d: %+v", test.block, test.physical, r)
		}
		if r.Code != CodeOK {
			continue
		}
		if v := b.m.State.Volume(vol.ID(r.ID)); v.PhysicalBytes != test.physical || v.BlockBytes != test.block ||
			v.Thin {
			t.Errorf("volume %+v", v)
		}
	}
}

func TestMapVolume(t *testing.T) {
	b := newBench(t)
	b.ok(volumeCommand("vm1"))
	for _, h := range []string{"h1", "h2", "h3"} {
		b.ok(&AddHost{Host{Name: h, Initiators: []string{"iqn." + h}}})
	}
	check := func(hosts, readOnly string) {
		t.Helper()
		v := b.m.State.Volumes[0]
		if strings.Join(v.Hosts, " ") != hosts || strings.Join(v.ReadOnly, " ") != readOnly {
			t.Errorf("hosts %v, read-only %v; want %s and %s", v.Hosts, v.ReadOnly, hosts, readOnly)
		}
	}
	b.ok(&MapVolume{1, []string{"h2"}, MapReadOnly})
	check("h2", "h2")
	b.ok(&MapVolume{1, []string{"h3", "h1", "h1"}, MapReadWrite})
	check("h1 h2 h3", "h2")
	events := len(b.m.State.Events)
	b.ok(&MapVolume{1, []string{"h1"}, MapReadWrite})
	if len(b.m.State.Events) != events {
		t.Error("a mapping that changes nothing is reported")
	}
	b.ok(&MapVolume{1, []string{"h2"}, MapReadWrite})
	check("h1 h2 h3", "")
	b.ok(&MapVolume{1, []string{"h3", "h2"}, MapReadOnly})
	check("h1 h2 h3", "h2 h3")
	// To be named again gives nobody the right to write.
	b.ok(&SetVolumeHosts{1, []string{"h2", "h1"}, false})
	check("h1 h2", "h2")
	b.ok(&MapVolume{1, []string{"h1"}, MapNone})
	check("h2", "h2")
	if e := b.m.State.Events[len(b.m.State.Events)-1]; e.Code != "volume-hosts" ||
		e.Text != "volume vm1 is seen by h2 (read-only)" {
		t.Errorf("event %+v", e)
	}
	for what, x := range map[string]*MapVolume{
		"no host": {1, nil, MapReadOnly}, "no such mode": {1, []string{"h1"}, 3},
	} {
		if r := b.do(x); r.Code != CodeInvalid {
			t.Errorf("%s: %+v", what, r)
		}
	}
	for what, x := range map[string]*MapVolume{
		"no such host": {1, []string{"h9"}, MapReadOnly}, "no such volume": {7, []string{"h1"}, MapReadOnly},
	} {
		if r := b.do(x); r.Code != CodeNotFound {
			t.Errorf("%s: %+v", what, r)
		}
	}
	check("h2", "h2")
	b.ok(&RemoveHost{"h2"})
	check("", "")
}

// A node is drained only while every volume has somewhere to go.
func TestDrainNode(t *testing.T) {
	b := newBench(t)
	b.ok(volumeCommand("vm1")) // owned by node 1, which alone is in sync yet
	refused := func(node replication.NodeID, why string) {
		t.Helper()
		if r := b.do(&DrainNode{node, true}); r.Code != CodeRefused || !strings.Contains(r.Text, why) {
			t.Errorf("drain node %d: %+v", node, r)
		}
	}
	refused(1, "volume vm1 would have nowhere to go: the copy on b is not in sync")
	b.ok(&DrainNode{2, true}) // nothing depends on it
	if n := b.m.State.Node(2); !n.Draining {
		t.Errorf("node %+v", n)
	}
	refused(1, "no other data node would be left")
	b.ok(&DrainNode{2, true})
	b.ok(&DrainNode{2, false})

	rec := b.m.State.Volumes[0].Record
	b.ok(&ChangeRecord{replication.Change{Volume: 1, Expect: 1, Owner: 1, InSync: []replication.NodeID{1, 2}, Grow: 2,
		GrowReplica: rec.Replicas[1].ID, GrowIncarnation: b.m.State.Node(2).Incarnation, By: 1}})
	b.ok(&DrainNode{1, true})
	if e := b.m.State.Events[len(b.m.State.Events)-1]; e.Code != "node-draining" || e.Severity != Warning {
		t.Errorf("event %+v", e)
	}
	// A volume that is made now is owned by the node that stays.
	b.ok(volumeCommand("vm2"))
	if r := b.m.State.Volumes[1].Record; r.Owner != 2 {
		t.Errorf("vm2 %+v", r)
	}
	// A restart does not end it; resume does.
	b.ok(&Start{Node: 1, Addresses: b.m.State.Node(1).Addresses, Version: "v"})
	if !b.m.State.Node(1).Draining {
		t.Error("a restart ended the drain")
	}
	b.ok(&DrainNode{1, false})
	if b.m.State.Node(1).Draining {
		t.Error("still drained")
	}
	if r := b.do(&DrainNode{3, true}); r.Code != CodeInvalid {
		t.Errorf("a witness: %+v", r)
	}
	if r := b.do(&DrainNode{9, true}); r.Code != CodeNotFound {
		t.Errorf("no such node: %+v", r)
	}
}

func TestDiscoveryPolicy(t *testing.T) {
	b := newBench(t)
	for _, bad := range []Discovery{
		{Mode: 3}, {Mode: DiscoveryCHAP}, {Mode: DiscoveryCHAP, User: "u"},
		{Mode: DiscoveryOpen, User: "u", Secret: seal.Secret("s")},
		{Mode: DiscoveryCHAP, User: "u", Secret: seal.Secret("s"), MutualUser: "m"},
		{Mode: DiscoveryAsHost, MutualSecret: seal.Secret("s")},
	} {
		if r := b.do(&SetDiscovery{bad}); r.Code != CodeInvalid {
			t.Errorf("%+v: %+v", bad, r)
		}
	}
	want := Discovery{Mode: DiscoveryCHAP, User: "u", Secret: seal.Secret("s"), MutualUser: "m", MutualSecret: seal.Secret("t")}
	b.ok(&SetDiscovery{want})
	again := must(Unmarshal(must(b.m.State.Marshal())(t)))(t)
	if !reflect.DeepEqual(again.Discovery, want) {
		t.Errorf("discovery %+v", again.Discovery)
	}
	b.ok(&SetDiscovery{Discovery{Mode: DiscoveryOpen}})
	if d := b.m.State.Discovery; d.Mode != DiscoveryOpen || d.User != "" {
		t.Errorf("discovery %+v", d)
	}
}

// Commands in older versions are read for ever: the files in testdata have a log of each.
func TestReadsVersion1(t *testing.T) {
	s := readsOld(t, 1)
	v := s.VolumeNamed("vm1")
	if v == nil || v.PhysicalBytes != 4096 || v.ReadOnly != nil || !slices.Equal(v.Hosts, []string{"h1"}) ||
		v.Record.SizeBytes != 2<<20 || s.Node(1).Draining || s.Discovery.Mode != DiscoveryAsHost {
		t.Errorf("volume %+v, discovery %+v", v, s.Discovery)
	}
}

func TestReadsVersion2(t *testing.T) {
	s := readsOld(t, 2)
	v := s.VolumeNamed("vm1")
	if v == nil || v.PhysicalBytes != 512 || !slices.Equal(v.ReadOnly, []string{"h2"}) || v.Record.Owner != 2 ||
		!s.Node(1).Draining || s.Node(1).Mode != ModeServing ||
		s.Discovery.User != "d" || s.Settings != (Settings{}) || len(s.Operations) != 0 || v.Preferred != 0 ||
		len(v.Left) != 0 {
		t.Errorf("volume %+v, node %+v, discovery %+v", v, s.Node(1), s.Discovery)
	}
}

func TestReadsVersion4(t *testing.T) {
	s := readsOld(t, 4)
	v := s.VolumeNamed("vm1")
	if v == nil || len(v.Record.Replicas) != 3 || v.Preferred != 2 || s.Settings.ResyncRate != 200 ||
		s.Settings.Quorum != QuorumMajority || len(s.Operations) != 1 || s.Schedule(1) == nil ||
		s.SnapshotNamed(1, "s1").State != SnapshotReady || s.VolumeNamed("vm2").Lineage != (uuid.UUID{7}) ||
		s.Node(2).Management != "" || s.Node(2).Control() != s.Node(2).Sync {
		t.Errorf("volume %+v, settings %+v, node %+v", v, s.Settings, s.Node(2))
	}
}

func readsOld(t *testing.T, version int) *State {
	t.Helper()
	log := must(os.ReadFile(fmt.Sprintf("testdata/commands-v%d.bin", version)))(t)
	m := NewMachine(new(State))
	for index := uint64(1); len(log) > 0; index++ {
		n := binary.BigEndian.Uint32(log)
		data := log[4 : 4+n]
		log = log[4+n:]
		if r, err := m.Apply(index, data); err != nil || r.Code != CodeOK {
			t.Fatalf("command %d: %+v, %v", index, r, err)
		}
		// A node that was not upgraded yet reads it too: it is written the same way.
		env, x := decoded(t, data)
		if again := must(EncodeCommand(env, x))(t); !bytes.Equal(again, data) {
			t.Errorf("command %d (%T) is written in another way now", index, x)
		}
	}
	checkState(t, m.State)
	s := must(Unmarshal(must(m.State.Marshal())(t)))(t)
	if s.Hash() != m.State.Hash() {
		t.Errorf("the snapshot and the log of version %d differ:\n%+v\n%+v", version, s, m.State)
	}
	return s
}

// TestSnapshotVersions: the first release wrote version 7, which is read for ever.
func TestSnapshotVersions(t *testing.T) {
	b := atLevel(t, LevelKept)
	b.ok(volumeCommand("vm1"))
	snapshot := must(b.m.State.Marshal())(t)
	if again := must(Unmarshal(snapshot))(t); snapshot[len(snapshotMagic)] != 7 || !reflect.DeepEqual(again, b.m.State) {
		t.Errorf("version %d\n%+v became\n%+v", snapshot[len(snapshotMagic)], b.m.State, again)
	}
	for _, version := range []byte{6, codecVersion + 1} {
		snapshot[len(snapshotMagic)] = version
		if _, err := Unmarshal(snapshot); !errors.Is(err, ErrEncoding) || !strings.Contains(err.Error(), "reads 7 to") {
			t.Errorf("version %d: %v", version, err)
		}
	}
}

func decoded(t *testing.T, data []byte) (Envelope, Command) {
	t.Helper()
	env, x, err := DecodeCommand(data)
	if err != nil {
		t.Fatal(err)
	}
	return env, x
}

// A command has one encoding: the oldest that can say it.
func TestCommandVersions(t *testing.T) {
	special := volumeCommand("vm1")
	special.PhysicalBytes = 512
	away := volumeCommand("vm1")
	away.Away = []replication.NodeID{1}
	for _, test := range []struct {
		x       Command
		version byte
	}{
		{volumeCommand("vm1"), 1}, {special, 2}, {away, 6}, {&AddEvent{Info, "x", "y"}, 1},
		{&Start{Node: 1, Addresses: Addresses{Sync: "s"}}, 1},
		{&Start{Node: 1, Addresses: Addresses{Sync: "s", Management: "m"}}, 5},
		{&Join{Name: "n", Addresses: Addresses{Management: "m"}}, 5}, {&MapVolume{1, []string{"h"}, MapReadOnly},
			2}, {&DrainNode{1, true}, 2}, {&SetDiscovery{}, 2},
		{&AddReplica{Volume: 1, Expect: 2, Node: 3, ID: replication.ReplicaID{4}, Replaces: 5}, 3},
		{&RemoveReplica{1, 2, 3}, 3}, {&CancelOperation{7}, 3},
		{&SetMode{1, ModeEvacuating, true, 2}, 3},
		{&SetSettings{Balance: true, Quorum: true, Settings: Settings{BalanceOff: true, BalanceAfter: 60,
			Quorum: QuorumPreferred, Preferred: 2}}, 3},
		{&SetSettings{Resync: true, Settings: Settings{ResyncRate: 200}}, 4},
		{&SetSettings{Rebuild: true, Settings: Settings{RebuildOff: true, RebuildAfter: 5}}, 6},
		{&SetSettings{Latency: true, Settings: Settings{ResyncLatency: 5}}, 11},
		{&SetWritePolicy{1, true}, 5}, {&SetStrictReads{1, true}, 6}, {&DeclareLost{[]replication.NodeID{2}}, 6},
		{&Keep{[]replication.Kept{{Volume: 1, Epoch: 2, Op: vol.OpID{Epoch: 2, Seq: 3}}}}, 7}, {&Prefer{1, 2}, 3},
		{&Promote{1, 2, 3, uuid.UUID{1}, []replication.Replica{{Node: 2, ID: replication.ReplicaID{9}}}, "why"}, 3},
		{&RaiseLevel{2, []Asked{{1, 5}}}, 3},
	} {
		data := must(EncodeCommand(Envelope{Now: day}, test.x))(t)
		if data[0] != test.version {
			t.Errorf("%T has version %d", test.x, data[0])
		}
		if _, x := decoded(t, data); !reflect.DeepEqual(x, test.x) {
			t.Errorf("%+v became %+v", test.x, x)
		}
		data[0] = 1 + data[0]%codecVersion
		if _, _, err := DecodeCommand(data); !errors.Is(err, ErrEncoding) {
			t.Errorf("%T in version %d: %v", test.x, data[0], err)
		}
	}
}
