package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// loseIdentities implements gapState.
func (s *state) loseIdentities(count uint16) (newest uint16) {
	s.stored.Add(-int64(count))
	s.doubts.dangling.Store(true)
	return s.newest
}

// leak records that references stay counted although nothing holds them any more: a scrub is due.
func (s *state) leak() {
	s.gaps.leaked = true
	s.doubts.high.Store(true)
}

// identityUnread reports whether the current change skips the page of an identity.
func (s *state) identityUnread(b BID) bool {
	if !s.gaps.tolerant {
		return false
	}
	_, _, missing := s.entryOf(b)
	return missing != 0 && s.gaps.has(missing)
}

// mayForget lets unknown blocks replace the leaf of block i in the map of v, if that leaf is missing.
func (s *state) mayForget(v *Volume, i uint64, leaf uint32) {
	if s.gaps.replacing && s.pg.Data(leaf) == nil {
		s.gaps.canReplace(leaf, standIn{word: uint64(unknownBlock), words: v.wordsFrom(i)})
	}
}

// endReplacing ends a start that had to replace leaves. It returns how many of them held blocks or identities. If
// there are any, the copies of all volumes count as half filled.
func (s *state) endReplacing() (leaves int) {
	for id, x := range s.gaps.standIns {
		if !x.taken || x.versions() {
			continue
		}
		leaves++
		for missing := id; missing != 0 && s.pg.Fault(missing, true) == nil; {
			s.mu.Lock()
			var leaf uint32
			if leaf, missing, _, _ = s.pg.LeafAt(s.identities, pages.EntryShift, x.word); leaf == id &&
				s.pg.Kind(id) == format.EntryPage && s.pg.Count(id) == 0 {
				s.pg.Prune(&s.identities, pages.EntryShift, x.word)
			}
			s.mu.Unlock()
		}
	}
	s.gaps.standIns, s.gaps.replacing = nil, false
	if leaves > 0 {
		s.leak()
		for _, v := range s.volumes {
			v.meta.Inconsistent, v.meta.SyncFrom = true, vol.OpID{}
		}
	}
	return leaves
}

// wordsFrom returns how many words in the leaf of block i belong to blocks that the volume has.
func (v *Volume) wordsFrom(i uint64) int {
	first, end := i&^(format.WordsPerPage-1), max(v.size.Load(), v.tailEnd)
	if end <= first {
		return format.WordsPerPage // the leaf belongs to the annex
	}
	return int(min(end-first, format.WordsPerPage))
}

// Unreadable reports whether a change of the range needs a page of the map that the last attempt could not read. It
// does no I/O, and may miss such a page.
func (v *Volume) Unreadable(start vol.BlockNo, count uint32) bool {
	s := v.s
	if !s.gaps.met.Load() {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	first, end := uint64(start), uint64(start)+uint64(count)
	for _, i := range [...]uint64{first, end - 1} {
		from := i &^ (format.WordsPerPage - 1)
		if first <= from && from+format.WordsPerPage <= end {
			continue // the whole leaf leaves the map, so nobody reads it
		}
		leaf, missing, _, _ := s.pg.LeafOf(v.mapTree, i)
		if id := max(leaf, missing); id != 0 && s.pg.Unreadable(id) {
			return true
		}
	}
	return false
}
