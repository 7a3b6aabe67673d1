package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// Before a replica is filled, it has the volume as of one moment. During the resync it has a mixture of
// old and new, which would be all that is left if the owner were lost for good just then. So the
// replica keeps its old content in a snapshot of its own, the fallback, until its content is whole
// again (Y2). An operator who promotes the copy (B3) gets the volume as of the fallback and not the
// mixture.
//
// A copy that counts is a mixture, too, while a new owner makes it equal (M3). Usually only writes that
// nobody has acknowledged are mixed, and then the mixture is as good as either side. But if the whole
// copy is replaced there was a rollback, and half a rollback is useless (C7): then the copy keeps a
// fallback as well.
//
// A fallback takes the room of the data that the resync replaces. When the pool gets full the fallback
// is deleted, because a replica that gets in sync is worth more.

// fallbackBit marks the ids of fallbacks. These are no snapshots of the cluster: no record names them,
// and the owner does not know them. Part of the disk format, do not change.
const fallbackBit vol.ID = 1 << 62

// A fallback is taken if at least a quarter of the pool is free, and deleted below an eighth.
const (
	fallbackTake = 4
	fallbackDrop = 8
)

func isFallback(id vol.ID) bool { return id&fallbackBit != 0 && id < lsfs.SalvageVolume }

// fallbackID returns a new id for each resync: the fallback of the previous one may still be being
// deleted.
func fallbackID(v vol.ID, at vol.Seq) vol.ID {
	return fallbackBit | vol.ID(at)&(1<<22-1)<<40 | v&(1<<40-1)
}

// fallbacks manages the snapshots of a volume's copy from before a resync (Y2).
type fallbacks struct {
	site
	kept atomic.Bool // the pool has the content from before the current resync
	size sizes
}

// sizes is what fallbacks need of the volume.
type sizes interface {
	SizeBytes() uint64
	// regrow gives a copy the recorded size again after a rollback to a smaller snapshot.
	regrow(ctx context.Context, c Copy) error
}

// all lists the fallbacks of the local copy: the newest, and older ones that are being deleted.
func (f *fallbacks) all() []SnapshotCopy {
	return slices.DeleteFunc(f.pool.Snapshots(f.id), func(x SnapshotCopy) bool { return !isFallback(x.ID()) })
}

// newest returns the newest fallback, or nil.
func (f *fallbacks) newest() SnapshotCopy {
	if all := f.all(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// halfway returns the fallback of a consistent copy that was being made equal when the owner died (M3),
// or nil. That fallback is as of the copy's own position. It may also be one operation older, if the
// copy returned to it and ended before it noted that. Any other fallback is being deleted.
func (f *fallbacks) halfway(m lsfs.Meta) SnapshotCopy {
	x := f.newest()
	if x == nil || m.Inconsistent || m.SyncFrom == (vol.OpID{}) {
		return nil
	}
	if p := x.Point(); p != m.Durable && (vol.OpID{Epoch: p.Epoch, Seq: p.Seq + 1}) != m.Durable {
		return nil
	}
	return x
}

// hasFree returns true if at least 1/part of the pool's capacity is free.
func hasFree(pool Pool, part int64) bool {
	r := pool.Room()
	return r.Usable/part <= r.Usable-r.Live
}

// keep takes a fallback of a consistent copy before its first byte is replaced. Nothing appends to the
// copy meanwhile. If there is no room for a fallback the resync goes on without one.
func (f *fallbacks) keep(ctx context.Context, c Copy) {
	f.drop()
	m := c.Meta()
	if m.Durable.Epoch == 0 {
		return // it has never been in sync
	}
	if !hasFree(f.pool, fallbackTake) {
		f.log.Info("the pool has no room for a fallback during the resync")
		return
	}
	id := fallbackID(f.id, m.Durable.Seq)
	err := f.pool.ForgeSnapshot(ctx, id, f.id, f.id, c.Blocks())
	if err == nil {
		err = f.pool.SealSnapshot(ctx, id, m.Durable)
	}
	if err != nil {
		f.log.Warn("the old content of this copy cannot be kept during the resync", "err", err)
		return
	}
	f.kept.Store(true)
}

// drop deletes the fallback in the background, if there is one.
func (f *fallbacks) drop() {
	f.kept.Store(false)
	old := f.all()
	if len(old) == 0 {
		return
	}
	f.spawn(func() {
		for _, x := range old {
			if err := f.pool.DeleteSnapshot(f.ctx, x.ID()); err != nil && !errors.Is(err, lsfs.ErrNoVolume) {
				f.log.Warn("cannot delete the fallback", "err", err) // the next resync, or the next start, does it
			}
		}
	})
}

// spare deletes the fallback when the pool gets full, but only while the owner is there to fill this
// copy: without an owner the fallback may be the best content left.
func (f *fallbacks) spare(ownerThere func() bool) {
	if !f.kept.Load() || hasFree(f.pool, fallbackDrop) || !ownerThere() {
		return
	}
	f.tell(levelWarn, "fallback-dropped", "the pool is nearly full, so the old content of this node's copy is not "+
		"kept any more; until the resync is done only the other copies are of use")
	f.drop()
}

// restore returns a mixed copy to the content of its fallback, and reports whether there is one.
// Nothing else appends to the copy meanwhile.
func (f *fallbacks) restore(ctx context.Context, c Copy) (bool, error) {
	x := f.newest()
	if x == nil {
		return false, nil
	}
	at := c.Meta().Durable
	if err := appendOne(ctx, f.pool, &lsfs.Op{
		Kind: lsfs.OpRollback, Volume: f.id, ID: vol.OpID{Epoch: at.Epoch, Seq: at.Seq + 1}, Snapshot: x.ID(),
		Start: vol.BlockNo(f.size.SizeBytes() / blockSize),
	}); err != nil {
		return false, fmt.Errorf("go back to operation %d of epoch %d: %w", x.Point().Seq, x.Point().Epoch, err)
	}
	return true, f.size.regrow(ctx, c)
}
