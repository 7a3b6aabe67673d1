package pages

import "github.com/twinsan/twinsan/lsfs/format"

// Copy on write. A snapshot, a clone of a volume and a rollback make two trees lead to one top page, and touch nothing
// below. A page with more than one parent stays as it is, except for merges of equal blocks, which change no content.
// Before a tree changes, the shared pages on the way to the change are replaced by copies, from the top down. Each
// copy is one more parent of all pages that the original leads to: so a tree that was shared as a whole is then shared
// in parts.
//
// REFS: the references in a leaf count once, however many ways lead to the leaf. So a copy of a page above the leaves
// changes no reference count. The caller of CopyPage counts the references of a copied leaf.

// Own replaces the shared pages on the way to index i of a tree of words by copies for this tree alone, from the top
// down to level low (0: the leaf, which must hold no identities). It stops where the tree has no page. The path must
// be resident.
func (pg *Pager) Own(t *Tree, i uint64, low uint8) {
	if t.Top == 0 || pg.nShared.Load() == 0 || i>>(WordShift+9*uint(t.Height-1)) != 0 {
		return
	}
	above, slot := uint32(0), 0
	id := t.Top
	for level := t.Height; level > low; {
		level--
		if pg.page(id).parents > 1 {
			id = pg.CopyPage(id, level)
			if above == 0 {
				t.Top = id
			} else {
				format.PutWord(pg.Touch(above), slot, uint64(id))
			}
		}
		if level == 0 {
			return
		}
		slot = int(i>>(WordShift+9*uint(level-1))) & (format.WordsPerPage - 1)
		data := pg.Data(id)
		if data == nil {
			format.Invariant("REFS", "page %d is on the way to a change but not resident", id)
		}
		w := format.Word(data, slot)
		if w == 0 {
			return
		}
		above, id = id, uint32(w)
	}
}

// CopyPage copies a shared page for one of its parents. If the page is above the leaves, everything that it leads to
// gets another parent.
func (pg *Pager) CopyPage(id uint32, level uint8) uint32 {
	own := pg.Create(format.WordPage)
	from, to := pg.Data(id), pg.Touch(own)
	if from == nil {
		format.Invariant("REFS", "page %d is copied but not resident", id)
	}
	copy(to, from)
	pg.page(own).count = pg.page(id).count
	if level > 0 {
		for k := range format.WordsPerPage {
			if w := uint32(format.Word(to, k)); w != 0 {
				pg.SetParents(w, pg.page(w).parents+1)
			}
		}
	}
	pg.SetParents(id, pg.page(id).parents-1)
	return own
}

// CopyCost counts the pages that Own would copy on the way to index i. With leaf it includes the leaf.
func (pg *Pager) CopyCost(t Tree, i uint64, leaf bool) (n int64) {
	if t.Top == 0 || i>>(WordShift+9*uint(t.Height-1)) != 0 {
		return 0
	}
	shared := false
	id := t.Top
	for level := t.Height - 1; ; level-- {
		shared = shared || pg.page(id).parents > 1
		if shared && (level > 0 || leaf) {
			n++
		}
		if level == 0 {
			return n
		}
		data := pg.Data(id)
		if data == nil {
			return n + int64(level)
		}
		w := format.Word(data, int(i>>(WordShift+9*uint(level-1)))&(format.WordsPerPage-1))
		if w == 0 {
			return n
		}
		id = uint32(w)
	}
}

// Crowded reports whether a copy of the pages on the way to [start, end) could give a page as many parents as limit.
// That takes millions of clones of one leaf, so Crowded looks at pages only if some page has ever had that many.
func (pg *Pager) Crowded(t Tree, start, end uint64, limit uint32) bool {
	if pg.crowd.Load() < limit {
		return false
	}
	for i := start; i < end; i = NextSpan(i, 2*WordShift) {
		if t.Top == 0 || i>>(WordShift+9*uint(t.Height-1)) != 0 {
			return false
		}
		shared := false
		id := t.Top
		for level := t.Height - 1; level > 0; level-- {
			data := pg.Data(id)
			if data == nil {
				break // a huge unmap: only resident pages are checked
			}
			if shared = shared || pg.page(id).parents > 1; shared {
				for k := range format.WordsPerPage {
					if w := uint32(format.Word(data, k)); w != 0 && limit <= pg.page(w).parents {
						return true
					}
				}
			}
			w := format.Word(data, int(i>>(WordShift+9*uint(level-1)))&(format.WordsPerPage-1))
			if w == 0 {
				break
			}
			id = uint32(w)
		}
	}
	return false
}

