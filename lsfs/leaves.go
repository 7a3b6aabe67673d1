package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// unshare makes the words of [start, end) changeable. Shared pages above them are copied. A shared leaf that lies
// wholly inside the range leaves the map, because all its words are about to be replaced. A shared leaf that lies there
// in part is replaced by a copy. fill says that the caller will make leaves where there are none.
func (s *state) unshare(v *Volume, start, end uint64, fill bool) {
	if s.sharesNothing() && !s.gaps.tolerant {
		return
	}
	for i := start; i < end; {
		leaf, _, span, shared := s.pg.LeafOf(v.mapTree, i)
		at := i
		if i = pages.NextSpan(i, pages.WordShift); leaf == 0 && !fill {
			i = pages.NextSpan(at, max(span, pages.WordShift))
		}
		if shared && (leaf != 0 || fill) {
			s.pg.Own(&v.mapTree, at, 1)
		}
		if leaf == 0 {
			continue
		}
		whole := start <= at&^(format.WordsPerPage-1) && i <= end
		switch {
		case whole && (s.pg.Parents(leaf) > 1 || s.gaps.has(leaf)):
			s.dropLeaf(v, at)
		case s.gaps.has(leaf):
			s.forgetLeaf(v, at, leaf)
		case s.pg.Parents(leaf) > 1:
			s.copyLeaf(v, at, leaf)
		case whole:
			s.disown(leaf)
		case s.detachable(leaf) && s.holdIdentities(v, leaf):
			s.detach(v, at, leaf)
		}
	}
}

// forgetLeaf replaces an unreadable leaf in the map of v by a leaf of unknown blocks.
func (s *state) forgetLeaf(v *Volume, i uint64, leaf uint32) {
	if !v.mixed() {
		format.Invariant("DURABLE", "volume %d would forget leaf %d, but is not being filled", v.id, leaf)
	}
	own := s.pg.Create(format.WordPage)
	n := v.wordsFrom(i)
	for k := range n {
		format.PutWord(s.pg.Touch(own), k, uint64(unknownBlock))
	}
	s.pg.SetCount(own, uint16(n))
	v.addMapped(i, int64(n))
	s.pg.PutLeaf(&v.mapTree, i, own)
	s.leaveLeaf(v, i, leaf)
	v.forgot(i)
}

// copyLeaf replaces a shared leaf in the map of v by a copy. The copy joins the family of the leaf, or else adds a
// reference to each of its identities.
func (s *state) copyLeaf(v *Volume, i uint64, leaf uint32) {
	own := s.pg.CopyPage(leaf, 0)
	if s.joinable(leaf) || s.pg.FamiliesAllowed() && !s.holdIdentities(v, own) {
		s.pg.Join(leaf, own)
	} else {
		s.referAll(v, i, own)
	}
	s.pg.PutLeaf(&v.mapTree, i, own)
}

// referAll adds a reference to the identity of each word in the leaf of block i of v.
func (s *state) referAll(v *Volume, i uint64, leaf uint32) {
	data, entries := s.pg.Data(leaf), neighbours{s: s}
	for k := range format.WordsPerPage {
		if w := format.Word(data, k); w != 0 && entries.addRef(BID(w)) == unknownBlock {
			format.PutWord(s.pg.Touch(leaf), k, uint64(unknownBlock))
			v.forgot(i)
		}
	}
}

// setWord maps block i of v to identity w, or to a hole if w is 0. The caller has made the word changeable (unshare),
// and has added a reference to w. A leaf goes with its last word. That joins no runs: whoever clears all words has held
// all identities, so unshare has taken the leaf out of the middle of its family.
func (s *state) setWord(v *Volume, i, w uint64) {
	var siblings kin
	if s.pg.YoungerPages() > 0 {
		leaf, _, _, _ := s.pg.LeafOf(v.mapTree, i)
		siblings = s.kinOf(leaf)
	}
	old := s.pg.SetWord(&v.mapTree, i, w)
	switch {
	case old == 0 && w != 0:
		v.addMapped(i, 1)
	case old != 0 && w == 0:
		v.addMapped(i, -1)
	}
	s.exchange(siblings, int(i)&(format.WordsPerPage-1), old, w)
}

