package pages

import "github.com/twinsan/twinsan/lsfs/format"

// Tree is a tree of pages that leads from an index to a place in a leaf. An empty subtree has no pages.
//
// Functions that change a tree need the pages on their path resident.
type Tree struct {
	Top    uint32
	Height uint8 // pages one above another; 1: the top is a leaf
}

const (
	// WordShift and EntryShift give the number of places in a leaf: 512 words in volume maps and version trees, 64
	// entries in the tree of identities.
	WordShift  = 9
	EntryShift = 6
	// HeightMax is above the height of any tree.
	HeightMax = 8
)

// NextSpan returns the first index after the aligned run of 1<<span indices around i.
func NextSpan(i uint64, span uint) uint64 {
	if span >= 64 {
		return ^uint64(0)
	}
	return (i>>span + 1) << span
}

// Lookup finds the leaf of index i. If data is nil, either missing is the id of a page on the path that must be read
// first, or missing is 0 and the subtree of 1<<span indices around i is empty.
func (pg *Pager) Lookup(t Tree, shift uint, i uint64) (data []byte, leaf, missing uint32, span uint) {
	if t.Top == 0 {
		return nil, 0, 0, 64
	}
	span = shift + 9*uint(t.Height-1)
	if i>>span != 0 {
		return nil, 0, 0, 64
	}
	id := t.Top
	for level := t.Height - 1; ; level-- {
		data = pg.Data(id)
		if data == nil {
			return nil, 0, id, 0
		}
		if level == 0 {
			return data, id, 0, shift
		}
		span -= 9
		w := format.Word(data, int(i>>span)&(format.WordsPerPage-1))
		if w == 0 {
			return nil, 0, 0, span
		}
		id = uint32(w)
	}
}

// LeafOf finds the id of the leaf of index i in a tree of words. The leaf need not be resident. If there is none, the
// id is 0, and missing and span are as for Lookup. shared says that the leaf, or a page above it, has more than one
// parent.
func (pg *Pager) LeafOf(t Tree, i uint64) (leaf, missing uint32, span uint, shared bool) {
	return pg.LeafAt(t, WordShift, i)
}

// LeafAt is LeafOf for leaves of any kind.
func (pg *Pager) LeafAt(t Tree, shift uint, i uint64) (leaf, missing uint32, span uint, shared bool) {
	if t.Top == 0 {
		return 0, 0, 64, false
	}
	span = shift + 9*uint(t.Height-1)
	if i>>span != 0 {
		return 0, 0, 64, false
	}
	id := t.Top
	for level := t.Height - 1; level > 0; level-- {
		data := pg.Data(id)
		if data == nil {
			return 0, id, 0, true
		}
		shared = shared || pg.page(id).parents > 1
		span -= 9
		w := format.Word(data, int(i>>span)&(format.WordsPerPage-1))
		if w == 0 {
			return 0, 0, span, shared
		}
		id = uint32(w)
	}
	return id, 0, shift, shared || pg.page(id).parents > 1
}

// Behind returns the end of the range of indices below a page on the path to index i. A walk that cannot read the page
// goes on there. If the page is not on that path any more, Behind returns the end of the leaf of i.
func (pg *Pager) Behind(t Tree, shift uint, i uint64, page uint32) uint64 {
	id, span := t.Top, shift+9*uint(t.Height-1)
	for ; id != 0 && span > shift && id != page && pg.Data(id) != nil; span -= 9 {
		id = uint32(format.Word(pg.Data(id), int(i>>(span-9))&(format.WordsPerPage-1)))
	}
	if id != page {
		span = shift
	}
	return NextSpan(i, span)
}

// MissingLeaf returns the leaf of index i and the leaf's first index, for a caller that found the pages above
// resident, but not the leaf. If the tree is a single leaf and does not reach index i, MissingLeaf returns that leaf,
// which will get pages above it.
func (pg *Pager) MissingLeaf(t Tree, shift uint, i uint64) (leaf uint32, first uint64) {
	leaf, missing, span, _ := pg.LeafAt(t, shift, i)
	if leaf == 0 && missing == 0 && span == 64 && t.Height == 1 {
		return t.Top, 0
	}
	return leaf, i >> shift << shift
}

