package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/vol"
)

// placeAgain makes the next attempt when it is due.
func (v *Volume) placeAgain(now Instant) {
	at := v.copy.placing.again.Load()
	if at == 0 || now < Instant(at) || !v.copy.placing.again.CompareAndSwap(at, int64(now.After(placeEvery))) {
		return
	}
	v.node.spawn(func() {
		v.copy.placing.mu.Lock()
		defer v.copy.placing.mu.Unlock()
		v.mu.Lock()
		rec, gone := *v.g.Record(), v.gone // read under placing.mu: an older record may name another copy
		v.mu.Unlock()
		if gone == nil {
			v.follow(rec)
		}
	})
}

// forgetCopy stops using the local copy, which is about to be deleted: the volume was placed elsewhere,
// or the copy belongs to an earlier replica. Received operations that are not in the store yet are
// dropped, and no more are accepted.
func (v *Volume) forgetCopy() {
	if v.copy.replica.Load() == nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for v.copy.frozen && v.gone == nil { // a request of the owner is at work on it
		v.still.Wait()
	}
	v.copy.replica.Store(nil)
	v.dropBlocked()
	v.missed.reset()
	v.copy.ackTo, v.copy.refused = nil, nil
}

// follow applies the recorded state, also to the local copy. Called with placing.mu.
func (v *Volume) follow(rec Record) {
	v.policy.dup.Store(rec.Dedup)
	v.policy.compress.Store(rec.Compress)
	v.policy.ram.Store(rec.MirroredRAM)
	v.policy.strict.Store(rec.StrictReads)
	v.policy.replicas.Store(&rec.Replicas)
	v.policy.members.Store(&rec.InSync)
	if _, owner := v.reigns(); owner && rec.Owner != v.node.self {
		now := v.node.now()
		// W2: this node must stop assigning numbers before its copy changes
		v.event(func(g *reign.Machine) { g.Recorded(now, rec, g.Fit()) })
	}
	fit := v.prepareCopy(rec)
	now := v.node.now()
	v.event(func(g *reign.Machine) { g.Recorded(now, rec, fit) })
	if rec.SizeBytes > v.size.Load() {
		v.size.Store(rec.SizeBytes) // the copies that count have grown before hosts see the new size
	}
}

// prepareCopy creates, resizes or opens the local copy. It returns true if that is the recorded replica
// and its content counts.
func (v *Volume) prepareCopy(rec Record) bool {
	i := slices.IndexFunc(rec.Replicas, func(r Replica) bool { return r.Node == v.node.self })
	if i < 0 {
		v.forgetCopy() // Update deletes it
		return false
	}
	id := rec.Replicas[i].ID
	c := v.node.pool.Copy(v.id)
	blocks := rec.SizeBytes / blockSize
	inSync := rec.Has(v.node.self)
	if c != nil && ReplicaID(c.Meta().Replica) != id && !inSync {
		// An earlier replica of this volume (M8): its content is of no use any more.
		v.forgetCopy()
		if err := v.node.pool.DeleteCopy(v.node.ctx, v.id); err != nil {
			v.log.Error("cannot delete the old copy", "err", err)
			return false
		}
		c = nil
	}
	if c == nil && !inSync {
		// A new replica is filled with its snapshots too. Those of an earlier one, and its fallback, outlive it for
		// some seconds.
		if err := v.copy.filling.dropSnapshots(v.node.ctx, v.node.pool.Snapshots(v.id)...); err != nil {
			v.log.Error("cannot delete the snapshots of the old copy", "err", err)
			return false
		}
	}
	if c == nil {
		if inSync && rec.Epoch > 1 {
			// B4: the record says that this node has the data, but it has none. This is reported once
			// per epoch: an event changes the state of the cluster, which leads here again.
			if v.copy.placing.lost.Swap(uint64(rec.Epoch)) != uint64(rec.Epoch) {
				next := "it will be filled again from another node"
				if len(rec.InSync) == 1 {
					next = "it was the last good one: an older one can be promoted"
				}
				v.node.cfg.Event(levelError, "replica-lost",
					fmt.Sprintf("volume %d: this node should hold a copy and has none (was its pool replaced?); %s",
						v.id, next))
			}
			return false
		}
		var err error
		if c, err = createCopy(v.node.ctx, v.node.pool, rec, id, inSync); err != nil {
			v.log.Log(v.node.ctx, v.copy.placing.failed(v.node.now()), "cannot create the local copy yet", "err", err)
			return false
		}
	}
	v.copy.placing.done()
	v.noteParent(rec.Origin)
	if err := v.grow(c, blocks); err != nil {
		v.log.Error("cannot grow the local copy", "err", err)
		return false
	}
	meta := c.Meta()
	v.mu.Lock()
	forgot := v.g.Forgot(&rec, meta.Durable)
	v.mu.Unlock()
	if v.localCopy() == nil {
		if forgot {
			v.node.cfg.Event(levelError, "replica-older",
				fmt.Sprintf("volume %d: the copy of this node ends with operation %d of epoch %d, and had operation "+
					"%d of epoch %d (was an older image or disk put back?); it does not count before another node "+
					"has filled it again",
					v.id, meta.Durable.Seq, meta.Durable.Epoch, rec.Kept.Seq, rec.Kept.Epoch))
		}
		v.mu.Lock()
		v.local = meta.Durable.Seq
		v.next = v.local + 1
		v.copy.partial = meta.Inconsistent
		v.g.Promise(meta.Promised)
		v.state.reopened(meta.State)
		v.mu.Unlock()
		v.copy.replica.Store(&copyRef{c})
		v.state.announce()
		if x := v.copy.fallbacks.newest(); x != nil && (meta.Inconsistent || meta.SyncFrom != (vol.OpID{})) {
			v.copy.fallbacks.kept.Store(true)
		} else if x != nil {
			v.copy.fallbacks.drop() // the last process ended before it deleted the fallback
		}
	}
	return ReplicaID(meta.Replica) == id && (!meta.Inconsistent || promoted(v.node.self, &rec, &meta)) && !forgot
}

