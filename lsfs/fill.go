package lsfs

import (
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// preloadFrom is the number of pages from which on a start reads them ahead. Operations read fewer in a moment.
const preloadFrom = 4096

// gentleDepth is the number of long reads at a time beside operations, whose own reads and writes queue behind these.
const gentleDepth = 4

// preloadPages reads all pages after a start, if they fit the frames. Random operations would read them one by one, for
// minutes and at several times the cost. It leaves operations half of the time.
func (s *Store) preloadPages() {
	if n := s.pg.Pages(); n < preloadFrom || int64(s.pg.Frames()) < n {
		return
	}
	began, y := time.Now(), yielding{}
	s.pg.Preload(1, gentleDepth, func() bool {
		s.yield(&y, time.Since(began), s.stop)
		began = time.Now()
		return !s.stopping()
	})
}

func (s *Store) stopping() bool {
	select {
	case <-s.stop:
		return true
	default:
		return false
	}
}

// extendIndex makes all of a large index usable. It leaves operations half of the time.
func (s *Store) extendIndex() {
	var y yielding
	for began := time.Now(); s.index.Extend() && !s.stopping(); began = time.Now() {
		s.yield(&y, time.Since(began), s.stop)
	}
}

// fillIndex puts the fingerprints of stored blocks into the index after a start, the newest first, until it has seen
// all or the index is nearly full. Until then equal blocks may be stored twice. It leaves operations half of the
// time.
func (s *Store) fillIndex() {
	defer close(s.filled)
	defer s.damages.suspects.end()
	s.extendIndex()
	s.preloadPages()
	inserted, findable := int64(0), s.index.Capacity()
	s.mu.RLock()
	end := uint64(s.nextBID)
	s.mu.RUnlock()
	var y yielding
	for inserted < findable && end > 0 && !s.stopping() {
		began := time.Now()
		high, err := s.identitiesBelow(end)
		low := (max(high, 1) - 1) &^ (groupSlots - 1)
		if err == nil {
			// Each use of the index verifies the entry that it finds, so an outdated page does no harm.
			err = s.peekEntries(low, high, func(first uint64, page []byte) { inserted += s.indexPage(first, page) })
		}
		if err != nil {
			s.news.Warn("fingerprint index is incomplete", "err", err)
			return
		}
		s.damages.suspects.drop(s.index)
		end = low
		s.yield(&y, time.Since(began), s.stop)
	}
}

// fillPages is how many pages are read at once.
const fillPages = 32

// peekEntries calls use for the identity pages of slots [low, end), at most fillPages: see pages.Pager.Peek.
func (s *state) peekEntries(low, end uint64, use func(first uint64, page []byte)) error {
	return s.peekWanted(low, end, func(uint64, pages.Stamp) bool { return true }, use)
}

// peekWanted is peekEntries for some of the pages.
func (s *state) peekWanted(low, end uint64, wanted pages.Wanted, use func(first uint64, page []byte)) error {
	return s.pg.Peek(&s.identities, low, end, wanted, use)
}

// indexPage inserts the live entries of a page, except those of lost blocks: the index may have an equal, intact
// block.
func (s *Store) indexPage(first uint64, page []byte) (n int64) {
	for i := range format.EntriesPerPage {
		s.index.Prefetch((*dedup.Fingerprint)(format.EntryAt(page, i)))
	}
	for i := range format.EntriesPerPage {
		if e := format.EntryAt(page, i); format.EntryAddr(e) != 0 && !format.EntryLost(e) {
			fp := dedup.Fingerprint(e[:32])
			s.index.Insert(&fp, first+uint64(i))
			n++
		}
	}
	return n
}
