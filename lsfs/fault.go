package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// prefetchRounds is how many pages of one path can be missing, one below the other: the levels of a map, then those
// of the identities.
const prefetchRounds = 8

// prefetch reads the pages of maps and identities that the operations of the batch need, so that staging finds them
// in RAM. It only saves time.
func (s *state) prefetch(ops []*Op) {
	for range prefetchRounds {
		s.needs.Reset()
		words, versions := s.ways.words[:0], s.ways.versions[:0]
		s.mu.RLock()
		for _, op := range ops {
			if s.pg.Held()+2*len(words) > s.pg.Frames()/4 {
				break // the batch ends soon (BOUNDED)
			}
			v := s.volumes[op.Volume]
			if op.err != nil || v == nil || op.Kind != OpWrite && op.Kind != OpCopy ||
				!v.holds(uint64(op.Start), uint64(op.Count)) {
				continue
			}
			versions = append(versions, pages.Way{Tree: v.versions, Index: uint64(op.Start) >> chunkShift})
			if op.Count == 1 && s.pg.SharedPages() == 0 {
				words = append(words, pages.Way{Tree: v.mapTree, Index: uint64(op.Start)})
			} else {
				s.scanRange(v, uint64(op.Start), uint64(op.Start)+uint64(op.Count), pages.ParentsMax)
			}
			for _, b := range op.Pinned {
				if b != 0 {
					s.scanIdentity(b)
				}
			}
		}
		s.needs.Walk(versions, pages.WordShift)
		s.needs.Walk(words, pages.WordShift)
		s.needs.Walk(s.mappedTo(words), pages.EntryShift)
		s.mu.RUnlock()
		s.ways.words, s.ways.versions = words, versions
		if len(s.needs.Missing) == 0 || s.pg.FaultAll(s.needs.Missing, true) != nil {
			return // staging meets the error again
		}
	}
}

// prefetchRecords is prefetch for records that are about to be replayed. It guesses, as the earlier records may
// change which pages the later ones need, but the guess is a good one.
func (s *state) prefetchRecords(all [][]byte) {
	s.nextRound()
	for read := 0; read < s.pg.Frames()/4; read += len(s.needs.Missing) {
		s.needs.Reset()
		words, versions, born := s.ways.words[:0], s.ways.versions[:0], s.ways.born[:0]
		s.mu.RLock()
		for _, rest := range all {
			for len(rest) > 0 {
				r, more, err := format.NextRecord(rest)
				if err != nil {
					break
				}
				rest = more
				if v := s.plainWrite(r); v != nil {
					at := r.Op().Start
					versions = append(versions, pages.Way{Tree: v.versions, Index: at >> chunkShift})
					words = append(words, pages.Way{Tree: v.mapTree, Index: at})
					born = append(born, pages.Way{Tree: s.identities, Index: BID(r.BlockBID(0)).slot()})
				} else if s.scan(r) != nil {
					break
				}
			}
		}
		s.needs.Walk(versions, pages.WordShift)
		s.needs.Walk(words, pages.WordShift)
		s.needs.Walk(s.mappedTo(words), pages.EntryShift)
		s.needs.Walk(born, pages.EntryShift)
		s.ways.words, s.ways.versions, s.ways.born = words, versions, born
		s.needs.Missing = slices.DeleteFunc(s.needs.Missing, s.gaps.has)
		s.mu.RUnlock()
		if len(s.needs.Missing) == 0 || s.pg.Held() > s.pg.Frames()/2 || s.pg.FaultAll(s.needs.Missing, false) != nil {
			return
		}
	}
}

// plainWrite returns the volume of a record that writes one block to a map that shares no page, else nil.
func (s *state) plainWrite(r format.Record) *Volume {
	if r.Kind != format.RecordWrite || s.pg.SharedPages() > 0 {
		return nil
	}
	h := r.Op()
	if v, err := s.target(r.Kind, h); err == nil && h.Count == 1 && r.BlockBID(0) != 0 {
		return v
	}
	return nil
}
