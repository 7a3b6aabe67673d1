package pages

import (
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// amending is a pager without patches, whose directory has amendingPages pages.
type amending struct{ *patching }

const amendingPages = 12

func newAmending(t *testing.T) amending {
	x := amending{newPatching(t, (amendingPages-1)*bandPages)}
	x.Patches.Limit(0)
	x.Amendments.Allow(3)
	return x
}

// change changes a leaf on each of the first n pages of the directory, and takes a checkpoint. It returns how many
// pages of the directory that wrote.
func (x amending) change(n uint64) (written int) {
	for j := range n {
		x.set((j*bandPages+x.rng.Uint64N(200))<<EntryShift, true)
	}
	return x.checkpoint(func() {}) - int(n)
}

// mustLoad compares the directory that a start would get with the one in RAM.
func (x amending) mustLoad() {
	x.t.Helper()
	loaded, err := load(x.disk.memory, x.cut)
	x.must(err)
	defer loaded.Close()
	for j := range amendingPages {
		if !slices.Equal(loaded.entries(j), x.entries(j)) {
			x.t.Fatalf("page %d of the directory differs", j)
		}
	}
}

// TestAmendmentsSpareDirectory: scattered changes cost a tenth, in pages of the directory and in roots together.
func TestAmendmentsSpareDirectory(t *testing.T) {
	x := newAmending(t)
	const rounds, changes = 200, 10
	bytes := 0
	for range rounds {
		bytes += x.change(changes) * format.PageSize
		bytes += x.Amendments.Len() * format.AmendmentSize
		x.mustLoad()
	}
	if each := bytes / rounds / changes; each > format.PageSize/10 {
		t.Errorf("a changed entry takes %d bytes", each)
	}
}

// TestFewChangesAreWritten: below the bound of Allow, the changed pages are written, which ends their amendments.
func TestFewChangesAreWritten(t *testing.T) {
	x := newAmending(t)
	if many, few := x.change(3), x.change(2); many != 0 || few != 2 || x.Amendments.Len() != 1 {
		t.Errorf("%d pages are written, then %d; %d amendments stay", many, few, x.Amendments.Len())
	}
	x.mustLoad()
}

// TestAmendmentsEnd: without further changes all amendments go, a few at a time.
func TestAmendmentsEnd(t *testing.T) {
	x := newAmending(t)
	x.change(10)
	for round := 0; x.Amendments.Len() > 0; round++ {
		if n := x.change(0); n > 1 || round > format.PageSize/format.AmendmentSize+10 {
			t.Fatalf("checkpoint %d writes %d pages, and leaves %d amendments", round, n, x.Amendments.Len())
		}
	}
	x.mustLoad()
}

// TestAmendedParentsAndDrops: entries also change without a write of their page.
func TestAmendedParentsAndDrops(t *testing.T) {
	x := newAmending(t)
	x.SetParents(5*bandPages, 2)
	x.Drop(6 * bandPages)
	if n := x.change(1); n != 0 || x.Amendments.Len() != 3 {
		t.Errorf("%d pages are written, and %d entries amended", n, x.Amendments.Len())
	}
	x.mustLoad()
}

// TestAmendmentsAreBounded: beyond the bound, a changed page is written although it is not due.
func TestAmendmentsAreBounded(t *testing.T) {
	var as Amendments
	as.Allow(1)
	for id := range uint32(amendmentsMax) {
		as.markStale(4 * id)
	}
	as.note(1)
	directory := make([]directoryPage, len(as.pages))
	if as.choose(directory); !directory[0].rewrite || directory[1].rewrite {
		t.Errorf("the first two pages: %+v", directory[:2])
	}
}
