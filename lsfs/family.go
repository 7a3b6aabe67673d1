package lsfs

import (
	"iter"

	"github.com/twinsan/twinsan/lsfs/format"
)

// A copy of a leaf names the same 512 identities as the leaf. To count these references would read and write some nine
// pages of identities, and as many again when one of the two leaves goes. So the copy joins the family of the leaf
// (pages.Siblings), and shares the references instead.
//
// REFS: a word of a leaf is no reference if the elder of the leaf has the same word in the same place. So equal words
// in one place of adjacent siblings, a run, are one reference together. What follows from that:
//
//   - A copy that stands next to its original changes no count.
//   - A change of a word depends only on that place in the two siblings (exchange).
//   - A leaf that goes ends only the references in which it differs from its siblings (release). No count rises. So an
//     unreadable leaf may go, and the counts are at worst too high.
//
// Each change of a leaf reads its siblings. So families only grow at their young end, where a volume writes behind its
// snapshots. Other copies count their references, and a leaf in the middle leaves before it changes (detach). This only
// saves reads: the counts are right in any case. That matters in a batch, where a leaf may get into the middle after
// its pages were chosen. Replay may choose otherwise than the first run did. Either way the maps have the same shape,
// and an identity ends with the last word that names it.

// kin is the content of the siblings of a leaf.
type kin struct {
	pages   [2][]byte // nil: there is no such sibling, or it is unknown
	unknown int       // siblings that are not in RAM, or cannot be read
}

// residentKin returns the siblings of a leaf, as far as they are in RAM. The caller has Store.mu.
func (s *state) residentKin(leaf uint32) kin {
	return s.kinWithout(leaf, func(uint32) bool { return false })
}

// kinOf is residentKin for a change, which has held the siblings or skips them.
func (s *state) kinOf(leaf uint32) kin { return s.kinWithout(leaf, s.gaps.has) }

func (s *state) kinWithout(leaf uint32, skipped func(id uint32) bool) (k kin) {
	siblings := s.pg.Siblings(leaf)
	for i, id := range [...]uint32{siblings.Elder, siblings.Younger} {
		if id == 0 {
			continue
		}
		if data := s.pg.Data(id); data != nil && !skipped(id) {
			k.pages[i] = data
		} else {
			k.unknown++
		}
	}
	return k
}

// names counts the known siblings that have word w in a place.
func (k kin) names(place int, w uint64) (n int) {
	for _, page := range k.pages {
		if page != nil && format.Word(page, place) == w {
			n++
		}
	}
	return n
}

// mayName is names with the unknown siblings.
func (k kin) mayName(place int, w uint64) int { return k.names(place, w) + k.unknown }

// ending lists the references that end when a leaf goes: its words that no sibling has, and the words of two runs that
// become one. With an unknown sibling it lists none.
func (k kin) ending(leaf []byte) iter.Seq[BID] {
	return func(yield func(BID) bool) {
		for place := range format.WordsPerPage {
			w := format.Word(leaf, place)
			if k.mayName(place, w) > 0 {
				continue
			}
			if w != 0 && !yield(BID(w)) {
				return
			}
			if elder := k.pages[0]; elder != nil {
				if w := format.Word(elder, place); w != 0 && k.names(place, w) == 2 && !yield(BID(w)) {
					return
				}
			}
		}
	}
}

// counted puts the words of a leaf that are references into dst, and returns dst. Unknown blocks stay, because they are
// reported. It returns nil if elder is nil.
func counted(dst, leaf, elder []byte) []byte {
	if elder == nil {
		return nil
	}
	for place := range format.WordsPerPage {
		w := format.Word(leaf, place)
		if w == format.Word(elder, place) && BID(w) != unknownBlock {
			w = 0
		}
		format.PutWord(dst, place, w)
	}
	return dst
}

