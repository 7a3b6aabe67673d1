package pages

import (
	"errors"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// patching is a pager with patches and a tree of identities, and a model of that tree.
type patching struct {
	*Pager
	t      *testing.T
	rng    *rand.Rand
	disk   *inRuns
	cut    *Cut
	tree   Tree
	leaves uint64
	want   map[uint64]format.Line // live entries by slot
	stored int                    // pages that were written and not released
}

// testRing is the limit of the ring in these tests, in pages.
const testRing = 24

// newPatching has written so many leaves with one entry each. Its ring is about to go round.
func newPatching(t *testing.T, leaves uint64) *patching {
	x := &patching{t: t, rng: rand.New(rand.NewPCG(leaves, 1)), leaves: leaves, want: map[uint64]format.Line{},
		disk: &inRuns{memory: &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}}}
	x.use(New(new(sync.RWMutex), x.disk, 0))
	t.Cleanup(func() { x.Close() })
	const start = (format.PatchPages - 4) * format.PageSize
	x.Patches.first, x.Patches.end, x.Patches.cut = start, start, start
	for i := range leaves {
		if x.set(i<<EntryShift, true); x.DirtyPages() > slabFrames/2 {
			x.checkpoint(func() {})
		}
	}
	x.checkpoint(func() {})
	return x
}

func (x *patching) use(pg *Pager) {
	x.Pager, x.cut, pg.disks = pg, pg.Cut(), x.disk
	x.Patches.Allow()
	x.Patches.Limit(testRing * format.PageSize)
}