// EmptyBelow returns the first index of the empty run that ends with i. Lookup must have found an empty subtree of
// 1<<span indices there.
func (t Tree) EmptyBelow(shift uint, i uint64, span uint) uint64 {
	if t.Top == 0 {
		return 0
	}
	if whole := shift + 9*uint(t.Height-1); i>>whole != 0 {
		return 1 << whole
	}
	return i >> span << span
}

// Ensure finds or makes the leaf of index i, for the caller to change. The existing path must be resident, and no page
// on it may be shared.
func (pg *Pager) Ensure(t *Tree, shift uint, i uint64, kind format.PageKind) uint32 {
	kindAt := func(level uint8) format.PageKind {
		if level == 0 {
			return kind
		}
		return format.WordPage
	}
	if t.Top == 0 {
		t.Height = 1
		for i>>(shift+9*uint(t.Height-1)) != 0 {
			t.Height++
		}
		t.Top = pg.Create(kindAt(t.Height - 1))
	}
	pg.raise(t, shift, i)
	id := t.Top
	pg.mustOwn(id)
	for level := t.Height - 1; level > 0; level-- {
		slot := int(i>>(shift+9*uint(level-1))) & (format.WordsPerPage - 1)
		w := format.Word(pg.Data(id), slot)
		if w == 0 {
			w = uint64(pg.Create(kindAt(level - 1)))
			format.PutWord(pg.Touch(id), slot, w)
			pg.page(id).count++
		}
		id = uint32(w)
		pg.mustOwn(id)
	}
	return id
}

// raise adds pages on top of a tree until it reaches index i.
func (pg *Pager) raise(t *Tree, shift uint, i uint64) {
	for i>>(shift+9*uint(t.Height-1)) != 0 {
		top := pg.Create(format.WordPage)
		format.PutWord(pg.Touch(top), 0, uint64(t.Top))
		pg.page(top).count = 1
		t.Top = top
		t.Height++
	}
}

// lower removes top pages of a tree of words that lead to their first place only. A shared page stays.
func (pg *Pager) lower(t *Tree) {
	for t.Height > 1 {
		data := pg.Data(t.Top)
		if data == nil || pg.page(t.Top).count != 1 || pg.page(t.Top).parents != 1 || format.Word(data, 0) == 0 {
			return
		}
		first := uint32(format.Word(data, 0))
		pg.Drop(t.Top)
		t.Top = first
		t.Height--
	}
}

// PutLeaf makes leaf the leaf of index i in a tree of words; with 0 it removes the leaf there. The path must be
// resident, the leaves need not be. The former leaf now belongs to the caller. Shared pages above it are copied, which
// gives all pages below them another parent.
func (pg *Pager) PutLeaf(t *Tree, i uint64, leaf uint32) {
	pg.Own(t, i, 1)
	if leaf == 0 {
		pg.unlink(t, WordShift, i)
		return
	}
	if t.Top == 0 {
		if i>>WordShift == 0 {
			*t = Tree{Top: leaf, Height: 1}
			return
		}
		*t = Tree{Top: pg.Create(format.WordPage), Height: 2}
		for i>>(WordShift+9*uint(t.Height-1)) != 0 {
			t.Height++
		}
	}
	pg.raise(t, WordShift, i)
	if t.Height == 1 {
		t.Top = leaf
		return
	}
	id := t.Top
	for level := t.Height - 1; ; level-- {
		slot := int(i>>(WordShift+9*uint(level-1))) & (format.WordsPerPage - 1)
		w := format.Word(pg.Data(id), slot)
		if w != 0 && level > 1 {
			id = uint32(w)
			continue
		}
		if w == 0 {
			pg.page(id).count++
		}
		if level == 1 {
			format.PutWord(pg.Touch(id), slot, uint64(leaf))
			return
		}
		below := pg.Create(format.WordPage)
		format.PutWord(pg.Touch(id), slot, uint64(below))
		id = below
	}
}

