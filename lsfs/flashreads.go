package lsfs

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/twinsan/twinsan/lsfs/device"
)

// flashReads reads blocks from flash. After random writes each block takes a read of its own, so a few long commands or
// a resync make thousands. These would fill the ring and the queues of the disks. The rest would go to threads, where a
// read costs twice as much, and short commands and pages of metadata would wait behind all of them. So long batches
// take turns, in pieces.
type flashReads struct {
	pool   *device.ReadPool
	flying *semaphore.Weighted // reads of long batches
}

const (
	// scatteredMost reads of long batches are under way at a time. Flash is at its full rate long before.
	scatteredMost = 256
	// pieceReads of a batch take their turn together. Such a piece bypasses the ring, which saves processor time.
	pieceReads = 64
	// shortBatch is the longest batch that does not wait for a turn. BOUNDED by smallReads and largeReads.
	shortBatch = 4
)

func newFlashReads(pool *device.ReadPool) flashReads {
	return flashReads{pool, semaphore.NewWeighted(scatteredMost)}
}

// read performs reads and returns when all are done. It sets the Err of each, and returns the first that is not nil.
func (f flashReads) read(batch []*device.Read) (err error) {
	if len(batch) <= shortBatch {
		return f.pool.ReadBatch(batch)
	}
	for piece := range slices.Chunk(batch, pieceReads) {
		_ = f.flying.Acquire(context.Background(), int64(len(piece))) // it fails only when its context ends
		err = cmp.Or(err, f.pool.ReadBatch(piece))
		f.flying.Release(int64(len(piece)))
	}
	return err
}