// TopCrowded reports whether the top page of a tree, or a page directly below it, has as many parents as limit.
func (pg *Pager) TopCrowded(t Tree, limit uint32) bool {
	if t.Top == 0 || pg.MostParents() < limit {
		return false
	}
	if limit <= pg.Parents(t.Top) {
		return true
	}
	data := pg.Data(t.Top)
	if t.Height == 1 || data == nil {
		return false
	}
	for k := range format.WordsPerPage {
		if w := uint32(format.Word(data, k)); w != 0 && limit <= pg.Parents(w) {
			return true
		}
	}
	return false
}

// AnnexSlot is the first word of a tree's top page that leads to an annex, which begins
// at index at; 0 when the tree does not reach that far.
func (t Tree) AnnexSlot(at uint64) int {
	if t.Top == 0 {
		return 0
	}
	below := WordShift + 9*uint(t.Height-1) - 9
	if t.Height == 1 || at>>below >= format.WordsPerPage {
		return 0
	}
	return int(at >> below)
}

// parts counts the words of a top page that lead before the annex, and those that lead into it.
func (pg *Pager) parts(t Tree, slot int) (main, annex int) {
	data := pg.Data(t.Top)
	if data == nil {
		format.Invariant("REFS", "page %d is a top to be shared but not resident", t.Top)
	}
	for k := range format.WordsPerPage {
		if format.Word(data, k) != 0 {
			if k < slot {
				main++
			} else {
				annex++
			}
		}
	}
	return main, annex
}

// ShareMain returns a new tree that shares everything that t holds before its annex, which begins at index at. If t
// reaches the annex, its top page must be resident (Needs.Top).
func (pg *Pager) ShareMain(t Tree, at uint64) Tree {
	if t.Top == 0 {
		return t
	}
	slot := t.AnnexSlot(at)
	if slot > 0 {
		main, annex := pg.parts(t, slot)
		if first := uint32(format.Word(pg.Data(t.Top), 0)); annex > 0 {
			switch {
			case main == 0:
				return Tree{}
			case main == 1 && first != 0:
				pg.SetParents(first, pg.page(first).parents+1)
				return Tree{first, t.Height - 1}
			}
			return Tree{pg.copyMain(t.Top, slot, main, 1), t.Height}
		}
	}
	pg.SetParents(t.Top, pg.page(t.Top).parents+1)
	return t
}

// copyMain makes a page with the first words of a top page. Each page that these lead to gets more parents.
func (pg *Pager) copyMain(top uint32, slots, count int, more uint32) uint32 {
	own := pg.Create(format.WordPage)
	from, to := pg.Data(top), pg.Touch(own)
	for k := range slots {
		w := uint32(format.Word(from, k))
		format.PutWord(to, k, uint64(w))
		if w != 0 && more > 0 {
			pg.SetParents(w, pg.page(w).parents+more)
		}
	}
	pg.page(own).count = uint16(count)
	return own
}

// DetachMain removes everything before the annex from a tree, and returns it as a tree that belongs to the caller.
func (pg *Pager) DetachMain(t *Tree, at uint64) (old Tree) {
	slot := t.AnnexSlot(at)
	main, annex := 0, 0
	if slot > 0 {
		main, annex = pg.parts(*t, slot)
	}
	if annex == 0 {
		old, *t = *t, Tree{}
		return old
	}
	if main == 0 {
		return Tree{}
	}
	if pg.page(t.Top).parents > 1 {
		t.Top = pg.CopyPage(t.Top, t.Height-1)
	}
	if first := uint32(format.Word(pg.Data(t.Top), 0)); main == 1 && first != 0 {
		old = Tree{first, t.Height - 1}
	} else {
		old = Tree{pg.copyMain(t.Top, slot, main, 0), t.Height}
	}
	clear(pg.Touch(t.Top)[:slot*8])
	pg.page(t.Top).count = uint16(annex)
	return old
}

// AttachMain makes a tree that holds nothing before its annex share everything in from, which has no annex.
func (pg *Pager) AttachMain(t *Tree, from Tree) {
	switch {
	case from.Top == 0:
	case t.Top == 0:
		pg.SetParents(from.Top, pg.page(from.Top).parents+1)
		*t = from
	case from.Height == t.Height:
		data, to := pg.Data(from.Top), pg.Touch(t.Top)
		for k := range format.WordsPerPage {
			if w := uint32(format.Word(data, k)); w != 0 {
				if format.Word(to, k) != 0 {
					format.Invariant("REFS", "page %d holds word %d already", t.Top, k)
				}
				pg.SetParents(w, pg.page(w).parents+1)
				format.PutWord(to, k, uint64(w))
				pg.page(t.Top).count++
			}
		}
	default:
		id := from.Top
		pg.SetParents(id, pg.page(id).parents+1)
		for h := from.Height; h < t.Height-1; h++ {
			above := pg.Create(format.WordPage)
			format.PutWord(pg.Touch(above), 0, uint64(id))
			pg.page(above).count = 1
			id = above
		}
		format.PutWord(pg.Touch(t.Top), 0, uint64(id))
		pg.page(t.Top).count++
	}
}