// sharesNothing says whether no leaf is shared or has a sibling.
func (s *state) sharesNothing() bool { return s.pg.SharedPages() == 0 && s.pg.YoungerPages() == 0 }

// identitiesMost bounds the identities that change when so many words leave the maps. In a family each may end a
// reference of its siblings, too. It needs no lock.
func (s *state) identitiesMost(words int64) int64 {
	if s.pg.YoungerPages() > 0 {
		return 2 * words
	}
	return words
}

// joinable says whether a copy of a leaf would be the youngest of its family.
func (s *state) joinable(leaf uint32) bool {
	return s.pg.FamiliesAllowed() && s.pg.Siblings(leaf).Younger == 0
}

// detachable says whether a leaf should leave its family before it changes: it stands in the middle, or the change
// skips an unreadable sibling.
func (s *state) detachable(leaf uint32) bool {
	siblings := s.pg.Siblings(leaf)
	return siblings.Both() || s.gaps.has(siblings.Elder) || s.gaps.has(siblings.Younger)
}

// detaches says whether the first or the last leaf of a write or an unmap is detachable. Its scan has held the pages.
func (s *state) detaches(v *Volume, op *Op) bool {
	if s.pg.YoungerPages() == 0 || !op.changesBlocks() || op.Kind.clones() {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	first, _, _, _ := s.pg.LeafOf(v.mapTree, uint64(op.Start))
	last, _, _, _ := s.pg.LeafOf(v.mapTree, uint64(op.Start)+uint64(op.Count)-1)
	return s.detachable(first) || s.detachable(last)
}

// exchange counts the references after a word of a leaf has changed from old to w. The caller has added one to w.
// REFS: an unknown sibling is taken to name old, and not w. So no count gets too low.
func (s *state) exchange(k kin, place int, old, w uint64) {
	if k.unknown > 0 {
		s.leak()
	}
	if old != 0 {
		s.refs.touch(BID(old))
		if split := k.mayName(place, old) == 2; split && (&neighbours{s: s}).addRef(BID(old)) != BID(old) {
			s.doubts.low.Store(true) // only a replay that skips unreadable identities gets here
		}
	}
	for n := k.names(place, w); w != 0 && n > 0; n-- {
		s.unref(BID(w)) // it joins a run
	}
	if old != 0 && k.mayName(place, old) == 0 {
		s.unref(BID(old))
	}
}

// release ends the references of a leaf that is about to be dropped, or to leave its family.
func (s *state) release(leaf uint32) {
	if s.gaps.has(leaf) {
		s.leak()
		return
	}
	data, k := s.pg.Data(leaf), s.kinOf(leaf)
	if data == nil {
		format.Invariant("REFS", "leaf %d loses its references but is not resident", leaf)
	}
	if k.unknown > 0 {
		s.leak()
	}
	s.refs.touchAll(data)
	for b := range k.ending(data) {
		s.unref(b)
	}
}

// detach takes the leaf of block i of v out of its family, and gives it references of its own. From then on no change
// of the leaf splits a run. A split adds a reference to the old identity, which is impossible if that is unreadable.
func (s *state) detach(v *Volume, i uint64, leaf uint32) {
	if s.gaps.tolerant {
		s.leak() // words may become unknown blocks
	}
	s.referAll(v, i, leaf)
	s.release(leaf)
	s.pg.Leave(leaf)
}

// disown takes a leaf out of its family, if it has one, before the caller replaces all its words. They hold no
// references any more, so they become unknown blocks until then. Dropping the leaf would be simpler, but might give
// the map another height than it gets in a replay.
func (s *state) disown(leaf uint32) {
	if !s.pg.Siblings(leaf).Any() {
		return
	}
	s.release(leaf)
	s.pg.Leave(leaf)
	data := s.pg.Touch(leaf)
	for place := range format.WordsPerPage {
		if format.Word(data, place) != 0 {
			format.PutWord(data, place, uint64(unknownBlock))
		}
	}
}
