package server

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// reviewMax is how long the application of a state waits for commands of sessions that it ends. These commands may need
// a later state to end.
const reviewMax = 2 * time.Second

// onChange applies a new state of the cluster to the parts of this node, in this order: replication (local replicas),
// the end of sessions that are no longer admitted, logical units, access. The first state starts the serving parts and
// at its end opens the portals (NO-STALE). onChange runs on the cluster member's goroutine, which merges the states
// that arrive meanwhile.
func (n *Node) onChange(s *cluster.State) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closing || n.cluster == nil {
		return
	}
	if n.id.Role == cluster.RoleWitness {
		n.ready.Store(true)
		return
	}
	n.store.Reserve(s.ReservedOn(n.cluster.Self()))
	parts := n.serving.Load()
	if parts == nil {
		var err error
		if parts, err = n.start(s); err != nil {
			n.fail(err)
			return
		}
	}
	n.store.RaiseRoot(rootVersion(s.Cluster.FeatureLevel))
	if s.Cluster.FeatureLevel >= cluster.LevelLost {
		parts.replication.CarryLost()
	}
	if s.Cluster.FeatureLevel >= cluster.LevelMissed {
		parts.replication.SendMissed()
	}
	if s.Cluster.FeatureLevel >= cluster.LevelSparse {
		parts.replication.SendSparse()
	}
	if s.Cluster.FeatureLevel >= cluster.LevelHoles {
		parts.replication.ClearHoles()
	}
	if s.Cluster.FeatureLevel >= cluster.LevelReclone {
		parts.replication.Reclone()
	}
	if s.Cluster.FeatureLevel >= cluster.LevelDoors {
		parts.replication.OpenDoors()
	}
	parts.replication.SetResyncRate(int64(s.Settings.ResyncRate) << 20)
	parts.replication.SetResyncLatency(s.Settings.ResyncWait())
	parts.replication.Update(s.Records(), s.DataNodes())
	n.wakeSweeper(s)
	n.freed.want(n.gone(s))
	n.guests.note(s, n.cluster.Self(), time.Now())
	parts.target.Review(reviewMax) // before volumes become visible to other hosts
	n.exportAll(parts, s)
	if self := s.Node(n.cluster.Self()); self != nil && self.Draining {
		n.drainer.poke()
	}
	if !n.ready.Load() {
		if err := parts.target.Start(context.Background()); err != nil {
			n.fail(err)
			return
		}
		n.ready.Store(true)
		n.log.Info("portals are open", "portals", n.config.ISCSI.Portals, "volumes", len(n.mu.exports))
	}
}

// wakeSweeper has snapshots without a record dropped when the records have changed.
func (n *Node) wakeSweeper(s *cluster.State) {
	last := n.mu.reconciled
	n.mu.reconciled = s
	if last != nil && len(last.Snapshots) == len(s.Snapshots) && (len(s.Snapshots) == 0 ||
		last.Snapshots[0] == s.Snapshots[0] &&
			last.Snapshots[len(last.Snapshots)-1] == s.Snapshots[len(s.Snapshots)-1]) {
		return
	}
	n.sweeper.poke()
}

// sweep drops this node's snapshots without a record. Each takes a commit, and hosts may wait for the next change of
// the cluster's state, so onChange leaves this to a worker.
func (n *Node) sweep(context.Context) {
	if parts := n.serving.Load(); parts != nil {
		parts.replication.ReconcileSnapshots(n.cluster.State().KnownSnapshots())
	}
}

// gone lists deleted volumes whose data this node has freed and whose replica is still recorded here.
func (n *Node) gone(s *cluster.State) []vol.ID {
	var ids []vol.ID
	self := n.cluster.Self()
	for _, v := range s.Volumes {
		here := slices.ContainsFunc(v.Record.Replicas, func(r replication.Replica) bool { return r.Node == self })
		if v.Record.Deleted && here && n.store.Volume(v.ID) == nil {
			ids = append(ids, v.ID)
		}
	}
	return ids
}

