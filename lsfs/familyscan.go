package lsfs

import "github.com/twinsan/twinsan/lsfs/format"

// inherited says whether the elder of a leaf at the young end of its family has all the leaf's blocks in [from, to). A
// scan that lacks the elder gets true: it is repeated with the elder.
func (s *state) inherited(leaf uint32, from, to uint64) bool {
	if s.pg.Siblings(leaf).Elder == 0 {
		return false
	}
	data, k := s.pg.Data(leaf), s.kinOf(leaf)
	for ; data != nil && from < to; from++ {
		place := int(from) & (format.WordsPerPage - 1)
		if w := format.Word(data, place); w != 0 && k.mayName(place, w) == 0 {
			return false
		}
	}
	return data != nil
}

// holdIdentities says whether each word in a leaf of v can be given a reference without a read. Then it has held the
// pages for that. A mixed copy does without unreadable ones.
func (s *state) holdIdentities(v *Volume, leaf uint32) bool {
	data, entries := s.pg.Data(leaf), neighbours{s: s}
	for place := range format.WordsPerPage {
		w := format.Word(data, place)
		if w == 0 {
			continue
		}
		_, page, missing := entries.entryOf(BID(w))
		if missing != 0 && !(v.mixed() && s.gaps.has(missing)) {
			return false
		}
		s.pg.Hold(page)
	}
	return true
}

// scanSiblings holds the siblings of a leaf, except unreadable ones that the change skips.
func (s *state) scanSiblings(leaf uint32) {
	siblings := s.pg.Siblings(leaf)
	for _, id := range [...]uint32{siblings.Elder, siblings.Younger} {
		if id != 0 && !s.gaps.has(id) {
			s.needs.Page(id)
		}
	}
}

// scanFamily holds what a change of a leaf needs beside the leaf and its identities, also after other changes of the
// same batch. When a leaf leaves the middle, runs of its siblings may become one: the elder names all of these.
func (s *state) scanFamily(leaf uint32) {
	s.scanSiblings(leaf)
	if siblings := s.pg.Siblings(leaf); siblings.Both() && !s.gaps.has(siblings.Elder) {
		s.scanWords(siblings.Elder, 0, format.WordsPerPage, true)
	}
}

// scanRelease holds the pages that release needs, if nothing else changes before it.
func (s *state) scanRelease(leaf uint32) {
	if s.gaps.has(leaf) {
		return
	}
	s.scanSiblings(leaf)
	data, last := s.needs.Page(leaf), ^uint64(0)
	if data == nil {
		return
	}
	for b := range s.kinOf(leaf).ending(data) {
		if page := b.slot() / format.EntriesPerPage; page != last && !s.identityUnread(b) {
			s.scanIdentity(b)
			last = page
		}
	}
}

// appendMissingFamily appends a leaf and its siblings to a list, as far as they are not in RAM.
func (s *state) appendMissingFamily(missing []uint32, leaf uint32) []uint32 {
	siblings := s.pg.Siblings(leaf)
	for _, id := range [...]uint32{leaf, siblings.Elder, siblings.Younger} {
		if s.pg.Missing(id) {
			missing = append(missing, id)
		}
	}
	return missing
}
