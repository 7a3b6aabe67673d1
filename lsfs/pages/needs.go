package pages

import "github.com/twinsan/twinsan/lsfs/format"

// Needs follows the path that a change will take. It holds the pages that it finds in RAM, so that they stay there
// until the change is made. It collects the others in Missing: the caller reads them and walks again. Needs belongs to
// the committing role.
type Needs struct {
	pg      *Pager
	Missing []uint32
}

// needsMax bounds the pages that are collected before they are read (BOUNDED).
const needsMax = 8 * manyMax

// Needs makes an empty list.
func (pg *Pager) Needs() Needs { return Needs{pg: pg, Missing: make([]uint32, 0, needsMax)} }

// Reset empties the list for another walk.
func (n *Needs) Reset() { n.Missing = n.Missing[:0] }

// Complete says whether no page was missing since the list had so many pages.
func (n *Needs) Complete(pages int) bool { return len(n.Missing) == pages && !n.Full() }

// Full says whether the list takes no more pages.
func (n *Needs) Full() bool { return len(n.Missing) == cap(n.Missing) }

// Add collects a page.
func (n *Needs) Add(id uint32) {
	if !n.Full() {
		n.Missing = append(n.Missing, id)
	}
}

// Page returns the content of a page and holds it, or returns nil if the page is missing.
func (n *Needs) Page(id uint32) []byte {
	data := n.pg.Data(id)
	if data == nil {
		n.Add(id)
		return nil
	}
	n.pg.Hold(id)
	return data
}

// Path holds the path to index i of a tree, and returns the id of its leaf, 0 if there is none. ok is false if a page
// is missing.
func (n *Needs) Path(t Tree, shift uint, i uint64) (leaf uint32, ok bool) {
	if t.Top == 0 {
		return 0, true
	}
	span := shift + 9*uint(t.Height-1)
	if i>>span != 0 {
		return 0, n.Page(t.Top) != nil
	}
	for id := t.Top; id != 0; {
		data := n.Page(id)
		if data == nil {
			return 0, false
		}
		if span == shift {
			return id, true
		}
		span -= 9
		id = uint32(format.Word(data, int(i>>span)&(format.WordsPerPage-1)))
	}
	return 0, true
}

// Inner holds the path to the leaf of index i of a tree of words, but not the leaf itself. It returns the leaf's id, 0
// if there is none. shared says that a page above the leaf has more than one parent.
func (n *Needs) Inner(t Tree, i uint64) (leaf uint32, span uint, shared, ok bool) {
	if t.Top == 0 {
		return 0, 64, false, true
	}
	if span = WordShift + 9*uint(t.Height-1); i>>span != 0 {
		return 0, 64, false, true
	}
	id := t.Top
	for ; span > WordShift; id = leaf {
		data := n.Page(id)
		if data == nil {
			return 0, 0, false, false
		}
		shared = shared || n.pg.page(id).parents > 1
		span -= 9
		w := format.Word(data, int(i>>span)&(format.WordsPerPage-1))
		if w == 0 {
			return 0, span, shared, true
		}
		leaf = uint32(w)
	}
	return id, WordShift, shared, true
}

// Top holds the top page of a tree if the tree reaches the annex, which begins at index at.
func (n *Needs) Top(t Tree, at uint64) {
	if t.AnnexSlot(at) > 0 {
		n.Page(t.Top)
	}
}