func (x *patching) must(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

// set gives a slot a new entry, or makes it dead, in a round of its own. It returns the leaf.
func (x *patching) set(slot uint64, live bool) uint32 {
	x.NextRound()
	for _, _, missing, _ := x.Lookup(x.tree, EntryShift, slot); missing != 0; {
		x.must(x.Fault(missing, true))
		_, _, missing, _ = x.Lookup(x.tree, EntryShift, slot)
	}
	var line format.Line
	if delete(x.want, slot); live {
		format.PutEntry(line[:], &format.Entry{Addr: format.Addr(x.rng.Uint64() | 1), Refs: x.rng.Uint32N(2)})
		x.want[slot] = line
	}
	leaf := x.Ensure(&x.tree, EntryShift, slot, format.EntryPage)
	x.SetEntry(&x.tree, leaf, slot, &line)
	return leaf
}

// fold calls Fold until it is done, and reads the pages that it asks for.
func (x *patching) fold() {
	for needs := x.Needs(); ; needs.Reset() {
		before := x.Patches.folder
		if x.Patches.Fold(bandPages, &needs); len(needs.Missing) == 0 && x.Patches.folder == before {
			return
		}
		x.must(x.FaultAll(needs.Missing, true))
	}
}

func (x *patching) evict(id uint32) {
	x.NextRound()
	x.Evict(id)
}

// checkpoint returns how many pages it wrote.
func (x *patching) checkpoint(change func()) int {
	before := len(x.disk.pages)
	checkpoint(x.disk.memory, x.cut, change)
	written := len(x.disk.pages) - before
	x.stored += written - len(x.cut.Released())
	return written
}

// mustHold compares a tree with a model, and the counts of its leaves too. It makes no leaf resident.
func (x *patching) mustHold(pg *Pager, tree Tree, want map[uint64]format.Line) {
	x.t.Helper()
	have := map[uint64]format.Line{}
	for low := uint64(0); low < x.leaves; low += manyMax {
		x.must(pg.Peek(&tree, low<<EntryShift, (low+manyMax)<<EntryShift, anyPage, func(first uint64, page []byte) {
			for i := range format.EntriesPerPage {
				if line := *format.LineAt(page, i); line != (format.Line{}) {
					have[first+uint64(i)] = line
				}
			}
			if leaf, _, _, _ := pg.LeafAt(tree, EntryShift, first); pg.Count(leaf) != SlotsOf(page).Count() {
				x.t.Errorf("leaf %d counts %d entries, holds %d", leaf, pg.Count(leaf), SlotsOf(page).Count())
			}
		}))
	}
	if !maps.Equal(have, want) {
		x.t.Fatalf("the %d entries differ from the model's %d", len(have), len(want))
	}
}

// TestPatchModel changes, drops, evicts and folds pages at random, also while a checkpoint is written. Each checkpoint
// must load as the tree of its cut, and sometimes the work goes on from there.
func TestPatchModel(t *testing.T) {
	x := newPatching(t, 3*bandPages)
	change := func() {
		leaf := x.rng.Uint64N(x.leaves) >> x.rng.IntN(2) >> (8 * x.rng.IntN(2)) // some get the longest chains
		x.set(leaf<<EntryShift+x.rng.Uint64N(5), x.rng.IntN(3) > 0)
		x.evict(1 + x.rng.Uint32N(x.End()-1))
		x.fold()
	}
	patched := 0
	for round := range 60 {
		x.Amendments.Allow(1 + round%3)
		for range x.rng.IntN(1 << x.rng.IntN(14)) {
			change()
		}
		tree, want := x.tree, maps.Clone(x.want)
		x.checkpoint(change)
		x.mustHold(x.Pager, x.tree, x.want)
		loaded, err := load(x.disk.memory, x.cut)
		x.must(err)
		loaded.disks = x.disk
		x.mustHold(loaded, tree, want)
		if n := int(loaded.Pages()) + len(loaded.Directory()); n != x.stored || x.Patches.used() > testRing+2 {
			t.Fatalf("%d pages are stored, %d in use, %d in the ring", x.stored, n, x.Patches.used())
		}
		patched += loaded.Patches.Pages()
		if round%7 > 0 {
			loaded.Close()
			continue
		}
		x.Close()
		x.use(loaded)
		x.tree, x.want = tree, want
	}
	if first := x.Patches.number(0) - format.FirstPatches; patched < 60*100 || first > format.PatchPages/2 {
		t.Errorf("%d patched pages were loaded, and the ring begins with page %d", patched, first)
	}
}

// scatter makes 20 rounds of 100 changes in the first leaves, and returns how many pages their checkpoints wrote.
func (x *patching) scatter(leaves uint64) (written int) {
	for range 20 {
		for range 100 {
			x.set(x.rng.Uint64N(leaves<<EntryShift), true)
			x.fold()
		}
		written += x.checkpoint(func() {})
	}
	return written
}

// TestPatchesGoOn: the ring goes round several times, and each time most changes write no page.
func TestPatchesGoOn(t *testing.T) {
	x := newPatching(t, 2*bandPages)
	for range 6 {
		if n := x.scatter(x.leaves); n > 650 {
			t.Fatalf("2,000 changes wrote %d pages", n)
		}
	}
}

// TestHandKeepsUp: the hand folds the oldest chain before the ring is full.
func TestHandKeepsUp(t *testing.T) {
	x := newPatching(t, 3*bandPages)
	leaf := x.set(1, true)
	for x.Patches.used() < testRing/2 {
		x.set((bandPages+x.rng.Uint64N(bandPages))<<EntryShift, true)
	}
	if x.fold(); !x.Info(leaf).Dirty {
		t.Error("the oldest patch is not folded")
	}
}

// TestSkippedBand: the hand goes on behind the oldest band, as it may after a start. The ring does not stay full.
func TestSkippedBand(t *testing.T) {
	x := newPatching(t, 3*bandPages)
	leaf := x.set(1, true)
	for x.Patches.used() < testRing-1 {
		x.set((bandPages+x.rng.Uint64N(2*bandPages))<<EntryShift, true)
	}
	x.Patches.folder = folder{hand: 1}
	x.checkpoint(func() {})
	if x.fold(); !x.Info(leaf).Dirty {
		t.Error("the oldest patch is not folded")
	}
}

// TestPatchesOfUnreadablePage: the page keeps its patches however long it cannot be read, and the ring stays within its
// limit. When the page is back, patches are made again.
func TestPatchesOfUnreadablePage(t *testing.T) {
	x := newPatching(t, 2*bandPages)
	leaf := x.set(x.leaves<<EntryShift-1, true)
	x.evict(leaf)
	x.MarkUnreadable(leaf)
	for range 3 {
		x.scatter(bandPages)
	}
	if n := x.Patches.used(); x.Resident(leaf) || n < testRing-1 || testRing+2 < n {
		t.Errorf("the ring has %d pages; the page was read: %v", n, x.Resident(leaf))
	}
	x.must(x.Fault(leaf, false))
	x.mustHold(x.Pager, x.tree, x.want)
	if x.scatter(bandPages); x.scatter(bandPages) > 650 {
		t.Error("the ring stays full")
	}
}

// TestNoPatchesInChurn: changes all over many more pages than frames get no patches, except on the few busy pages.
// Changes in a part that fits get patches.
func TestNoPatchesInChurn(t *testing.T) {
	x := newPatching(t, 3*slabFrames)
	x.scatter(x.leaves)
	const changes = 300
	patched := 0
	for range changes {
		if leaf := x.set(x.rng.Uint64N(x.leaves<<EntryShift), true); !x.Info(leaf).Dirty {
			if patched++; !x.busy(x.page(leaf).frame) || patched > changes/10 {
				t.Fatalf("page %d gets patch number %d", leaf, patched)
			}
		}
	}
	if x.scatter(bandPages); x.scatter(bandPages) > 650 {
		t.Error("pages that stay in RAM get no patches")
	}
}

// TestBusyPagesGetPatches: in high churn a page is written twice, and then gets patches until it is evicted.
func TestBusyPagesGetPatches(t *testing.T) {
	x := newPatching(t, 3*slabFrames)
	x.scatter(x.leaves)
	leaf, _, _, _ := x.LeafAt(x.tree, EntryShift, 0)
	for range 2 {
		x.evict(leaf)
		for written := range 4 {
			if dirty := x.Info(x.set(0, true)).Dirty; dirty != (written < 2) {
				t.Errorf("after %d checkpoints the changed page is dirty: %v", written, dirty)
			}
			x.checkpoint(func() {})
		}
	}
}

// TestLongChangeIsNoPatch: a page becomes dirty if one round changes it line after line. Until then it is held, and it
// counts once.
func TestLongChangeIsNoPatch(t *testing.T) {
	x := newPatching(t, 100)
	leaf := x.set(0, true)
	line := x.want[0]
	for slot := uint64(1); slot <= streakMax; slot++ {
		x.Evict(leaf)
		x.SetEntry(&x.tree, leaf, slot, &line)
		if x.Info(leaf).Dirty != (slot == streakMax) || x.DirtyPages() != 3 { // with a page of patches, twice
			t.Errorf("after %d changes %d pages are dirty: %+v", slot+1, x.DirtyPages(), x.Info(leaf))
		}
	}
}

// TestReplaceEndsPatches: the patches of a lost page do not change the content that replaces it.
func TestReplaceEndsPatches(t *testing.T) {
	x := newPatching(t, 100)
	leaf := x.set(1, true)
	x.evict(leaf)
	if x.Replace(leaf, make([]byte, format.PageSize)); x.Count(leaf) != 0 {
		t.Errorf("the page has %d entries", x.Count(leaf))
	}
}

// TestMovedPatchesCount: the store keeps room for the pages that are dirty or left, and the cleaner moves patches too.
func TestMovedPatchesCount(t *testing.T) {
	x := newPatching(t, 100)
	x.set(1, true)
	x.checkpoint(func() {})
	x.RewriteDirectory(x.Patches.number(0), x.Patches.pages[0].at.Addr)
	dirty := x.DirtyPages()
	if x.cut.Begin(); dirty != 1 || x.cut.Left() != 1 {
		t.Errorf("%d pages are dirty, then %d left", dirty, x.cut.Left())
	}
}

// meddled is a disk that calls a function after each batch of reads.
type meddled struct {
	*inRuns
	after func()
}

func (d meddled) ReadBatch(batch []*device.Read) {
	d.inRuns.ReadBatch(batch)
	d.after()
}

// TestPeekWhileFolded: a page is folded while Peek reads its old form.
func TestPeekWhileFolded(t *testing.T) {
	x := newPatching(t, 100)
	leaf := x.set(1, true)
	x.evict(leaf)
	x.disks = meddled{x.disk, sync.OnceFunc(func() {
		x.must(x.Fault(leaf, false))
		x.Touch(leaf)
		x.checkpoint(func() {})
		x.evict(leaf)
	})}
	x.mustHold(x.Pager, x.tree, x.want)
}

// TestLoadBadPatches: a ring is refused whose chains do not fit the pages.
func TestLoadBadPatches(t *testing.T) {
	for name, change := range map[string]func(first format.Patch){
		"chain without its start": func(p format.Patch) { p[4] = 1 },
		"page behind the last":    func(p format.Patch) { p[1] = 1 },
		"dropped page":            func(p format.Patch) { p[0] = 3 },
		"invalid patch":           func(p format.Patch) { p[8] = 64 },
	} {
		x := newPatching(t, 100)
		x.set(1, true)
		x.set(1<<EntryShift, false) // page 3
		x.checkpoint(func() {})
		change(x.disk.pages[x.Patches.pages[0].at.Addr])
		loaded, err := load(x.disk.memory, x.cut)
		if loaded.Close(); !errors.Is(err, format.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestLoadPanicsInCaller: a start recovers from a panic while it loads a root, but only on its own goroutine.
func TestLoadPanicsInCaller(t *testing.T) {
	pg := New(&sync.RWMutex{}, &memory{}, 0)
	defer pg.Close()
	// The page of patches is never loaded. The many pages give the other goroutine time to come to it first.
	pg.Load(&format.Root{Pages: 1 << 20, Patches: make([]format.Extent, 1), Doubles: make([]format.Addr, 1)})
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	t.Error(pg.LoadPages(nil, func(format.Addr) bool { return true }))
}
