package lsfs

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

const (
	// extentLeaves bounds the leaves of the map that one call of Extents walks: 4 GiB
	// of mapped blocks, some milliseconds when they are in RAM.
	extentLeaves = 2048
	// extentHold is how many of them are walked under one hold of the lock.
	extentHold = 16
)

// Extents lists which blocks of [start, end) are mapped and which are holes: runs of blocks from start on, without
// gaps, neighbours of a kind merged. They replace dst's content, up to its capacity, and nothing is allocated. Empty
// parts of the map cost nothing.
//
// The list ends early when dst is full or extentLeaves leaves were walked; the caller goes on where it ends. It has
// at least one run if start < end and dst has room. It describes one moment only if no operation commits meanwhile.
// ErrRange: the range is not inside of the volume or its annex.
func (v *Volume) Extents(ctx context.Context, start, end vol.BlockNo, dst []Extent) ([]Extent, error) {
	s := v.s
	dst = dst[:0]
	if end < start {
		return dst, fmt.Errorf("extents of volume %d from %d to %d: %w", v.id, start, end, ErrRange)
	}
	at := uint64(start)
	for leaves := 0; ; {
		if err := s.Failure(); err != nil {
			return dst, err
		}
		if err := ctx.Err(); err != nil {
			return dst, err
		}
		var missing uint32
		s.mu.RLock()
		if err := v.present(at, uint64(end)-at); err != nil {
			s.mu.RUnlock()
			return dst, fmt.Errorf("extents of volume %d from %d to %d: %w", v.id, start, end, err)
		}
		full := cap(dst) == 0
		for stop := leaves + extentHold; at < uint64(end) && leaves < stop && !full; {
			data, _, miss, span := s.pg.Lookup(v.mapTree, pages.WordShift, at)
			if missing = miss; missing != 0 {
				break
			}
			if data == nil {
				next := min(uint64(end), pages.NextSpan(at, span))
				if dst, full = addExtent(dst, next-at, false); !full {
					at = next
				}
				continue
			}
			leaves++
			for next := min(uint64(end), pages.NextSpan(at, pages.WordShift)); at < next && !full; {
				mapped := format.Word(data, int(at)&(format.WordsPerPage-1)) != 0
				n := at + 1
				for n < next && (format.Word(data, int(n)&(format.WordsPerPage-1)) != 0) == mapped {
					n++
				}
				if dst, full = addExtent(dst, n-at, mapped); !full {
					at = n
				}
			}
		}
		s.mu.RUnlock()
		if full || at == uint64(end) || extentLeaves <= leaves {
			return dst, nil
		}
		if missing != 0 {
			s.fetchLeaves(&v.mapTree, at, uint64(end))
			if err := s.pg.Fault(missing, false); err != nil {
				return dst, err
			}
		}
	}
}

// addExtent adds a run, and merges it with the last one if both are of one kind. full says that there was no room.
func addExtent(dst []Extent, blocks uint64, mapped bool) (_ []Extent, full bool) {
	if n := len(dst); n > 0 && dst[n-1].Mapped == mapped {
		dst[n-1].Blocks += blocks
		return dst, false
	}
	if len(dst) == cap(dst) {
		return dst, true
	}
	return append(dst, Extent{Blocks: blocks, Mapped: mapped}), false
}

// emptyHold is how many leaves, or larger parts of the map, EmptyChunks and UnsharedChunks look up under one hold of
// the lock.
const emptyHold = 1024

// EmptyChunks returns those of the chunks that are holes. It reads no leaf of the map, so it misses a hole that shares
// its leaf with data. Empty parts of the map cost nothing. ErrRange: a chunk is neither in the volume nor in its annex.
func (v *Volume) EmptyChunks(ctx context.Context, chunks vol.Chunks) (empty vol.Chunks, err error) {
	s := v.s
	for at := uint32(0); len(chunks) > 0; {
		if err := cmp.Or(s.Failure(), ctx.Err()); err != nil {
			return nil, err
		}
		var leaf, missing uint32
		s.mu.RLock()
		for n := 0; n < emptyHold && len(chunks) > 0; n++ {
			at = max(at, chunks[0].First)
			var span uint
			first := uint64(at) << chunkShift
			leaf, missing, span, _ = s.pg.LeafOf(v.mapTree, first)
			end := uint32(min(uint64(chunks[0].End), pages.NextSpan(first, max(span, pages.WordShift))>>chunkShift))
			if first < uint64(AnnexStart) {
				end = min(end, uint32(annexChunk))
			}
			if err = v.present(first, uint64(end-1-at)<<chunkShift+1); err != nil || missing != 0 {
				break
			}
			if leaf == 0 {
				empty.Add(at, end)
			}
			if at = end; at == chunks[0].End {
				chunks = chunks[1:]
			}
		}
		s.mu.RUnlock()
		if err == nil && missing != 0 {
			err = s.pg.Fault(missing, false)
		}
		if err != nil {
			return nil, fmt.Errorf("chunk %d of volume %d: %w", at, v.id, err)
		}
	}
	return empty, nil
}
