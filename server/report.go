package server

import (
	"context"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

func reduction(s *lsfs.Stats, m lsfs.MergeStatus) status.Reduction {
	r := status.Reduction{
		Merge: m.On, Merging: m.Running, MergeDone: m.Done, MergeFinished: m.Last.Finished,
		MergedBlocks: bytesOf(m.Blocks), MergedBytes: bytesOf(m.Bytes),
		CatalogueBytes: bytesOf(m.CatalogueBytes), RecompressedBlocks: bytesOf(s.Recompressed),
		RecompressedWon: bytesOf(s.RecompressedWon),
	}
	if m.Last.Err != nil {
		r.MergeError = m.Last.Err.Error()
	}
	return r
}

// Report returns what only this node knows.
func (n *Node) Report(context.Context) (*status.Report, error) {
	r := &status.Report{Node: n.cluster.Self(), Version: Build().Version, Started: n.started, Ready: n.ready.Load(),
		Clock: time.Now()}
	r.DataDir, r.Stalled, r.Closed = roomOf(n.config.DataDir), n.cluster.Stalled(), n.closed.all()
	r.Cuts = n.cuts()
	if n.store == nil {
		return r, nil
	}
	state := n.cluster.State()
	stats, room := n.store.Stats(), n.store.Room()
	r.Pool = &status.Pool{
		Size: bytesOf(room.Size), Live: bytesOf(room.Live), Garbage: bytesOf(room.Garbage),
		Free: bytesOf(room.Free), Usable: bytesOf(room.Usable), Kept: bytesOf(room.Kept),
		Mapped: stats.MappedBlocks * 4096, Stored: bytesOf(stats.UniqueBytes), Caches: caches(&stats),
		Reclaim: stats.ReclaimBlocks * 4096, Salvaged: stats.SalvagedBlocks * 4096,
		WriteAmplification: stats.WriteAmplification(),
		Reduction:          reduction(&stats, n.store.Merge()),
	}
	r.Pool.Refused, r.Pool.RefusedAt = n.disks.refused.seen()
	r.Scrub = n.scrub(state)
	for _, d := range n.store.Devices() {
		r.Devices = append(r.Devices, n.deviceReport(&d))
	}
	parts := n.serving.Load()
	if parts == nil {
		return r, nil
	}
	r.Pool.Overdrawn = parts.replication.Overdrawn(r.Node)
	for _, s := range parts.target.Sessions() {
		if s.Discovery {
			continue // a discovery session uses no volume
		}
		x := status.Session{
			Node: n.id.Name, Initiator: s.Initiator, ISID: s.ISID, TSIH: s.TSIH, Portal: s.Portal, Peer: s.Peer,
			Since: s.Since, Auth: s.Auth,
			Digests: digests(s.HeaderDigest, s.DataDigest), Commands: s.Commands, BytesIn: s.BytesIn,
			BytesOut: s.BytesOut, Tasks: s.InFlight,
		}
		if h := state.HostOf(s.Initiator); h != nil {
			x.Host = h.Name
		}
		r.Sessions = append(r.Sessions, x)
	}
	units := map[[16]byte]*scsi.LUStats{}
	all := parts.scsi.Stats()
	for i := range all {
		units[all[i].VolumeUUID] = &all[i]
	}
	loads, reserving := n.load.Look(all, fill(&room), time.Now()), n.store.ReserveTakes(unreserved(state))
	for _, v := range state.Volumes {
		if volume := parts.replication.Volume(v.ID); volume != nil && !v.Record.Deleted {
			x := n.volumeReport(state, v, volume.Status())
			if at, here := volume.Standing(); here {
				x.Standing = &at
			}
			if u := units[v.UUID]; u != nil {
				x.Traffic, x.Counts, x.Load = unitTraffic(u), status.ClassCounts(u), loads[v.UUID]
			}
			held := parts.scsi.Reservations(v.LUN)
			x.Reservations = status.ReservationsOf(state, &held)
			x.Room = n.space(v.ID).Free
			x.Reserving = bytesOf(reserving[v.ID])
			r.Volumes = append(r.Volumes, x)
		}
	}
	for _, t := range state.Trash {
		if volume := parts.replication.Volume(t.Volume.ID); volume != nil {
			r.Volumes = append(r.Volumes, n.volumeReport(state, t.Volume, volume.Status()))
		}
	}
	return r, nil
}

// unreserved returns the blocks of each volume that is not reserved.
func unreserved(s *cluster.State) map[vol.ID]uint64 {
	blocks := make(map[vol.ID]uint64, len(s.Volumes))
	for _, v := range s.Volumes {
		if !v.Reserved {
			blocks[v.ID] = v.Record.SizeBytes / 4096
		}
	}
	return blocks
}

// cuts lists the nodes that take no new connection from this one.
func (n *Node) cuts() (list []status.Cut) {
	state, failed := n.cluster.LastState(), n.cluster.Unreached()
	for _, to := range state.Nodes {
		if x, ok := failed[to.ID]; ok {
			list = append(list, status.Cut{From: n.id.Name, To: to.Name, Reason: withNames(state, x.Err.Error()),
				SyncOnly: x.SyncOnly})
		}
	}
	return list
}

// caches lists the levels of the cache, RAM first.
func caches(s *lsfs.Stats) []status.Cache {
	all := []status.Cache{{Tier: "ram", Bytes: bytesOf(s.L1.Bytes), Capacity: bytesOf(s.L1.Capacity), Hits: s.L1.Hits,
		Misses: s.L1.Misses}}
	l2 := &s.L2
	if l2.Path == "" {
		return all
	}
	x := status.Cache{
		Tier: "flash", Path: l2.Path, Bytes: bytesOf(l2.Bytes), Capacity: bytesOf(l2.Capacity), Hits: uint64(l2.Hits),
		Misses:  uint64(l2.Misses),
		Written: bytesOf(l2.Written), Warming: !l2.Warm,
	}
	if l2.Failure != nil {
		x.Failure, x.Warming = l2.Failure.Error(), false
	}
	return append(all, x)
}

func digests(header, data bool) string {
	switch {
	case header && data:
		return "header, data"
	case header:
		return "header"
	case data:
		return "data"
	}
	return "none"
}

func bytesOf(n int64) uint64 { return uint64(max(n, 0)) }

// unitTraffic sums what initiators moved through one logical unit.
func unitTraffic(u *scsi.LUStats) (t status.Traffic) {
	for class, c := range u.Classes {
		switch scsi.OpClass(class) {
		case scsi.ClassRead:
			t.ReadOps += c.Good
			t.ReadBytes += c.Bytes
		case scsi.ClassWrite, scsi.ClassCompareAndWrite:
			t.WriteOps += c.Good
			t.WriteBytes += c.Bytes
		}
	}
	return t
}

// volumeReport is this node's view of a volume.
func (n *Node) volumeReport(state *cluster.State, v *cluster.Volume, s replication.Status) status.VolumeReport {
	self := n.cluster.Self()
	x := status.VolumeReport{ID: v.ID, Role: s.Role.String(), Epoch: s.Epoch, Owner: s.Role == replication.Active &&
		s.Serving}
	if c := n.store.Volume(v.ID); c != nil {
		x.Mapped = c.MappedBlocks() * 4096
	}
	// Initiators reach the volume through this node when it is the owner, or when it forwards and has a link to the
	// owner.
	x.Served = x.Owner
	passesOn := s.Role == replication.Standby || s.Role == replication.Stale && status.Forwards(state, &v.Record, self)
	for _, r := range s.Replicas {
		if passesOn && r.Node == s.Owner && s.Owner != self && r.Linked {
			x.Served = true
		}
		if !x.Owner {
			continue
		}
		replica := status.Replica{Node: state.NodeName(r.Node), State: status.ReplicaStale, Owner: r.Node == self}
		switch {
		case r.InSync:
			replica.State = status.ReplicaInSync
		case r.Obstacle != nil:
			replica.Obstacle, replica.Unlinked = withNames(state, r.Obstacle.Error()), !r.Linked
		case r.Syncing:
			replica.State, replica.ResyncLeft = status.ReplicaSyncing, r.Left
			replica.ResyncDone, replica.ResyncTotal = bytesOf(r.Done), bytesOf(r.Total)
			replica.ResyncSent = bytesOf(r.SentBytes)
		}
		x.Replicas = append(x.Replicas, replica)
	}
	return x
}

// deviceReport converts a device of the store for the status.
func (n *Node) deviceReport(d *disks.Info) status.Device {
	out := status.Device{
		Node: n.id.Name, Path: d.Path, UUID: d.ID.String(), Size: bytesOf(d.DiskBytes), State: string(d.State),
		DirectIO: d.Direct,
		Errors:   uint64(d.Usage.Errors), Damaged: bytesOf(d.Damaged), Class: d.Class.String(),
		Live: bytesOf(d.LiveBytes), Free: bytesOf(d.FreeBytes),
		Drain: bytesOf(d.DrainBytes), Stuck: d.Stuck,
		ReadLatency: d.Usage.ReadLatency, WriteLatency: d.Usage.WriteLatency, FlushLatency: d.Usage.FlushLatency,
	}
	if d.State == disks.OK && n.deviceSlow(d.Path) {
		out.State = string(disks.Slow)
	}
	if path := n.disks.stalled.Load(); path != nil && *path == d.Path {
		out.State = string(status.DeviceStalled)
	}
	return out
}
