package replication

import (
	"context"
	"errors"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// KnownSnapshots describes the snapshots that the cluster has recorded.
type KnownSnapshots struct {
	// Next is the next id that the cluster will assign. Anything with this id or a higher one is
	// younger than the record.
	Next vol.ID
	// Of returns the volume of a recorded snapshot; 0: there is no record of the snapshot.
	Of func(snapshot vol.ID) vol.ID
}

// ReconcileSnapshots deletes the snapshots of this node that no record names (C6), and those of volumes that are placed
// elsewhere, half forged ones too. If the pool has ids that the record has not assigned yet, the record is older than
// the pool, and nothing is deleted. It returns when it is done, which may take I/O.
func (n *Node) ReconcileSnapshots(known KnownSnapshots) {
	n.reconcile.Lock()
	defer n.reconcile.Unlock()
	list := append(n.pool.Snapshots(0), n.pool.Forgeries(0)...)
	if len(list) == 0 {
		return
	}
	young := func(id vol.ID) bool { return id >= known.Next }
	if slices.ContainsFunc(n.pool.Copies(), young) || slices.ContainsFunc(list, func(s SnapshotCopy) bool {
		return young(s.Volume()) || !isFallback(s.ID()) && young(s.ID())
	}) {
		return
	}
	for _, s := range list {
		if isFallback(s.ID()) {
			if n.pool.Copy(s.Volume()) != nil {
				continue // a fallback is of use as long as there is a copy
			}
		} else if of := known.Of(s.ID()); of != 0 {
			if v := n.Volume(of); v == nil || v.policy.placedOn(n.self) {
				continue
			}
		}
		if err := dropSnapshot(n.ctx, n.pool, s.ID()); err != nil && n.ctx.Err() == nil {
			n.log.Error("cannot delete a snapshot that no record names", "snapshot", s.ID(), "err", err)
		}
	}
}

// dropSnapshot deletes a snapshot, sealed or being forged, unless it is gone already.
func dropSnapshot(ctx context.Context, pool Pool, id vol.ID) error {
	drop := pool.DeleteSnapshot
	if pool.Forged(id) != nil {
		drop = pool.AbandonSnapshot
	}
	if err := drop(ctx, id); !errors.Is(err, lsfs.ErrNoVolume) {
		return err
	}
	return nil
}

// snapshotsOf lists the snapshots of a volume, or all for 0, without fallbacks.
func snapshotsOf(pool Pool, of vol.ID) []SnapshotCopy {
	all := pool.Snapshots(of)
	list := all[:0]
	for _, x := range all {
		if !isFallback(x.ID()) {
			list = append(list, x)
		}
	}
	return list
}
