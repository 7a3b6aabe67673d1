package replication

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// A block that was written while the other replica was away can be damaged on the only copy in sync,
// and be stored nowhere else. Then reads of it fail with MEDIUM ERROR. The replica takes over its
// fingerprint, the only thing known of it, as a lost block (Y8). So the replica answers in the same
// way, never with its older content, and counts with all the rest. A write to the block makes it good
// on both nodes, and so does an intact copy that turns up.
//
// If more is lost than a few bad places of a disk, the replica's old content may be worth more than
// nothing, and the disk may come back. The same holds while a disk has an outage (lsfs.ErrOutage). In these cases, and
// as long as some nodes may not know lost blocks, the resync copies everything else, keeps the live stream open, and
// waits until the blocks can be read or are overwritten. Until then the replica is not in sync.

// CarryLost lets resyncs copy lost blocks to other nodes. It is called once all nodes know them.
func (n *Node) CarryLost() { n.carryLost.Store(true) }

// readIntact reads the stored form of blocks of a chunk. A block that no node has becomes a lost block (Y8), or a
// *badBlock error where lost blocks are not allowed.
func (s *resync) readIntact(o origin, start vol.BlockNo, index []uint32, dst []dedup.Block, buf []byte) error {
	loss := lsfs.ForNow
	// M3: a replica that is levelled has all that was acknowledged, and a lost block would replace that.
	if s.v.node.carryLost.Load() && !(s.levels && o.snapshot == 0) {
		loss = lsfs.ForGood
	}
	return s.v.owner.mender.readIntact(s.ctx, o.source, start, index, dst, buf, loss)
}
