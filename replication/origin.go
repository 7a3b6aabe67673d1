package replication

import (
	"context"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// A clone begins as a snapshot, its origin (C8). A node with a new pool creates its copies of clones before it has
// their origins. Filling these from nothing would compare all of their data, and give each a map of its own. So their
// resyncs wait for that of the origin's volume, and a copy that is still empty then takes the content of its origin.

// born is the position of a copy that equals its origin.
var born = vol.OpID{Seq: 1}

// beganAsOrigin says whether the owner's copy of a volume differs from its origin only in chunks with a version above
// born. A copy that was promoted by force may have been filled in part, from nothing (B3).
func beganAsOrigin(r *Record) bool { return r.Origin != 0 && !r.Forced }

// originAt returns the origin of the volume, if a node has that snapshot or is to get it; else nil. Called with mu.
func (v *Volume) originAt(node NodeID) SnapshotCopy {
	if !beganAsOrigin(v.g.Record()) {
		return nil
	}
	x := v.node.pool.Snapshot(v.g.Record().Origin)
	if x == nil {
		return nil
	}
	of := v.node.Volume(x.Volume())
	if of == nil {
		return nil
	}
	replicas := of.policy.replicas.Load()
	if replicas == nil || !slices.ContainsFunc(*replicas, func(r Replica) bool { return r.Node == node }) {
		return nil
	}
	return x
}

// waitFor begins the wait for a replica to get an operation. It returns nil if its volume has no record here.
func (n *Node) waitFor(r replicaOf, point vol.Seq) *originWait {
	v := n.Volume(r.volume)
	if v == nil || v.policy.members.Load() == nil {
		return nil
	}
	return &originWait{of: r, point: point, policy: &v.policy, seen: n.now()}
}

// noteParent remembers the volume of which the origin is a snapshot. If the origin is deleted, a new replica begins as
// that volume instead (Y17).
func (v *Volume) noteParent(origin vol.ID) {
	if origin == 0 || v.copy.parent.Load() != nil {
		return
	}
	if x := v.node.pool.Snapshot(origin); x != nil {
		v.copy.parent.Store(&cloneRun{end: vol.BlockNo(x.Blocks()), source: x.Volume()})
	}
}

// parent returns the volume as a clone of its parent; nil if that is unknown or deleted.
func (v *Volume) parent() *cloneRun {
	if r := v.copy.parent.Load(); r != nil && v.node.Volume(r.source) != nil {
		return r
	}
	return nil
}

// takeOrigin gives a copy that has never had any content that of its origin, if that has come meanwhile. If this fails
// the copy stays empty, and is filled. Nothing else appends to the copy meanwhile.
func (v *Volume) takeOrigin(ctx context.Context, c Copy) {
	v.mu.Lock()
	rec := *v.g.Record()
	v.mu.Unlock()
	if m := c.Meta(); m.Durable != (vol.OpID{}) || m.Inconsistent || !beganAsOrigin(&rec) || rec.Has(v.node.self) {
		return
	}
	if x := v.node.pool.Snapshot(rec.Origin); x == nil || c.Blocks() < x.Blocks() { // see copyOfSnapshot
		return
	}
	err := appendOne(ctx, v.node.pool, &lsfs.Op{Kind: lsfs.OpRollback, Volume: v.id, ID: born, Snapshot: rec.Origin,
		Start: vol.BlockNo(c.Blocks())})
	if err != nil {
		v.log.Info("the copy cannot begin as its origin", "err", err)
	}
}
