package lsfs

import (
	"maps"
	"slices"
)

// danglers counts, in one walk of the maps, the words that name an identity which has ended. A start that gives up a
// page of identities leaves such words, and a snapshot keeps them until it is deleted.
//
// A walk counts references by slot. So a slot that has another identity by now seems to count too few. The next walk
// tells the words apart by their generations.
type danglers struct {
	present map[uint64]uint16 // generations of the slots whose counts the walk before has found wrong
	words   map[BID]uint32
	most    int // identities in words; further ones stay counted for their slots, which errs upwards
}

// newDanglers prepares a walk. before is the result of the walk before, if there was one.
func newDanglers(before []wrongCount, most int) *danglers {
	d := &danglers{present: map[uint64]uint16{}, words: map[BID]uint32{}, most: most}
	for _, w := range before {
		if w.ofIdentity() {
			d.present[w.bid.slot()] = w.bid.generation()
		}
	}
	return d
}

// outdated says whether the slot of an identity is known to have a later generation.
func (d *danglers) outdated(b BID) bool {
	return len(d.present) > 0 && b.generation() < d.present[b.slot()]
}

// add counts a word that names an ended identity.
func (d *danglers) add(b BID) {
	if len(d.words) < d.most || d.words[b] > 0 {
		d.words[b]++
	}
}

// separate takes the words out of the wrong counts of their slots, and lists their identities apart.
func (d *danglers) separate(wrong []wrongCount) (list []wrongCount) {
	bySlot := make(map[uint64]uint32, len(d.words))
	for b, n := range d.words {
		bySlot[b.slot()] += n
	}
	for _, w := range wrong {
		if w.ofIdentity() {
			if w.want -= bySlot[w.bid.slot()]; w.want == w.have {
				continue
			}
		}
		list = append(list, w)
	}
	for _, b := range slices.Sorted(maps.Keys(d.words)) {
		list = append(list, wrongCount{bid: b, want: d.words[b], ended: true})
	}
	return list
}

// ended says whether an identity is known to have ended, without I/O. The caller has Store.mu.
func (s core) ended(b BID) bool {
	entry, _, missing := s.entryOf(b)
	return entry == nil && missing == 0
}
