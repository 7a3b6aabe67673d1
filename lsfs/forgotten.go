package lsfs

import (
	"context"
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// A mixed copy, or a snapshot that is being forged, takes writes although its metadata cannot be read (gaps). Blocks
// beside them become unknown blocks then. The volume notes these leaves in RAM, so that the resync can bring the blocks
// again, and so that no snapshot keeps them unknown for ever.

// mixed reports whether the copy or snapshot is still being filled, so that its content is not complete. The caller
// has the lock.
func (v *Volume) mixed() bool { return v.meta.Inconsistent || v.forging }

// leafChunks returns the chunks in the leaf of block i.
func leafChunks(i uint64) vol.Chunks {
	first := uint32(i &^ (format.WordsPerPage - 1) >> chunkShift)
	return vol.Chunks{{First: first, End: first + format.WordsPerPage/ChunkBlocks}}
}

// forgot records that the leaf of block i has got unknown blocks. The note does not outlive the process, so the resync
// also has to compare all of a copy. The caller has the lock.
func (v *Volume) forgot(i uint64) {
	if !v.forgotten.Has(uint32(i >> chunkShift)) {
		v.forgotten = v.forgotten.Union(leafChunks(i))
	}
	if v.meta.Inconsistent {
		v.meta.SyncFrom = vol.OpID{}
	}
}

// allKnown returns a *CorruptError if the volume is mixed and may have unknown blocks. The caller has Store.mu.
func (v *Volume) allKnown() error {
	if !v.mixed() || len(v.forgotten) == 0 {
		return nil
	}
	return &CorruptError{What: "map", Device: noDevice, BID: unknownBlock, Volume: v.id,
		Block: vol.BlockNo(v.forgotten[0].First) << chunkShift}
}

// noIdentity returns the error for a block whose identity does not exist, and reports it. The unknown blocks of a mixed
// copy are no news: each attempt of the resync meets them, until it has replaced them. The caller has Store.mu.
func (v *Volume) noIdentity(bid BID, no vol.BlockNo) error {
	e := &CorruptError{What: "map", Device: noDevice, BID: bid, Volume: v.id, Block: no, Err: format.ErrInvalid}
	if bid == unknownBlock && v.mixed() {
		return e
	}
	return v.s.damages.report(e)
}

// Forgotten returns the chunks that a mixed copy has to get again, because their metadata could not be read during a
// write. They may reach beyond its end. It may do I/O.
func (v *Volume) Forgotten(ctx context.Context) (vol.Chunks, error) {
	for chunk := range v.noted().All() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if i := uint64(chunk) << chunkShift; i%format.WordsPerPage == 0 {
			v.dropKnown(i)
		}
	}
	return v.noted(), nil
}

// noted returns the notes of a mixed copy.
func (v *Volume) noted() vol.Chunks {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	if !v.mixed() {
		return nil
	}
	return slices.Clone(v.forgotten)
}

// dropKnown drops the note of the leaf that begins at block first, if that has no unknown blocks any more. An
// unreadable leaf may have some.
func (v *Volume) dropKnown(first uint64) {
	s := v.s
	for {
		s.mu.Lock()
		data, _, missing, _ := s.pg.Lookup(v.mapTree, pages.WordShift, first)
		known := missing == 0
		for k := 0; known && data != nil && k < format.WordsPerPage; k++ {
			known = BID(format.Word(data, k)) != unknownBlock || !v.holds(first+uint64(k), 1)
		}
		if known {
			v.forgotten = v.forgotten.Without(leafChunks(first))
		}
		s.mu.Unlock()
		if missing == 0 || s.pg.Fault(missing, false) != nil {
			return
		}
	}
}