// promoted returns true if an operator made this node's copy the good one as it is (B3), and it has served
// nothing since. The first activation after that writes a promise, and makes even a mixed copy count.
func promoted(self NodeID, rec *Record, m *lsfs.Meta) bool {
	return rec.Forced && rec.Kept == (vol.OpID{}) && rec.Owner == self && len(rec.InSync) == 1 &&
		m.Promised < rec.Epoch
}

// grow gives a copy the recorded size and notes that size, to which regrow returns after a rollback. It does not wait
// for regrow, which may have to wait until blocks are freed: the records of all volumes come one after the other.
func (v *Volume) grow(c Copy, blocks uint64) error {
	if blocks <= v.copy.regrowing.Load() {
		return nil
	}
	v.copy.sizing <- struct{}{}
	defer func() { <-v.copy.sizing }()
	if c.Blocks() < blocks {
		if err := c.Resize(v.node.ctx, blocks); err != nil {
			return err
		}
		v.mu.Lock()
		v.unblock() // operations from an owner that grew earlier may wait for the new size
		v.mu.Unlock()
		v.node.pool.Kick()
	}
	v.size.Store(max(v.size.Load(), blocks*blockSize))
	return nil
}

// createCopy creates the local copy: from the snapshot that the volume began as, or empty (C8). If that
// snapshot is missing, only a replica outside the in-sync set is created, since it will be filled
// anyway.
func createCopy(ctx context.Context, pool Pool, rec Record, id ReplicaID, inSync bool) (Copy, error) {
	blocks := rec.SizeBytes / blockSize
	if rec.Origin != 0 {
		c, err := copyOfSnapshot(ctx, pool, rec, id)
		if inSync || !errors.Is(err, lsfs.ErrNoVolume) {
			return c, err
		}
	}
	return pool.CreateCopy(ctx, rec.Volume, blocks, id)
}

// copyOfSnapshot creates the local copy from its origin. That is longer than the volume if this node had grown before
// it took the snapshot (Y7).
func copyOfSnapshot(ctx context.Context, pool Pool, rec Record, id ReplicaID) (Copy, error) {
	blocks := rec.SizeBytes / blockSize
	first := blocks
	if x := pool.Snapshot(rec.Origin); x != nil {
		first = max(blocks, x.Blocks())
	}
	c, err := pool.CreateCopyFrom(ctx, rec.Volume, first, id, rec.Origin)
	if err == nil && blocks < first {
		err = c.Resize(ctx, blocks)
	}
	return c, err
}
