package lsfs

import (
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// shuffledBlocks have their identities on 1,536 pages.
const shuffledBlocks = 96 << 10

// newShuffled is a pool whose volume was written in random order, so that each slice of a long operation changes nearly
// all pages of identities.
func newShuffled(t *testing.T, metadataBytes int64) *edge {
	r := newRig(t, 1, 80<<20)
	r.cfg.MetadataBytes, r.cfg.RootVersion = metadataBytes, format.RootOfFamilies // without patches
	r.cfg.IndexBytes = 4 << 20                                                    // for all blocks
	e := newEdgeOn(t, r, 64, 0)
	for part := range slices.Chunk(e.rng.Perm(shuffledBlocks), 256) {
		for _, at := range part {
			e.queueWrite(at, 1)
		}
		e.mustCommit()
	}
	e.rest()
	return e
}

// doInReserve does an operation when only the reserve is free. The cleaner begins when the operation waits for it.
// Checkpoints are asked for all the time.
func (e *edge) doInReserve(op Op) error {
	turn := &e.rooms().cleaner.turn
	turn.Lock()
	takeFree(e.Store, e.reserve()+1)
	op.Volume, op.ID = 1, vol.OpID{Epoch: 1, Seq: e.seq + 1}
	done := make(chan error, 1)
	go func() { done <- e.client.do(&op) }()
	until(e.t, "the operation ends or waits", func() bool { return len(done) > 0 || e.short() })
	turn.Unlock()
	for len(done) == 0 {
		_ = e.checkpoint() // an error stops the store, and the operation returns it
	}
	return <-done
}

// TestSlicedWaitsForRoom: the cleaner makes room for the pages of a long unmap or clone before that is logged.
func TestSlicedWaitsForRoom(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for name, op := range map[string]Op{
		"unmap": {Kind: OpUnmap, Count: shuffledBlocks / 2},
		"clone": {Kind: OpClone, Count: ClonedBlocksMax, Source: 1, SourceStart: shuffledBlocks/2 + 1},
	} {
		t.Run(name, func(t *testing.T) {
			e := newShuffled(t, 32<<20)
			if err := e.doInReserve(op); err != nil {
				t.Fatal(err)
			}
			e.rest()
			mustCheck(t, e.Store)
		})
	}
}

// TestSlicedTakesReserve: if the cleaner makes no room, a long unmap may take a part of the reserve.
func TestSlicedTakesReserve(t *testing.T) {
	oneClient(t)
	t.Parallel()
	e := newShuffled(t, 32<<20)
	e.doubts.low.Store(true)
	takeFree(e.Store, int32((pageBytes(e.pg.EntryPages())+e.unwritten())/int64(e.segs.Bytes))+moveSegments)
	e.client.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: e.seq + 1}, Count: shuffledBlocks / 2})
	if e.rest(); !e.refusing() {
		t.Errorf("%d segments are still free", e.segs.Free())
	}
}

// TestSlicedIsRefused: with few frames a long unmap would write its pages again for each slice, more than the pool can
// make room for. It is refused, and writes go on.
func TestSlicedIsRefused(t *testing.T) {
	oneClient(t)
	t.Parallel()
	e := newShuffled(t, 8<<20)
	err := e.doInReserve(Op{Kind: OpUnmap, Count: shuffledBlocks / 2})
	if !errors.Is(err, ErrNoSpace) || e.Failure() != nil {
		t.Fatal(err)
	}
	e.queueWrite(0, 1)
	e.mustCommit()
	mustCheck(t, e.Store)
}
