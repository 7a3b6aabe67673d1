package replication

import (
	"context"
	"errors"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// Reads of the owner's copy repair the damaged blocks that they meet, from other replicas. Equal fingerprints mean
// equal content, so even a stale replica is a safe source.

// fetch reads from the local copy. On the way it repairs damaged blocks.
func (m *mender) fetch(off uint64, dst []byte) error {
	c := m.of.localCopy()
	if c == nil {
		return errElsewhere
	}
	next, end := blockRange(off, uint64(len(dst)))
	for attempt := 0; ; attempt++ {
		err := c.Read(m.ctx, off, dst)
		var bad *lsfs.CorruptError
		if err == nil || !errors.As(err, &bad) {
			return orElsewhere(err)
		}
		if attempt == len(dst)/blockSize+2 { // repaired blocks cannot be read either: the device reads nothing
			return m.read(off, dst)
		}
		if bad.Fingerprint == (dedup.Fingerprint{}) { // damaged metadata and not a damaged block
			m.log.Error("metadata cannot be read", "err", err)
			return m.read(off, dst)
		}
		// A refused read or a second damaged block may be one of many. The blocks before next were repaired together
		// already.
		if (attempt > 0 || bad.Refused() && next+1 < end) && next <= bad.Block {
			start := bad.Block - min(bad.Block-next, wire.ChunkBlocks-1)
			next = min(end, bad.Block+wire.ChunkBlocks)
			if m.repairChosen(c, start, adjacent(int(next-start))) {
				continue
			}
		}
		if err := m.repair(c, bad, lsfs.ForNow); err != nil && !errors.As(err, new(*unstored)) { // else it is cached
			m.log.Error("block cannot be repaired", "block", bad.Block, "err", err)
			return &badBlock{bad.Block}
		}
	}
}

// tryFetch reads bytes from RAM. It returns errWouldBlock if that would need a device.
func (m *mender) tryFetch(off uint64, dst []byte) error {
	if c := m.of.localCopy(); c == nil || !c.TryRead(off, dst) {
		return errWouldBlock
	}
	return nil
}

// repair fetches a damaged block by its fingerprint and stores it. If no replica has the block, the store gives it up
// (GiveUp), unless it finds the content elsewhere in its own pool. If this pool has no room for the block, the error is
// *unstored.
func (m *mender) repair(c chunkSource, bad *lsfs.CorruptError, loss lsfs.Loss) error {
	w := lsfs.Wanted{Fingerprint: bad.Fingerprint}
	// A replica that lacks the snapshot may still have the block in the volume.
	for _, id := range slices.Compact([]vol.ID{bad.Volume, m.id}) {
		w.Places = append(w.Places, lsfs.Place{Volume: id, Start: bad.Block, Blocks: 1})
	}
	err := lsfs.ErrNoDonor
	for _, l := range m.otherReplicas() {
		if fetchOne(l, &w, m.ctx.Done()); w.Err != nil {
			err = w.Err
			continue
		}
		if err = c.Repair(m.ctx, bad.Block, w.Block); err == nil {
			m.tell(levelWarn, "block-repaired", "a damaged block (%v) was replaced by the intact copy of node %d", bad,
				l.Peer)
			return nil
		}
		if errors.Is(err, lsfs.ErrNoSpace) {
			return &unstored{w.Block}
		}
	}
	if bad.BID != 0 {
		if again, failed := c.GiveUp(m.ctx, bad.Block, bad.Fingerprint, loss); again && failed == nil {
			return nil
		} else if errors.Is(failed, lsfs.ErrOutage) {
			return failed
		}
	}
	return err
}

// repairChosen replaces blocks that could not be read together, and returns whether it has replaced any. The others
// are left to repair.
func (m *mender) repairChosen(c chunkSource, start vol.BlockNo, index []uint32) bool {
	first, last := start+vol.BlockNo(index[0]), start+vol.BlockNo(index[len(index)-1])
	n, err := c.RepairChosen(m.ctx, start, index, func(ctx context.Context, list []lsfs.Wanted) {
		fetchUrgently(ctx, m.otherReplicas(), list)
	})
	if err != nil {
		m.log.Warn("damaged blocks cannot be repaired together", "block", first, "err", err)
	} else if n > 0 {
		m.tell(levelWarn, "block-repaired", "a read met damage between blocks %d and %d; %d blocks there were "+
			"replaced by the intact copies of other nodes", first, last, n)
	}
	return n > 0
}

// adjacent returns the index of n blocks side by side.
func adjacent(n int) []uint32 {
	index := make([]uint32, n)
	for i := range index {
		index[i] = uint32(i)
	}
	return index
}

// otherReplicas returns the links to the other replicas that are in reach.
func (m *mender) otherReplicas() (links []*link.Link) {
	for _, r := range *m.policy.replicas.Load() {
		if l := m.linkTo(r.Node); l != nil && r.Node != m.self {
			links = append(links, l)
		}
	}
	return links
}

// unstored is the error for an intact copy of a damaged block that finds no room in this node's pool. A
// read finds the copy in the cache.
type unstored struct{ block dedup.Block }

func (e *unstored) Error() string { return "no room for an intact copy of a damaged block" }
