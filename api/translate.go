package api

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

func health(h status.Health) v1.Health {
	return enum[v1.Health](v1.Health_value, "HEALTH_", string(h))
}

func role(r status.Role) v1.Role { return enum[v1.Role](v1.Role_value, "ROLE_", string(r)) }

func statusMessage(s *status.Status) *v1.Status {
	return &v1.Status{
		Cluster: s.Cluster, Health: health(s.Health), AnsweredBy: s.AnsweredBy, Quorum: s.Quorum, Leader: s.Leader,
		Voters: uint32(s.Voters), VotersUp: uint32(s.VotersUp),
		Problems: each(s.Problems, func(p *status.Problem) *v1.Problem {
			return &v1.Problem{Severity: health(p.Severity), Code: p.Code, About: p.About, Cause: p.Cause, Risk: p.Risk,
				Remedy: p.Remedy}
		}),
		Nodes:      each(s.Nodes, nodeMessage),
		Volumes:    each(s.Volumes, volumeMessage),
		Operations: each(s.Operations, operationMessage),
		Outlook:    string(s.Outlook),
		Risk: &v1.Risk{Survives: s.Risk.Survives, Text: s.Risk.Text,
			Stops: each(s.Risk.Stops, func(x *status.Stop) *v1.Stop {
				return &v1.Stop{Node: x.Node, Volumes: x.Volumes, Quorum: x.Quorum}
			})},
	}
}

