package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// stageUnmap makes sure that the metadata of an unmap can be read before the unmap is logged. Otherwise neither this
// process nor a later replay could apply the record. It returns the sum of reachOf for all slices.
func (s *state) stageUnmap(v *Volume, start, count uint64) (reached int64, err error) {
	for i := start; i < start+count; {
		stop := s.nextSlice(i, start+count, count)
		if err := s.requireUnmap(v, i, stop); err != nil {
			return 0, err
		}
		reached += reachOf(s.pg)
		i = stop
	}
	return reached, nil
}

// applyUnmap removes the mappings of a range in slices. An unmap that is no longer than one slice is applied at once.
// Between the slices of a larger one, readers and checkpoints can run.
func (s *state) applyUnmap(r format.Record, from uint64, cut func(done uint64) error) error {
	var h format.OpHead
	var v *Volume
	s.mu.RLock()
	if r.Kind == format.RecordTrim {
		h = format.OpHead{Volume: r.Arg(0), Start: r.Arg(1), Count: uint32(r.Arg(2) - r.Arg(1))}
		if n := r.Arg(2) - r.Arg(1); n <= unmapSlice {
			v = s.holderOf(vol.ID(h.Volume))
		}
	} else {
		h = r.Op()
		v, _ = s.target(r.Kind, h)
	}
	s.mu.RUnlock()
	if v == nil {
		return fmt.Errorf("unmap in volume %d at %d+%d: %w", h.Volume, h.Start, h.Count, ErrRange)
	}
	end := h.Start + uint64(h.Count)
	for i := h.Start + from; ; {
		stop := s.nextSlice(i, end, uint64(h.Count))
		if err := s.requireUnmap(v, i, stop); err != nil {
			return err
		}
		s.mu.Lock()
		switch r.Kind {
		case format.RecordUnmap:
			s.stampMapped(v, i, stop, h.Seq)
		case format.RecordClear:
			s.stamp(v, i, stop, h.Seq)
		}
		s.unshare(v, i, stop, false)
		for at := i; at < stop; {
			data, _, missing, span := s.pg.Lookup(v.mapTree, pages.WordShift, at)
			if missing != 0 {
				format.Invariant("REFS", "page %d of an unmap is not resident", missing)
			}
			if data == nil {
				at = min(stop, pages.NextSpan(at, span))
				continue
			}
			for leafEnd := min(stop, pages.NextSpan(at, pages.WordShift)); at < leafEnd; at++ {
				s.setWord(v, at, 0)
			}
		}
		if r.Kind == format.RecordTrim {
			for c := (i + ChunkBlocks - 1) >> chunkShift; c<<chunkShift < stop; c++ {
				if data, _, _, _ := s.pg.Lookup(v.versions, pages.WordShift, c); data != nil &&
					format.Word(data, int(c)&(format.WordsPerPage-1)) != 0 {
					s.pg.Own(&v.versions, c, 0)
					s.pg.SetWord(&v.versions, c, 0)
				}
			}
		}
		i = stop
		if i == end {
			switch {
			case r.Kind == format.RecordUnmap && !v.bare: // in a snapshot that is being forged it has no number
				v.meta.Durable = vol.OpID{Epoch: vol.Epoch(h.Epoch), Seq: vol.Seq(h.Seq)}
			case r.Kind == format.RecordTrim:
				v.tailEnd = min(v.tailEnd, max(h.Start, v.size.Load()))
			}
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		if cut != nil {
			if err := cut(i - h.Start); err != nil {
				return err
			}
		}
	}
}

// nextSlice returns the end of the slice that begins at block i, in an unmap of count blocks. An unmap that is no
// longer than a slice is done at once, wherever it begins: it may share its commit with other records, and a
// checkpoint that is cut inside a commit can describe the progress of one record only.
func (s *state) nextSlice(i, end, count uint64) uint64 {
	slice := s.portions.unmap
	if count <= slice {
		return end
	}
	s.nextRound()
	return min(end, (i/slice+1)*slice)
}

// requireUnmap makes the pages of a slice resident and holds them.
func (s *state) requireUnmap(v *Volume, from, to uint64) error {
	return s.requirePages(func() error {
		s.scanRange(v, from, to, uint32(s.portions.unmap/format.WordsPerPage))
		s.scanVersions(v, format.OpHead{Start: from, Count: uint32(to - from)})
		return nil
	})
}

// stampMapped sets the version of the chunks in which an unmap of [start, end) will remove blocks. It is called
// before the unmap. Chunks with only holes keep their version, so an unmap of a huge empty range makes no pages. A
// leaf that lies wholly inside the range need not be resident and counts as full; so does an unreadable leaf.
//
// While a resync fills the copy, holes count as full too: the owner may have blocks there which this copy has not got
// yet. Then the unmap changes the owner's content, and the version here has to say so as well.
func (s *state) stampMapped(v *Volume, start, end, seq uint64) {
	if v.meta.Inconsistent {
		s.stamp(v, start, end, seq)
		return
	}
	for at := start; at < end; {
		leaf, _, span, _ := s.pg.LeafOf(v.mapTree, at)
		next := min(end, pages.NextSpan(at, max(span, pages.WordShift)))
		switch {
		case leaf == 0:
		case at%format.WordsPerPage == 0 && next == pages.NextSpan(at, pages.WordShift), s.gaps.has(leaf):
			s.stamp(v, at, next, seq)
		default:
			data := s.pg.Data(leaf)
			for from := at; from < next; {
				to := min(next, (from>>chunkShift+1)<<chunkShift)
				for i := from; i < to; i++ {
					if format.Word(data, int(i)&(format.WordsPerPage-1)) != 0 {
						s.stamp(v, from, to, seq)
						break
					}
				}
				from = to
			}
		}
		at = next
	}
}

// stamp sets the version of the chunks that [start, end) touches.
func (s *state) stamp(v *Volume, start, end, seq uint64) {
	if start == end {
		return
	}
	first, last := start>>chunkShift, (end-1)>>chunkShift
	for c := first; c <= last; c++ {
		if c == first || c%format.WordsPerPage == 0 {
			s.pg.Own(&v.versions, c, 0)
		}
		s.pg.SetWord(&v.versions, c, seq)
	}
}