// shareLeaf makes the map of v lead to leaf at block i. It returns false when the leaf has as many parents as it can
// have.
func (s *state) shareLeaf(v *Volume, i uint64, leaf uint32) bool {
	old, _, _, _ := s.pg.LeafOf(v.mapTree, i)
	if old == leaf {
		return true
	}
	parents := s.pg.Parents(leaf)
	if s.parentsMax <= parents {
		return false
	}
	if !s.pg.Counted(leaf) && !s.gaps.has(leaf) {
		format.Invariant("REFS", "leaf %d is shared before it was counted", leaf)
	}
	s.pg.SetParents(leaf, parents+1)
	s.refs.share()
	s.pg.PutLeaf(&v.mapTree, i, leaf)
	v.addLeaf(i, leaf, 1)
	if old != 0 {
		s.leaveLeaf(v, i, old)
	}
	return true
}

// dropLeaf removes the leaf of block i from the map of v, if there is one.
func (s *state) dropLeaf(v *Volume, i uint64) {
	if leaf, _, _, _ := s.pg.LeafOf(v.mapTree, i); leaf != 0 {
		s.pg.PutLeaf(&v.mapTree, i, 0)
		s.leaveLeaf(v, i, leaf)
	}
}

// leaveLeaf removes the parent through which block i of v led to a leaf. If it was the last one, the leaf is
// resident, and is dropped together with the references of its words.
func (s *state) leaveLeaf(v *Volume, i uint64, leaf uint32) {
	v.addLeaf(i, leaf, -1)
	if parents := s.pg.Parents(leaf); parents > 1 {
		s.pg.SetParents(leaf, parents-1)
		return
	}
	s.release(leaf)
	s.pg.Drop(leaf)
}

// readWords fills dst with the words of a map from block i on. The leaves are resident.
func (s *state) readWords(t pages.Tree, i uint64, dst []uint64) {
	for len(dst) > 0 {
		n := min(uint64(len(dst)), pages.NextSpan(i, pages.WordShift)-i)
		data, _, missing, _ := s.pg.Lookup(t, pages.WordShift, i)
		switch {
		case missing != 0:
			format.Invariant("REFS", "page %d of a clone's source is not resident", missing)
		case data == nil:
			clear(dst[:n])
		default:
			for k := range n {
				dst[k] = format.Word(data, int(i+k)&(format.WordsPerPage-1))
			}
		}
		dst = dst[n:]
		i += n
	}
}

// edgesMost is an upper bound of sharedEdges.
const edgesMost = 2 * (pages.HeightMax + pages.HeightMax)

// sharedEdges counts the shared pages that a change of [start, end) has to copy: those on the way to its first and to
// its last block, in the map and in the version tree. (Pages that a long unmap copies between them become empty and
// are dropped.) The caller has Store.mu.
func (s *state) sharedEdges(v *Volume, start, end uint64) (n int64) {
	if s.pg.SharedPages() == 0 || start == end {
		return 0
	}
	first, last := start&^(format.WordsPerPage-1), (end-1)&^(format.WordsPerPage-1)
	n = s.pg.CopyCost(v.mapTree, first, first != start || first == last && end != last+format.WordsPerPage)
	if first != last {
		n += s.pg.CopyCost(v.mapTree, last, end != last+format.WordsPerPage)
	}
	from, to := start>>chunkShift, (end-1)>>chunkShift
	n += s.pg.CopyCost(v.versions, from, true)
	if from>>pages.WordShift != to>>pages.WordShift {
		n += s.pg.CopyCost(v.versions, to, true)
	}
	return n
}

// roomForRefs returns an error if an identity that resident leaves of [start, end) name has limit references or more.
// The caller has Store.mu.
func (s *state) roomForRefs(v *Volume, start, end uint64, limit uint32) error {
	entries := neighbours{s: s}
	for i := start; i < end; {
		data, _, _, span := s.pg.Lookup(v.mapTree, pages.WordShift, i)
		next := min(end, pages.NextSpan(i, max(span, pages.WordShift)))
		for ; data != nil && i < next; i++ {
			if w := format.Word(data, int(i)&(format.WordsPerPage-1)); w != 0 {
				if e, _, _ := entries.entryOf(BID(w)); e != nil && limit <= format.EntryRefs(e) {
					return fmt.Errorf("volume %d block %d: identity %d: %w", v.id, i, w, ErrReferences)
				}
			}
		}
		i = next
	}
	return nil
}
