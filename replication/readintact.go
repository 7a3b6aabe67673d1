package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// readIntact reads the stored form of chosen blocks, and repairs damaged ones from another replica. If no replica has a
// block, the error is a *badBlock. With lsfs.ForGood it becomes a lost block (Y8) instead, unless a disk has an outage
// or too many blocks are lost.
func (m *mender) readIntact(ctx context.Context, c chunkSource, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte, loss lsfs.Loss) error {
	r := intactRead{mender: m, source: c, start: start, loss: loss}
	return r.read(ctx, index, dst, buf)
}

// intactRead is one call of readIntact. It keeps refused reads few: a disk may take seconds for each, and serves no
// host meanwhile.
type intactRead struct {
	mender *mender
	source chunkSource
	start  vol.BlockNo
	loss   lsfs.Loss
}

// read fills dst with a part of the chosen blocks.
func (r *intactRead) read(ctx context.Context, index []uint32, dst []dedup.Block, buf []byte) error {
	alone := len(index) == 1 // damaged blocks are repaired one by one
	for attempt := 0; ; attempt++ {
		err := r.source.ReadChosen(ctx, r.start, index, dst, buf)
		var bad *lsfs.CorruptError
		if err == nil || !errors.As(err, &bad) || bad.Fingerprint == (dedup.Fingerprint{}) || attempt == 2*len(dst) {
			return err
		}
		if err = r.mender.repair(r.source, bad, r.loss); err == nil {
			if !alone && (attempt > 0 || bad.Refused()) { // it may be one of many
				r.mender.repairChosen(r.source, r.start, index)
				alone = true
			}
			continue
		}
		k, found := slices.BinarySearch(index, uint32(bad.Block-r.start))
		var intact *unstored
		if found && errors.As(err, &intact) {
			dst[k] = intact.block
		} else if !found || errors.Is(err, lsfs.ErrOutage) || r.loss != lsfs.ForGood || !r.mender.givenUp.add(bad) {
			return fmt.Errorf("%w: %w", &badBlock{bad.Block}, err)
		} else {
			dst[k] = dedup.LostBlock(bad.Fingerprint)
		}
		return r.around(ctx, k, index, dst, buf)
	}
}

// around reads the blocks before and behind the one at k, which cannot be read.
func (r *intactRead) around(ctx context.Context, k int, index []uint32, dst []dedup.Block, buf []byte) error {
	if err := r.read(ctx, index[:k], dst[:k], buf); err != nil {
		return err
	}
	// Bad sectors lie side by side, and a refused read of many blocks needs a second one to name the block. So the
	// blocks behind a lost one are read singly.
	for k++; k < len(index) && isLost(&dst[k-1]); k++ {
		if err := r.read(ctx, index[k:k+1], dst[k:k+1], buf[k*blockSize:]); err != nil {
			return err
		}
	}
	return r.read(ctx, index[k:], dst[k:], buf[k*blockSize:])
}