// SetEntry sets the entry of a slot, whose leaf in t is resident. A leaf without live entries is deleted.
func (pg *Pager) SetEntry(t *Tree, leaf uint32, slot uint64, entry *format.Line) {
	p, i := pg.page(leaf), int(slot%format.EntriesPerPage)
	if p.frame == 0 {
		format.Invariant("REFS", "page %d is changed but not resident", leaf)
	}
	s := pg.slots.At(p.frame)
	if s.set(i, entry[:]); s.Live == 0 {
		pg.Prune(t, EntryShift, slot)
		return
	}
	p.count = s.Count()
	pg.putLine(leaf, i, entry)
}

// SetGenerations gives all entries of a resident identity page one generation. None of them lives.
func (pg *Pager) SetGenerations(leaf uint32, generation uint16) {
	data := pg.Touch(leaf)
	for i := range format.EntriesPerPage {
		format.PutEntryGeneration(format.EntryAt(data, i), generation)
	}
	s := pg.slots.At(pg.page(leaf).frame)
	s.Newest = max(s.Newest, generation)
}

// vacate records that word i, in this leaf, is zero now. A leaf of zeros is deleted.
func (pg *Pager) vacate(t *Tree, i uint64, leaf uint32) {
	if p := pg.page(leaf); p.count > 1 {
		p.count--
		return
	}
	pg.Prune(t, WordShift, i)
}

// Prune deletes the leaf of index i, which is empty, and the pages above it that become empty.
func (pg *Pager) Prune(t *Tree, shift uint, i uint64) {
	id := t.Top
	for level := t.Height - 1; level > 0; level-- {
		id = uint32(format.Word(pg.Data(id), int(i>>(shift+9*uint(level-1)))&(format.WordsPerPage-1)))
	}
	pg.Drop(id)
	pg.unlink(t, shift, i)
}

// unlink removes the leaf of index i from a tree, and deletes the pages above it that become empty.
func (pg *Pager) unlink(t *Tree, shift uint, i uint64) {
	var path [HeightMax]uint32
	id := t.Top
	for level := t.Height - 1; level > 0; level-- {
		path[level] = id
		id = uint32(format.Word(pg.Data(id), int(i>>(shift+9*uint(level-1)))&(format.WordsPerPage-1)))
	}
	for level := uint8(1); level < t.Height; level++ {
		id = path[level]
		pg.mustOwn(id)
		format.PutWord(pg.Touch(id), int(i>>(shift+9*uint(level-1)))&(format.WordsPerPage-1), 0)
		if p := pg.page(id); p.count > 1 {
			p.count--
			if shift == WordShift {
				pg.lower(t)
			}
			return
		}
		pg.Drop(id)
	}
	*t = Tree{}
}

// mustOwn panics unless exactly one place leads to a page: only then may the page be changed.
func (pg *Pager) mustOwn(id uint32) {
	if n := pg.page(id).parents; n != 1 {
		format.Invariant("REFS", "page %d is changed but has %d parents", id, n)
	}
}

// SetWord sets word i and returns its old value. Setting zero makes no page.
func (pg *Pager) SetWord(t *Tree, i, w uint64) (old uint64) {
	slot := int(i) & (format.WordsPerPage - 1)
	if w == 0 {
		leaf, _, _, shared := pg.LeafOf(*t, i)
		if leaf == 0 {
			return 0
		}
		data := pg.Data(leaf)
		if data == nil {
			return 0
		}
		if old = format.Word(data, slot); old == 0 {
			return 0
		}
		if shared {
			format.Invariant("REFS", "word %d of page %d is cleared but others see it", slot, leaf)
		}
		pg.putWord(leaf, slot, 0)
		pg.vacate(t, i, leaf)
		return old
	}
	leaf := pg.Ensure(t, WordShift, i, format.WordPage)
	if old = format.Word(pg.Data(leaf), slot); old == 0 {
		pg.page(leaf).count++
	}
	pg.putWord(leaf, slot, w)
	return old
}
