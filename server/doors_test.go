package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/status"
)

// Every data node is a path to every volume from LevelDoors on, unless its copy fell out of sync.
func TestPaths(t *testing.T) {
	const opt, non, not = scsi.ActiveOptimized, scsi.ActiveNonOptimized, scsi.Unavailable
	filled := &cluster.Operation{State: cluster.OperationRunning, Kind: cluster.OperationAdd, Volume: 7, To: 3}
	for _, test := range []struct {
		name       string
		level      uint32
		copies     []replication.NodeID
		inSync     []replication.NodeID
		operations []*cluster.Operation
		want       []scsi.PathState
	}{
		{"no copy on the third", cluster.LevelDoors, []replication.NodeID{1, 2}, []replication.NodeID{1, 2}, nil,
			[]scsi.PathState{opt, non, non}},
		{"before all nodes know how", cluster.LevelDoors - 1, []replication.NodeID{1, 2}, []replication.NodeID{1, 2},
			nil, []scsi.PathState{opt, non, not}},
		{"the third gets a copy", cluster.LevelDoors, []replication.NodeID{1, 2, 3}, []replication.NodeID{1, 2},
			[]*cluster.Operation{filled}, []scsi.PathState{opt, non, non}},
		{"the second fell out of sync", cluster.LevelDoors, []replication.NodeID{1, 2}, []replication.NodeID{1}, nil,
			[]scsi.PathState{opt, not, non}},
	} {
		s := &cluster.State{Cluster: cluster.ClusterInfo{FeatureLevel: test.level}, Operations: test.operations}
		r := &replication.Record{Volume: 7, Owner: 1, InSync: test.inSync}
		for id := replication.NodeID(1); id <= 3; id++ {
			s.Nodes = append(s.Nodes, &cluster.Node{ID: id, Name: fmt.Sprint(id), Role: cluster.RoleData})
			if slices.Contains(test.copies, id) {
				r.Replicas = append(r.Replicas, replication.Replica{Node: id})
			}
		}
		var got []scsi.PathState
		for _, g := range status.Paths(s, r) {
			got = append(got, g.State)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", test.name, got, test.want)
		}
	}
}

// Below LevelDoors a host loses a volume with the copy on the only node through which it reaches that.
func TestLoneUsers(t *testing.T) {
	state := &cluster.State{Nodes: []*cluster.Node{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}, {ID: 3, Name: "c"}}}
	v := &cluster.Volume{Name: "vm", Record: replication.Record{InSync: []replication.NodeID{1, 2}}}
	sessions := []status.Session{
		{Node: "a", Initiator: "iqn.x:1"}, {Node: "b", Initiator: "iqn.X:1"},
		{Node: "a", Initiator: "iqn.x:2"}, {Node: "c", Initiator: "iqn.x:2"}, // c has no copy
		{Node: "c", Initiator: "iqn.x:3"},
	}
	for i, want := range [][]string{{"iqn.x:2"}, nil} {
		if got := loneUsers(state, v, sessions, state.Nodes[i]); !slices.Equal(got, want) {
			t.Errorf("node %s: %v, want %v", state.Nodes[i].Name, got, want)
		}
	}
}

// A node takes the place of another one that shares a volume with it: that volume's copy goes to a third node. The
// reasons for a refusal are given in advance.
func TestReplaceByHolder(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	if _, err := nodes["a"].Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	var old, by, third string
	l.await("two copies", func() error {
		v, err := nodes["a"].find.described(ctx, nodes["a"].cluster.State().Volumes[0].ID)
		if err != nil || v.State != status.VolumeOnline || len(v.Replicas) != 2 {
			return fmt.Errorf("%+v, %v", v, err)
		}
		old, by = v.Replicas[0].Node, v.Replicas[1].Node
		return nil
	})
	for name := range nodes {
		if name != old && name != by {
			third = name
		}
	}
	refused := func(asked, old, by, why string) {
		t.Helper()
		if _, err := nodes[asked].Maintenance.CheckReplacement(ctx, old, by, false); !errors.Is(err, ErrRefused) ||
			!strings.Contains(err.Error(), why) {
			t.Errorf("node %s in place of %s: %v, want %q", by, old, err, why)
		}
	}
	refused(old, old, by, "cannot remove itself")
	effects, err := nodes[by].Maintenance.CheckReplacement(ctx, old, by, false)
	if err != nil || len(effects) != 1 || !strings.Contains(effects[0], "goes to node "+third) {
		t.Fatalf("%q, %v", effects, err)
	}
	if node := nodes[by].cluster.State().NodeNamed(old); node.Mode != cluster.ModeServing {
		t.Errorf("the check has changed node %s: %+v", old, node)
	}
	if _, err := nodes[by].Maintenance.EvacuateNode(ctx, old, by, false, false); err != nil {
		t.Fatal(err)
	}
	copies := []string{by, third}
	slices.Sort(copies)
	l.settled(nodes[by], "vm", copies...)
	refused(by, third, old, "takes no replicas")
	refused(by, third, by, "volume vm cannot leave node "+third)
}
