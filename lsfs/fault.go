package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// prefetchRounds is how many pages of one path can be missing, one below the other: the levels of a map, then those
// of the identities.
const prefetchRounds = 8

// prefetchOps is for how many operations pages are read together. Each may need ten, if it copies a leaf that joins
// no family.
const prefetchOps = 128

// prefetch reads the pages of maps and identities that the operations of a batch need, so that staging finds them in
// RAM. It stops when a quarter of the frames is held (BOUNDED), and returns for how many operations it has read pages.
// The others should wait for the next batch: staging would read their pages one after the other.
func (s *state) prefetch(ops []*Op, bids *allotter) (n int) {
	for some := range slices.Chunk(ops, min(prefetchOps, max(s.pg.Frames()/64, 1))) {
		s.prefetchSome(some, bids)
		if n += len(some); s.pg.Held() > s.pg.Frames()/4 {
			break
		}
	}
	return n
}

func (s *state) prefetchSome(ops []*Op, bids *allotter) {
	s.prefetchScanned(func() {
		s.ways.reset()
		for _, op := range ops {
			if s.pg.Held() > s.pg.Frames()*3/8 {
				break // long writes, or leaves whose identities are scattered (BOUNDED)
			}
			if s.needs.Full() {
				break // the next round goes on
			}
			v := s.volumes[op.Volume]
			if op.err != nil || v == nil || !op.Kind.fills() || !v.holds(uint64(op.Start), uint64(op.Count)) {
				continue
			}
			s.ways.toVersion(v, uint64(op.Start))
			if op.Count == 1 && s.sharesNothing() {
				s.ways.toWord(v, uint64(op.Start))
			} else {
				s.scanRange(v, uint64(op.Start), uint64(op.Start)+uint64(op.Count), pages.ParentsMax)
			}
			bids.expect(v.mapTree, op)
			for _, b := range op.Pinned {
				if b != 0 {
					s.scanIdentity(b)
				}
			}
		}
		s.ways.walk(&s.needs, s.identities)
	})
}

// fetchMissing is prefetch for goroutines without the committing role, and holds nothing. It reads pages level by
// level. walk runs under the read lock, and appends the pages that it lacks.
func (s *state) fetchMissing(walk func(missing []uint32) []uint32) {
	if !s.pg.AnyMissing() {
		return // the caller's own walks would only be made twice
	}
	var missing []uint32
	for range prefetchRounds {
		s.mu.RLock()
		missing = walk(missing[:0])
		s.mu.RUnlock()
		if len(missing) == 0 || !s.pg.Fetch(missing) {
			return
		}
	}
}

// fetchPages is fetchMissing for n walks. walk returns the first page that walk i lacks; 0: none.
func (s *state) fetchPages(n int, walk func(i int) (missing uint32)) {
	s.fetchMissing(func(missing []uint32) []uint32 {
		for i := range n {
			missing = appendPage(missing, walk(i))
		}
		return missing
	})
}

// leavesAhead is how many leaves a walk along a tree reads at once.
const leavesAhead = 64

// fetchLeaves is fetchPages for the next leaves of a tree of words, from index i on and before end.
func (s *state) fetchLeaves(t *pages.Tree, i, end uint64) {
	first := i >> pages.WordShift
	s.fetchPages(int(min((end-1)>>pages.WordShift-first+1, leavesAhead)), func(k int) (missing uint32) {
		_, _, missing, _ = s.pg.Lookup(*t, pages.WordShift, (first+uint64(k))<<pages.WordShift)
		return missing
	})
}

// appendPage adds a page to a list, unless it is 0 or the last one there.
func appendPage(list []uint32, page uint32) []uint32 {
	if page == 0 || len(list) > 0 && list[len(list)-1] == page {
		return list
	}
	return append(list, page)
}

// prefetchScanned reads and holds the pages that scan adds to s.needs, level by level. scan runs under the read lock.
func (s *state) prefetchScanned(scan func()) {
	for range prefetchRounds {
		s.needs.Reset()
		s.mu.RLock()
		scan()
		s.mu.RUnlock()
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
		s.ways.reset()
		s.mu.RLock()
		for _, rest := range all {
			for len(rest) > 0 {
				r, more, err := format.NextRecord(rest)
				if err != nil {
					break
				}
				rest = more
				if v := s.plainWrite(r); v != nil {
					s.ways.toVersion(v, r.Op().Start)
					s.ways.toWord(v, r.Op().Start)
					s.ways.toBorn(s.identities, BID(r.BlockBID(0)))
				} else if s.scan(r) != nil {
					break
				}
			}
		}
		s.ways.walk(&s.needs, s.identities)
		slices.Sort(s.needs.Missing) // many ways lack the same page, which counts once
		s.needs.Missing = slices.DeleteFunc(slices.Compact(s.needs.Missing), s.gaps.has)
		s.mu.RUnlock()
		if len(s.needs.Missing) == 0 || s.pg.Held() > s.pg.Frames()/2 || s.pg.FaultInHalves(s.needs.Missing) != nil {
			return
		}
	}
}

// plainWrite returns the volume of a record that writes one block in a store that shares nothing, else nil.
func (s *state) plainWrite(r format.Record) *Volume {
	if r.Kind != format.RecordWrite || !s.sharesNothing() {
		return nil
	}
	h := r.Op()
	if v, err := s.target(r.Kind, h); err == nil && h.Count == 1 && r.BlockBID(0) != 0 {
		return v
	}
	return nil
}