// exportAll makes the logical units follow the state. The device server is told of changes only, because it passes them
// on to the initiators.
func (n *Node) exportAll(parts *serving, s *cluster.State) {
	want := map[uint16]bool{}
	for _, v := range s.Volumes {
		if v.Record.Deleted {
			continue
		}
		want[v.LUN] = true
	}
	for lun := range n.mu.exports {
		if !want[lun] {
			parts.scsi.RemoveLU(lun)
			delete(n.mu.exports, lun)
		}
	}
	for _, v := range s.Volumes {
		if v.Record.Deleted {
			continue
		}
		if err := n.export(parts, s, v); err != nil {
			n.log.Error("volume is not exported", "volume", v.Name, "lun", v.LUN, "err", err)
		}
	}
}

func (n *Node) export(parts *serving, s *cluster.State, v *cluster.Volume) error {
	next := &export{volume: v.ID, size: v.Record.SizeBytes, paths: status.Paths(s, &v.Record), any: v.AnyHost,
		initiators: status.Initiators(s, v.Hosts), readOnly: status.Initiators(s, v.ReadOnly), restored: v.Restored,
		volatile: v.Record.MirroredRAM, lineage: v.Lineage}
	old := n.mu.exports[v.LUN]
	if old != nil {
		next.told = old.told
	}
	if old != nil && old.volume != v.ID { // deleted and made anew between two states
		parts.scsi.RemoveLU(v.LUN)
		old = nil
	}
	if v.Marking() || v.Arriving() {
		if old != nil {
			next.arriving = old.arriving
		}
		if next.arriving == nil {
			next.arriving = n.arrivals.begin(parts, v)
		}
	}
	if old == nil || old.volatile != next.volatile || old.lineage != next.lineage || old.arriving != next.arriving {
		volume, err := next.seen(parts)
		if err != nil {
			return err
		}
		if old != nil && old.arriving != nil && next.arriving == nil {
			old.arriving.Replace()
		}
		id := v.ID
		if old == nil {
			next.told = &atomic.Pointer[[]scsi.PortGroup]{}
			next.told.Store(&next.paths)
		}
		if err := parts.scsi.SetLU(scsi.LUConfig{
			LUN: v.LUN, VolumeUUID: v.UUID, Lineage: v.Lineage, Name: v.Name, Serial: v.Serial, NAA: v.NAA[:],
			LogicalBlock: v.BlockBytes, PhysicalBlock: v.PhysicalBytes,
			Thin: v.Thin, VolatileCache: next.volatile, Volume: volume,
			Paths: func() []scsi.PortGroup { return *next.told.Load() },
			Space: func() scsi.Space { return n.space(id) },
		}); err != nil {
			return err
		}
	}
	n.mu.exports[v.LUN] = next
	if old == nil || old.any != next.any || !slices.Equal(old.initiators, next.initiators) ||
		!slices.Equal(old.readOnly, next.readOnly) {
		parts.scsi.SetAccess(v.LUN, scsi.Visibility{Any: next.any, Initiators: next.initiators,
			ReadOnly: next.readOnly})
	}
	if old != nil && old.size != next.size {
		parts.scsi.CapacityChanged(v.LUN)
	}
	if old != nil && old.restored != next.restored {
		parts.scsi.ContentChanged(v.LUN)
	}
	if old != nil && !slices.EqualFunc(old.paths, next.paths, samePath) {
		self := uint16(n.cluster.Self())
		if next.state(self) == scsi.Unavailable && old.state(self) != scsi.Unavailable {
			n.dropSessions(v.ID, "this node's copy is out of sync: its path is unavailable")
		}
		next.told.Store(&next.paths)
		parts.scsi.PathsChanged(v.LUN)
	}
	return nil
}

// rootVersion is the version of the roots that pools write at a feature level.
func rootVersion(level uint32) uint32 {
	switch {
	case level >= cluster.LevelAmends:
		return format.RootOfAmendments
	case level >= cluster.LevelDoubles:
		return format.RootOfDoubles
	case level >= cluster.LevelFamilies:
		return format.RootOfFamilies
	case level >= cluster.LevelGroups:
		return format.RootOfGroups
	}
	return format.OldestRootVersion
}
