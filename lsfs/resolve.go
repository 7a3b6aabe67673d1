package lsfs

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// lookup names the blocks that a read resolves.
type lookup struct {
	first uint64
	count int
	index []uint32 // distances from first; nil: the blocks are adjacent, and are looked up at one instant
	// have is called for each block, and again in each attempt. It returns true if the block need not be read.
	have func(i int, bid BID) bool
	// known are blocks from an earlier look, whose segments are still held. They stand in for missing pages.
	known []located
}

func haveNone(int, BID) bool { return false }

// resolve lists the blocks that have to be read in rc.blocks, except holes. Their segments are held until fetch
// releases them. A resolve that fails holds nothing.
func (v *Volume) resolve(ctx context.Context, rc *readContext, q lookup) error {
	rc.blocks = rc.blocks[:0]
	err := v.resolveMore(ctx, rc, &q, 2*q.count+2*pages.HeightMax) // a leaf and a page of identities for each block
	if errors.Is(err, errEvicted) {
		err = v.resolveInPieces(ctx, rc, q)
	}
	if err != nil {
		v.s.letGo(rc)
	}
	return err
}

var errEvicted = errors.New("pages are evicted before the read has all of them")

// resolveMore appends blocks to rc.blocks. It returns errEvicted rather than read more than pagesMax pages.
func (v *Volume) resolveMore(ctx context.Context, rc *readContext, q *lookup, pagesMax int) error {
	s, had := v.s, len(rc.blocks)
	for {
		if err := s.Failure(); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		rc.missing = rc.missing[:0]
		if err := v.tryResolve(rc, q); err != nil || len(rc.missing) == 0 {
			return err
		}
		s.letGoOf(rc.blocks[had:])
		rc.blocks = rc.blocks[:had]
		next := rc.missing[0]
		slices.Sort(rc.missing)
		rc.missing = slices.Compact(rc.missing)
		if pagesMax -= len(rc.missing); pagesMax < 0 {
			return errEvicted
		}
		if len(rc.missing) > 1 {
			s.pg.Fetch(rc.missing)
		}
		if err := s.pg.Fault(next, false); err != nil {
			return err
		}
	}
}

// pieceBlocks need so few pages that those of all reads fit the least RAM.
const pieceBlocks = 8

// resolveInPieces is resolve for a read whose pages are never in RAM together. Long reads of scattered blocks need
// hundreds of pages each, and with little RAM they would evict each other's for ever.
func (v *Volume) resolveInPieces(ctx context.Context, rc *readContext, q lookup) error {
	index, have := q.index, q.have
	if index == nil {
		index, have = make([]uint32, q.count), haveNone
		for i := range index {
			index[i] = uint32(i)
		}
	}
	for part := range slices.Chunk(index, pieceBlocks) {
		piece := lookup{first: q.first, count: len(part), index: part, have: have}
		if err := v.resolveMore(ctx, rc, &piece, math.MaxInt); err != nil {
			return err
		}
	}
	if q.index != nil {
		return nil
	}
	// The look at one instant now needs only two leaves, and the identities of what was written meanwhile.
	q.known, rc.blocks = slices.Clone(rc.blocks), rc.blocks[:0]
	defer v.s.letGoOf(q.known)
	return v.resolveMore(ctx, rc, &q, math.MaxInt)
}

// knows returns block i from the earlier look, if it still has this identity; else nil.
func (q *lookup) knows(i int, bid BID) *located {
	k, found := slices.BinarySearchFunc(q.known, i, func(l located, i int) int { return l.index - i })
	if !found || q.known[k].bid != bid {
		return nil
	}
	return &q.known[k]
}

// tryResolve is one attempt of resolveMore. It lists the pages that it lacks in rc.missing: after many small
// overwrites each block may have its identity on another page.
func (v *Volume) tryResolve(rc *readContext, q *lookup) error {
	s, first, count, index := v.s, q.first, q.count, q.index
	s.mu.RLock()
	defer s.mu.RUnlock()
	span := uint64(count)
	if index != nil {
		span = uint64(index[count-1]) + 1
	}
	if err := v.present(first, span); err != nil {
		return fmt.Errorf("read volume %d block %d+%d of %d: %w", v.id, first, span, v.size.Load(), err)
	}
	var data []byte
	var missing uint32
	shared, leafOf := false, ^uint64(0)
	for i := range count {
		if index != nil {
			i = int(index[i])
		}
		no := first + uint64(i)
		if no>>pages.WordShift != leafOf {
			leafOf = no >> pages.WordShift
			data, _, missing, _ = s.pg.Lookup(v.mapTree, pages.WordShift, no)
			if rc.passing {
				leaf, _, _, several := s.pg.LeafOf(v.mapTree, no)
				shared = several || s.pg.Siblings(leaf).Any()
			}
		}
		if missing != 0 {
			rc.lacks(missing)
			continue
		}
		bid := BID(0)
		if data != nil {
			bid = BID(format.Word(data, int(no)&(format.WordsPerPage-1)))
		}
		if q.have(i, bid) || bid == 0 {
			continue
		}
		at, _, missing := s.entryOf(bid)
		if missing != 0 {
			if l := q.knows(i, bid); l != nil {
				rc.blocks = append(rc.blocks, *l)
				s.segs.Hold(l.e.Addr)
				continue
			}
			rc.lacks(missing)
		}
		if len(rc.missing) > 0 {
			continue // the next attempt locates the blocks, so that the first damaged one is reported first
		}
		if at == nil {
			return v.noIdentity(bid, vol.BlockNo(no))
		}
		rc.blocks = append(rc.blocks, located{index: i, bid: bid})
		l := &rc.blocks[len(rc.blocks)-1]
		format.ParseEntry(at, &l.e)
		l.passing = rc.passing && !shared && format.EntryRefs(at) == 1
		if !s.segs.Valid(l.e.Addr, uint32(l.e.Len)) || !readable(&l.e) {
			rc.blocks = rc.blocks[:len(rc.blocks)-1]
			return s.damages.report(&CorruptError{What: "identity", Device: noDevice, BID: bid, Volume: v.id,
				Block: vol.BlockNo(no), Err: format.ErrInvalid})
		}
		s.segs.Hold(l.e.Addr)
	}
	return nil
}
