package replication

import (
	"context"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// ReadSnapshot reads content of a snapshot from this node's pool: len(dst) bytes from a block on, whole blocks, 1 MiB
// at most. The caller gives way to initiators. A damaged block is repaired from another replica.
// If none has it, the error is ErrMedium.
func (n *Node) ReadSnapshot(ctx context.Context, id vol.ID, start vol.BlockNo, dst []byte) error {
	n.throttle.exporting(n.now())
	s := n.pool.Snapshot(id)
	if s == nil {
		return ErrNoSnapshot
	}
	v := n.Volume(s.Volume())
	if v == nil {
		return ErrNoSnapshot
	}
	index := adjacent(len(dst) / blockSize)
	blocks, stored := make([]dedup.Block, len(index)), make([]byte, len(dst))
	err := v.owner.mender.readIntact(ctx, s, start, index, blocks, stored, lsfs.ForNow)
	if bad, ok := errors.AsType[*badBlock](err); ok {
		return fmt.Errorf("block %d: %w", bad.block, err)
	}
	if err != nil {
		return err
	}
	for i := range blocks {
		b := &blocks[i]
		if isLost(b) {
			return fmt.Errorf("block %d: %w", start+vol.BlockNo(i), ErrMedium)
		}
		if err := dedup.Decode(dst[i*blockSize:(i+1)*blockSize], b.Encoding, b.Data); err != nil {
			return fmt.Errorf("block %d: %w", start+vol.BlockNo(i), err)
		}
	}
	return nil
}
