package pages

import (
	"maps"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// shelving is a pager whose identities are many times its frames, with a tree of words and a model of that tree.
type shelving struct {
	*patching
	words Tree
	model map[uint64]uint64
}

// surplus is a number of leaves of which most fit the shelf, but not all.
const surplus = slabFrames * 7 / 4

// newShelving has written so many leaves with one word each. No page is in RAM.
func newShelving(t *testing.T, leaves uint64) *shelving {
	x := &shelving{patching: newPatching(t, 6*slabFrames), model: map[uint64]uint64{}}
	for i := range leaves {
		if x.setWord(i<<WordShift, i+1); x.DirtyPages() > slabFrames/4 {
			x.checkpoint(func() {})
		}
	}
	x.checkpoint(func() {})
	for id := range x.End() {
		x.evict(id)
	}
	return x
}

// reach makes the leaf for an index resident, in a round of its own. It returns the leaf and the number of reads.
func (x *shelving) reach(t Tree, shift uint, i uint64) (leaf uint32, reads int64) {
	x.NextRound()
	before := x.Reads()
	for needs := (Needs{x.Pager, make([]uint32, 0, 2)}); ; needs.Reset() {
		if leaf, ok := needs.Path(t, shift, i); ok {
			return leaf, x.Reads() - before
		}
		if x.rng.IntN(2) == 0 {
			needs.Add(t.Top) // FaultAll has another path for several pages
		}
		x.must(x.FaultAll(needs.Missing, true))
	}
}

func (x *shelving) setWord(i, w uint64) {
	x.reach(x.words, WordShift, i)
	if old := x.SetWord(&x.words, i, w); old != x.model[i] {
		x.t.Fatalf("word %d was %x, want %x", i, old, x.model[i])
	}
	if x.model[i] = w; w == 0 {
		delete(x.model, i)
	}
}

// browse visits leaves of words from [first, end) at random, and after each so many pages of identities. It returns
// the part of the leaves that had to be read.
func (x *shelving) browse(first, end uint64, identities int) float64 {
	const visits = 5 * slabFrames
	reads := int64(0)
	for range visits {
		_, n := x.reach(x.words, WordShift, (first+x.rng.Uint64N(end-first))<<WordShift)
		reads += n
		for range identities {
			x.reach(x.tree, EntryShift, x.rng.Uint64N(x.leaves)<<EntryShift)
		}
	}
	return float64(reads) / visits
}

// TestShelfSparesReads: random access reads no leaf twice, although the leaves alone outnumber the frames. When it
// turns to other leaves, these get the cells.
func TestShelfSparesReads(t *testing.T) {
	const leaves = slabFrames * 9 / 8
	x := newShelving(t, surplus)
	for _, first := range []uint64{0, surplus - leaves} {
		for range 2 {
			x.browse(first, first+leaves, 1)
		}
		if part := x.browse(first, first+leaves, 1); part > 0.05 {
			t.Errorf("leaves from %d on: %.2f were read", first, part)
		}
	}
}

// TestShelfStaysEmpty: the shelf takes no frames where it would spare few reads.
func TestShelfStaysEmpty(t *testing.T) {
	for _, c := range []struct {
		name       string
		leaves     uint64
		identities int
	}{{"as many identities as in order", surplus, 8}, {"too many leaves", 2 * slabFrames, 1}} {
		x := newShelving(t, c.leaves)
		if x.browse(0, c.leaves, c.identities); x.shelf.count > 0 {
			t.Errorf("%s: %d cells", c.name, x.shelf.count)
		}
	}
}

// TestShelfStaysBounded: a full shelf gives its frames to pages that cannot be evicted, and takes them back slowly.
func TestShelfStaysBounded(t *testing.T) {
	const quarter = slabFrames / 4
	x := newShelving(t, surplus)
	x.SetFrames(2*slabFrames - 1)
	if x.browse(0, surplus, 1); len(x.shelf.row) < slabFrames/2 || slabFrames*5/8 < len(x.shelf.row) {
		t.Errorf("the shelf has %d frames", len(x.shelf.row))
	}
	for i := range uint64(2 * quarter) {
		leaf, _ := x.reach(x.tree, EntryShift, i<<EntryShift)
		if x.Touch(leaf); i == quarter {
			x.cut.Begin()
		}
	}
	for id := uint32(slabFrames); id < slabFrames+quarter; id++ {
		x.must(x.Fault(id, true))
	}
	if x.FrameBytes() != slabBytes {
		t.Errorf("%d bytes of frames", x.FrameBytes())
	}
	least := len(x.shelf.row)
	if x.browse(0, surplus, 1); len(x.shelf.row) <= least || least+quarter/2 < len(x.shelf.row) {
		t.Errorf("the shelf has grown from %d frames to %d", least, len(x.shelf.row))
	}
}

// TestShelvedPagesGetPatches: random writes in high churn write their pages of identities, but few leaves.
func TestShelvedPagesGetPatches(t *testing.T) {
	const leaves, rounds, writes = slabFrames, 80, 100
	x := newShelving(t, leaves)
	x.browse(0, leaves, 1)
	written, reads := 0, x.Reads()
	for range rounds {
		for range writes {
			x.setWord(x.rng.Uint64N(leaves<<WordShift), 1)
			x.set(x.rng.Uint64N(x.leaves<<EntryShift), true)
			x.fold()
		}
		x.checkpoint(func() {})
		written += len(x.cut.list)
	}
	if reads = x.Reads() - reads; written > rounds*writes*14/10 || reads > rounds*writes*11/10 {
		t.Errorf("%d writes read %d pages, and wrote %d", rounds*writes, reads, written)
	}
	mustEqual(t, "words", read(t, x.Pager, x.words), x.model)
}

// TestBusyLeafGetsPatches: in high churn, a leaf that never loses its frame gets its cell from the checkpoint.
func TestBusyLeafGetsPatches(t *testing.T) {
	x := newShelving(t, 1)
	x.browse(0, 1, 1)
	leaf, _ := x.reach(x.words, WordShift, 0)
	x.Touch(leaf)
	x.checkpoint(func() {})
	if x.setWord(1, 1); x.Info(leaf).Dirty {
		t.Error("the leaf is dirty")
	}
}

// TestExpandedPagesAreHeld: FaultAll keeps its promise for more pages than may be guests.
func TestExpandedPagesAreHeld(t *testing.T) {
	x := newShelving(t, slabFrames)
	x.browse(0, slabFrames, 1)
	ids := make([]uint32, manyMax)
	for i := range ids {
		ids[i] = x.shelf.at(i).id
	}
	if x.must(x.FaultAll(ids, true)); slices.ContainsFunc(ids, x.Missing) {
		t.Error("a page is missing")
	}
}

// TestShelfModel changes, drops, shelves and folds pages of words at random, also while a checkpoint is written. Some
// get too many stems. Each checkpoint must load as the tree of its cut.
func TestShelfModel(t *testing.T) {
	const leaves = 2 * bandPages
	x := newShelving(t, leaves)
	change := func() {
		i := x.rng.Uint64N(leaves)<<WordShift + x.rng.Uint64N(2)
		if x.rng.IntN(3) == 0 {
			i = x.rng.Uint64N(4)<<WordShift + x.rng.Uint64N(stemsMax*3/2)
		}
		x.setWord(i, x.rng.Uint64()*x.rng.Uint64N(3))
		leaf, _ := x.reach(x.words, WordShift, i)
		x.reach(x.tree, EntryShift, x.rng.Uint64N(x.leaves)<<EntryShift)
		x.Shelve(leaf)
		x.fold()
	}
	for range 60 {
		for range x.rng.IntN(300) {
			change()
		}
		tree, want := x.words, maps.Clone(x.model)
		x.checkpoint(change)
		loaded, err := load(x.disk.memory, x.cut)
		x.must(err)
		mustEqual(t, "loaded", read(t, loaded, tree), want)
		if loaded.EntryPages() != x.EntryPages() { // the shelf decides by that number
			t.Fatalf("%d of %d pages of identities were loaded", loaded.EntryPages(), x.EntryPages())
		}
		loaded.Close()
		mustEqual(t, "changed", read(t, x.Pager, x.words), x.model)
		if n := int(x.ResidentPages()) + x.spare.Len() + len(x.shelf.row) + len(x.Patches.pages); n !=
			int(x.FrameBytes()/format.PageSize)-1 {
			t.Fatalf("%d frames are accounted for", n)
		}
	}
	if x.shelf.expanded < 5000 {
		t.Errorf("%d pages came from the shelf", x.shelf.expanded)
	}
}

// TestCellsReach: the list of places does not grow to the size of a large pool at once.
func TestCellsReach(t *testing.T) {
	var cs cells
	const far = 2 * reachStep
	for step, want := range []bool{false, false, true} {
		if got := cs.reach(far); got != want || cs.has(far) {
			t.Errorf("step %d: reached %v, has a cell %v", step, got, cs.has(far))
		}
	}
}

// TestShelfRefusesFarPage: a page that the list of places has not reached yet gets no cell.
func TestShelfRefusesFarPage(t *testing.T) {
	s := &newShelving(t, 1).shelf
	const far = 2 * reachStep
	if s.put(far, make([]byte, format.PageSize)); s.count != 0 {
		t.Errorf("%d cells", s.count)
	}
}
