package status

import (
	"encoding/hex"
	"fmt"
	"slices"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/scsi"
)

// Recorded returns the status by the cluster's record, without the reports of the nodes.
func (o *Observer) Recorded(state *cluster.State) *Status {
	leader, voters, detours := o.cluster.Leader(), o.cluster.Voters(), o.cluster.Detours()
	s := &Status{Cluster: o.self.Cluster, AnsweredBy: o.self.Name, Quorum: o.cluster.Quorum(), Voters: len(voters),
		Outlook: o.outlook()}
	if leader != 0 {
		s.Leader = state.NodeName(leader)
	}
	for _, x := range state.Nodes {
		m := Member{
			ID: x.ID, Name: x.Name, Role: Data, Sync: x.Sync, Management: x.Control(),
			Portals: slices.Clone(x.Serves()), API: x.API, Metrics: x.Metrics,
			Leader: x.ID == leader, Voter: slices.Contains(voters, x.ID), Incarnation: uint64(x.Incarnation),
			Version: x.Version, Started: x.Started,
			Service: Service{Draining: x.Draining, Mode: modes[x.Mode], ModeSince: x.ModeSince},
		}
		if x.EvacuateTo != 0 {
			m.EvacuateTo = state.NodeName(x.EvacuateTo)
		}
		if x.Role == cluster.RoleWitness {
			m.Role = Witness
		}
		m.Detour = slices.Contains(detours, x.ID)
		m.Failure, m.FailedDisk = FailureOf(state, x)
		s.Nodes = append(s.Nodes, m)
	}
	snapshots := state.SnapshotCounts()
	for _, v := range state.Volumes {
		x := volumeOf(state, v)
		x.Snapshots = snapshots[v.ID]
		s.Volumes = append(s.Volumes, x)
	}
	for _, x := range state.Operations {
		s.Operations = append(s.Operations, OperationOf(state, x))
	}
	return s
}

// FailureOf returns why a node has stopped, as its last events say, if it has not started since. disk: a disk of its
// pool had failed.
func FailureOf(state *cluster.State, x *cluster.Node) (why string, disk bool) {
	said := ""
	for i := len(state.Events) - 1; i >= 0 && !state.Events[i].Time.Before(x.Started); i-- {
		e := &state.Events[i]
		switch {
		case e.Node != x.ID:
		case e.Code == cluster.EventNodeFailed && why == "":
			why = eventText(e)
		case e.Code == EventDeviceFailed && !disk:
			said, disk = eventText(e), true
		}
	}
	if why == "" && disk { // its process ended before it could say more
		why = fmt.Sprintf("node %s has stopped: %s", x.Name, said)
	}
	return why, disk
}

// volumeOf converts the record of a volume.
func volumeOf(state *cluster.State, v *cluster.Volume) Volume {
	x := Volume{
		ID: v.ID, Name: v.Name, UUID: v.UUID.String(), LUN: v.LUN, Serial: v.Serial, NAA: "naa." +
			hex.EncodeToString(v.NAA[:]),
		Size: v.Record.SizeBytes, LogicalBlock: v.BlockBytes, Dedup: v.Record.Dedup, Compress: v.Record.Compress,
		Thin:  v.Thin,
		Hosts: slices.Clone(v.Hosts), AnyHost: v.AnyHost, Created: v.Created, Epoch: uint64(v.Record.Epoch),
		State: VolumeStarting,
		Unit:  Unit{PhysicalBlock: v.PhysicalBytes, ReadOnly: slices.Clone(v.ReadOnly)},
	}
	x.Restoring, x.StrictReads, x.Arriving = v.Restoring != 0, v.Record.StrictReads, v.Arriving()
	if v.Incomplete() {
		x.Filling = v.Filling
	}
	x.Remote, x.RemoteCopy, x.RemoteNewest = remoteOf(state, v)
	x.Reserved = v.Reserved
	x.WritePolicy = Durable
	if v.Record.MirroredRAM {
		x.WritePolicy, x.DurableAlone = MirroredRAM, len(v.Record.InSync) < 2
	}
	if s := state.Snapshot(v.Record.Origin); s != nil {
		x.Origin = state.Volume(s.Volume).Name + "@" + s.Name
	}
	if v.Record.Deleted {
		x.State = VolumeDeleting
	}
	if v.Preferred != 0 {
		x.Preferred = state.NodeName(v.Preferred)
	}
	if v.Lineage != (uuid.UUID{}) {
		x.Lineage = v.Lineage.String()
	}
	if v.Record.Owner != 0 {
		x.Owner = state.NodeName(v.Record.Owner)
	}
	for _, r := range v.Record.Replicas {
		replica := Replica{Node: state.NodeName(r.Node), State: ReplicaStale, Owner: r.Node == v.Record.Owner}
		if v.Record.Has(r.Node) {
			replica.State, replica.Good = ReplicaInSync, true
		}
		if at := slices.IndexFunc(v.Left, func(l cluster.Left) bool { return l.Node == r.Node }); at >= 0 {
			replica.Since = v.Left[at].Time
		}
		x.Replicas = append(x.Replicas, replica)
	}
	for _, g := range Paths(state, &v.Record) {
		node := state.Node(replication.NodeID(g.ID))
		p := Path{Node: node.Name, State: PathUnavailable, Portals: slices.Clone(node.Portals)}
		switch g.State {
		case scsi.ActiveOptimized:
			p.State = PathOptimized
		case scsi.ActiveNonOptimized:
			p.State = PathNonOptimized
		}
		x.Paths = append(x.Paths, p)
	}
	return x
}