// lasting converts a time for which something is kept; 0, for not at all, is absent.
func lasting(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

func infoMessage(i *status.Info) *v1.ClusterInfo {
	return &v1.ClusterInfo{
		Name: i.Name, Uuid: i.UUID, Created: stamp(i.Created), Target: i.Target, FeatureLevel: uint32(i.FeatureLevel),
		Leader: i.Leader, Quorum: i.Quorum, Voters: uint32(i.Voters),
		Discovery:     enum[v1.DiscoveryMode](v1.DiscoveryMode_value, "DISCOVERY_MODE_", string(i.Discovery)),
		DiscoveryUser: i.DiscoveryUser, DiscoveryMutualUser: i.DiscoveryMutual,
		LevelKnown: uint32(i.LevelKnown), QuorumMode: enum[v1.QuorumMode](v1.QuorumMode_value, "QUORUM_MODE_",
			string(i.QuorumMode)),
		PreferredNode: i.Preferred, ResyncMibPerSecond: i.ResyncRate, ResyncLatency: durationpb.New(i.ResyncLatency),
		Balance:      i.Balance,
		BalanceAfter: durationpb.New(i.BalanceAfter),
		Rebuild:      i.Rebuild, RebuildAfter: durationpb.New(i.RebuildAfter), Trash: lasting(i.Trash),
		Portals: each(i.Portals, func(p *status.Portal) *v1.Portal {
			return &v1.Portal{Address: p.Address, Node: p.Node, Group: uint32(p.Group)}
		}),
	}
}

func nodeMessage(n *status.Member) *v1.Node {
	return &v1.Node{
		Id: uint32(n.ID), Name: n.Name, Role: role(n.Role),
		State:       enum[v1.NodeState](v1.NodeState_value, "NODE_STATE_", string(n.State)),
		SyncAddress: n.Sync, ManagementAddress: n.Management, Portals: n.Portals, ApiAddress: n.API,
		MetricsAddress: n.Metrics,
		Leader:         n.Leader, Voter: n.Voter, Incarnation: n.Incarnation, Version: n.Version,
		Started: stamp(n.Started),
		Owns:    uint32(n.Owns), InSync: uint32(n.InSync), Replicas: uint32(n.Replicas),
		Pool: poolMessage(n.Pool), Traffic: trafficMessage(&n.Traffic), Sessions: uint32(n.Sessions), Error: n.Error,
		Draining: n.Draining, Mode: enum[v1.NodeMode](v1.NodeMode_value, "NODE_MODE_", string(n.Mode)),
		EvacuateTo: n.EvacuateTo, ModeSince: stamp(n.ModeSince),
		Scrub: scrubMessage(n.Scrub), DataDirBytes: roomSize(n.DataDir), DataDirFreeBytes: roomFree(n.DataDir),
	}
}

func poolMessage(p *status.Pool) *v1.Pool {
	if p == nil {
		return nil
	}
	m := &v1.Pool{SizeBytes: p.Size, LiveBytes: p.Live, GarbageBytes: p.Garbage, FreeBytes: p.Free,
		UsableBytes: p.Usable, KeptBytes: p.Kept, MappedBytes: p.Mapped, StoredBytes: p.Stored,
		ReclaimBytes: p.Reclaim, SalvagedBytes: p.Salvaged, WriteAmplification: p.WriteAmplification,
		Reduction: reductionMessage(&p.Reduction),
		Refused:   p.Refused, RefusedAt: stamp(p.RefusedAt), Overdrawn: p.Overdrawn}
	for _, c := range p.Caches {
		m.Caches = append(m.Caches, &v1.Cache{Tier: c.Tier, Path: c.Path, Bytes: c.Bytes, CapacityBytes: c.Capacity,
			Hits: c.Hits, Misses: c.Misses,
			WrittenBytes: c.Written, Failure: c.Failure, Warming: c.Warming})
	}
	return m
}

func poolOf(p *v1.Pool) *status.Pool {
	if p == nil {
		return nil
	}
	x := &status.Pool{Size: p.SizeBytes, Live: p.LiveBytes, Garbage: p.GarbageBytes, Free: p.FreeBytes,
		Usable: p.UsableBytes, Kept: p.KeptBytes, Mapped: p.MappedBytes, Stored: p.StoredBytes,
		Reclaim: p.ReclaimBytes, Salvaged: p.SalvagedBytes, WriteAmplification: p.WriteAmplification,
		Reduction: reductionOf(p.Reduction),
		Refused:   p.Refused, RefusedAt: Time(p.RefusedAt), Overdrawn: p.Overdrawn}
	for _, c := range p.Caches {
		x.Caches = append(x.Caches, status.Cache{Tier: c.Tier, Path: c.Path, Bytes: c.Bytes, Capacity: c.CapacityBytes,
			Hits: c.Hits, Misses: c.Misses,
			Written: c.WrittenBytes, Failure: c.Failure, Warming: c.Warming})
	}
	return x
}

func trafficMessage(t *status.Traffic) *v1.Traffic {
	return &v1.Traffic{ReadOps: t.ReadOps, WriteOps: t.WriteOps, ReadBytes: t.ReadBytes, WriteBytes: t.WriteBytes}
}

func trafficOf(t *v1.Traffic) status.Traffic {
	return status.Traffic{ReadOps: t.GetReadOps(), WriteOps: t.GetWriteOps(), ReadBytes: t.GetReadBytes(),
		WriteBytes: t.GetWriteBytes()}
}

func deviceMessage(d *status.Device) *v1.Device {
	return &v1.Device{
		Node: d.Node, Path: d.Path, Uuid: d.UUID, SizeBytes: d.Size, State: d.State, DirectIo: d.DirectIO,
		Errors: d.Errors,
		Class:  d.Class, LiveBytes: d.Live, FreeBytes: d.Free, DrainBytes: d.Drain, Stuck: d.Stuck,
		ReadNanoseconds: uint64(d.ReadLatency), WriteNanoseconds: uint64(d.WriteLatency),
		FlushNanoseconds: uint64(d.FlushLatency), Damaged: d.Damaged,
	}
}

func deviceOf(d **v1.Device) status.Device {
	m := *d
	return status.Device{
		Node: m.Node, Path: m.Path, UUID: m.Uuid, Size: m.SizeBytes, State: m.State, DirectIO: m.DirectIo,
		Errors: m.Errors,
		Class:  m.Class, Live: m.LiveBytes, Free: m.FreeBytes, Drain: m.DrainBytes, Stuck: m.Stuck,
		ReadLatency: time.Duration(m.ReadNanoseconds), WriteLatency: time.Duration(m.WriteNanoseconds),
		FlushLatency: time.Duration(m.FlushNanoseconds), Damaged: m.Damaged,
	}
}

func replicaMessage(r *status.Replica) *v1.Replica {
	return &v1.Replica{
		Node: r.Node, State: enum[v1.ReplicaState](v1.ReplicaState_value, "REPLICA_STATE_", string(r.State)),
		Owner: r.Owner, ResyncDoneBytes: r.ResyncDone, ResyncTotalBytes: r.ResyncTotal,
		ResyncSentBytes: r.ResyncSent, ResyncLeft: span(r.ResyncLeft), OutOfSyncSince: stamp(r.Since),
		Obstacle: r.Obstacle, Unlinked: r.Unlinked,
	}
}

func replicaOf(r **v1.Replica) status.Replica {
	m := *r
	return status.Replica{Node: m.Node, State: status.ReplicaState(Word(m.State, "REPLICA_STATE_")), Owner: m.Owner,
		ResyncDone: m.ResyncDoneBytes, ResyncTotal: m.ResyncTotalBytes, ResyncSent: m.ResyncSentBytes,
		ResyncLeft: m.ResyncLeft.AsDuration(), Since: Time(m.OutOfSyncSince), Obstacle: m.Obstacle,
		Unlinked: m.Unlinked}
}

func volumeMessage(v *status.Volume) *v1.Volume {
	return &v1.Volume{
		Id: uint64(v.ID), Name: v.Name, Uuid: v.UUID, Lun: uint32(v.LUN), Serial: v.Serial, Naa: v.NAA,
		SizeBytes: v.Size, LogicalBlockBytes: v.LogicalBlock, Dedup: v.Dedup, Compress: v.Compress, Thin: v.Thin,
		Hosts: v.Hosts, AnyHost: v.AnyHost, Created: stamp(v.Created),
		State: enum[v1.VolumeState](v1.VolumeState_value, "VOLUME_STATE_", string(v.State)),
		Epoch: v.Epoch, Owner: v.Owner, Replicas: each(v.Replicas, replicaMessage),
		MappedBytes: v.Mapped, Traffic: trafficMessage(&v.Traffic), Load: loadMessage(&v.Load), ServedBy: v.ServedBy,
		PhysicalBlockBytes: v.PhysicalBlock, ReadOnlyHosts: v.ReadOnly, RoomBytes: v.Room,
		Paths:  each(v.Paths, pathMessage),
		Counts: each(v.Counts, countMessage), Reservations: reservationsMessage(v.Reservations),
		Snapshots: uint32(v.Snapshots), Origin: v.Origin, Restoring: v.Restoring, Filling: v.Filling,
		Arriving: v.Arriving,
		Remote:   v.Remote, RemoteCopy: v.RemoteCopy, RemoteNewest: stamp(v.RemoteNewest),
		PreferredNode: v.Preferred, Lineage: v.Lineage, WritePolicy: string(v.WritePolicy),
		DurableAlone: v.DurableAlone, StrictReads: v.StrictReads, Reserved: v.Reserved,
		Offloads: each(status.Offloads(v.Counts), func(o *status.Offload) *v1.Offload {
			return &v1.Offload{Name: o.Name, Used: o.Used, Refused: o.Refused}
		}),
	}
}

func hostMessage(h *status.Host) *v1.Host {
	return &v1.Host{Name: h.Name, Initiators: h.Initiators, ChapUser: h.CHAPUser, MutualUser: h.MutualUser,
		Volumes: h.Volumes, Paths: h.Paths}
}

func sessionMessage(s *status.Session) *v1.Session {
	return &v1.Session{
		Node: s.Node, Host: s.Host, Initiator: s.Initiator, Isid: s.ISID[:], Tsih: uint32(s.TSIH), Portal: s.Portal,
		Peer:  s.Peer,
		Since: stamp(s.Since), Auth: s.Auth, Digests: s.Digests, Commands: s.Commands, BytesIn: s.BytesIn,
		BytesOut: s.BytesOut, Tasks: uint32(s.Tasks),
	}
}

func sessionOf(m **v1.Session) status.Session {
	s := *m
	out := status.Session{
		Node: s.Node, Host: s.Host, Initiator: s.Initiator, TSIH: uint16(s.Tsih), Portal: s.Portal, Peer: s.Peer,
		Since: Time(s.Since), Auth: s.Auth, Digests: s.Digests, Commands: s.Commands, BytesIn: s.BytesIn,
		BytesOut: s.BytesOut, Tasks: int(s.Tasks),
	}
	copy(out.ISID[:], s.Isid)
	return out
}

func unreachableMessage(u *status.Unreachable) *v1.Unreachable {
	return &v1.Unreachable{Node: u.Node, Error: u.Error}
}

func cutMessage(c *status.Cut) *v1.Cut {
	return &v1.Cut{From: c.From, To: c.To, Reason: c.Reason, SyncOnly: c.SyncOnly}
}

func cutOf(m **v1.Cut) status.Cut {
	return status.Cut{From: (*m).From, To: (*m).To, Reason: (*m).Reason, SyncOnly: (*m).SyncOnly}
}

func eventMessage(e *status.Event) *v1.Event {
	return &v1.Event{Number: e.Number, Time: stamp(e.Time), Severity: enum[v1.Severity](v1.Severity_value, "SEVERITY_",
		string(e.Severity)),
		Code: e.Code, Text: e.Text, Node: e.Node, Caller: e.Caller}
}

func reportMessage(r *status.Report) *v1.NodeReport {
	return &v1.NodeReport{
		Node: uint32(r.Node), Version: r.Version, Started: stamp(r.Started), Ready: r.Ready, Pool: poolMessage(r.Pool),
		Scrub:        scrubMessage(r.Scrub),
		DataDirBytes: roomSize(r.DataDir), DataDirFreeBytes: roomFree(r.DataDir), DataDirStalled: r.Stalled,
		ClosedAddresses: each(r.Closed, closedMessage), Clock: stamp(r.Clock), Cuts: each(r.Cuts, cutMessage),
		Devices: each(r.Devices, deviceMessage), Sessions: each(r.Sessions, sessionMessage),
		Volumes: each(r.Volumes, func(v *status.VolumeReport) *v1.VolumeReport {
			return &v1.VolumeReport{Id: uint64(v.ID), Role: v.Role, Owner: v.Owner, Epoch: uint64(v.Epoch),
				Served: v.Served, MappedBytes: v.Mapped,
				Traffic: trafficMessage(&v.Traffic), Load: loadMessage(&v.Load),
				Replicas:  each(v.Replicas, replicaMessage),
				RoomBytes: v.Room, ReservingBytes: v.Reserving,
				Counts:       each(v.Counts, countMessage),
				Reservations: reservationsMessage(v.Reservations), Standing: standingMessage(v.Standing)}
		}),
	}
}

func reportOf(m *v1.NodeReport) *status.Report {
	return &status.Report{
		Node: replication.NodeID(m.Node), Version: m.Version, Started: Time(m.Started), Ready: m.Ready,
		Pool: poolOf(m.Pool), Scrub: scrubOf(m.Scrub),
		DataDir: roomOf(m.DataDirBytes, m.DataDirFreeBytes), Stalled: m.DataDirStalled,
		Closed: each(m.ClosedAddresses, closedOf), Clock: Time(m.Clock), Cuts: each(m.Cuts, cutOf),
		Devices: each(m.Devices, deviceOf), Sessions: each(m.Sessions, sessionOf),
		Volumes: each(m.Volumes, func(v **v1.VolumeReport) status.VolumeReport {
			r := *v
			return status.VolumeReport{ID: vol.ID(r.Id), Role: r.Role, Owner: r.Owner, Epoch: vol.Epoch(r.Epoch),
				Served: r.Served, Mapped: r.MappedBytes,
				Traffic: trafficOf(r.Traffic), Load: loadOf(r.Load), Replicas: each(r.Replicas, replicaOf),
				Room: r.RoomBytes, Reserving: r.ReservingBytes,
				Counts:       each(r.Counts, countOf),
				Reservations: reservationsOf(r.Reservations), Standing: standingOf(r.Standing)}
		}),
	}
}

func digestMessage(d *status.Digest) *v1.ReplicaDigest {
	return &v1.ReplicaDigest{Node: d.Node, Digest: d.Sum, DifferentChunks: d.Different, Error: d.Error,
		DifferentSnapshots: d.Snapshots, DifferentState: d.State}
}

func roomSize(r *status.Room) uint64 {
	if r == nil {
		return 0
	}
	return r.Size
}

func roomFree(r *status.Room) uint64 {
	if r == nil {
		return 0
	}
	return r.Free
}

func roomOf(size, free uint64) *status.Room {
	if size == 0 {
		return nil
	}
	return &status.Room{Size: size, Free: free}
}
