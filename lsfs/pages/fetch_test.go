package pages

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// written is a tree of identity pages that one checkpoint wrote side by side. Only its top is in RAM.
type written struct {
	*Pager
	disk   *inRuns
	tree   Tree
	leaves []uint32 // leaf i begins with the word i+1
}

func newWritten(t *testing.T, leaves uint64) *written {
	w := &written{disk: &inRuns{memory: &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}}}
	w.Pager = New(new(sync.RWMutex), w.disk, 0)
	t.Cleanup(func() {
		if w.Close(); w.disk.held != 0 {
			t.Errorf("%d reads hold a segment", w.disk.held)
		}
	})
	for i := range leaves {
		leaf := w.Ensure(&w.tree, EntryShift, i<<EntryShift, format.EntryPage)
		format.PutWord(w.Touch(leaf), 0, i+1)
		w.leaves = append(w.leaves, leaf)
	}
	checkpoint(w.disk.memory, w.Cut(), func() {})
	w.NextRound()
	for _, id := range w.leaves {
		w.Evict(id)
	}
	return w
}

// TestNeighboursShareARead: a read goes on over one page that is not needed, and ends before a longer gap.
func TestNeighboursShareARead(t *testing.T) {
	for _, c := range []struct {
		name             string
		step, want, size int
	}{{"all", 1, 1, 30}, {"every second", 2, 1, 30}, {"every third", 3, 10, 30}, {"more than a run", 2, 5, 300}} {
		t.Run(c.name, func(t *testing.T) {
			w := newWritten(t, uint64(1+c.size))
			var ids []uint32
			for i := 1; i <= c.size; i += c.step { // the top stands behind the first leaf
				ids = append(ids, w.leaves[i])
			}
			if !w.Fetch(ids) || w.disk.reads != c.want || w.ResidentPages() != int64(1+len(ids)) {
				t.Errorf("%d reads for %d of %d pages, want %d", w.disk.reads, w.ResidentPages()-1, len(ids), c.want)
			}
			for i := 1; i <= c.size; i += c.step {
				if got := format.Word(w.Data(w.leaves[i]), 0); got != uint64(i+1) {
					t.Errorf("leaf %d has the content of leaf %d", i, got-1)
				}
			}
		})
	}
}

// TestBadSectorInAGap: pages are read although a sector between them is not.
func TestBadSectorInAGap(t *testing.T) {
	w := newWritten(t, 4)
	w.disk.bad = w.Entry(w.leaves[2]).Addr
	ids := []uint32{w.leaves[1], w.leaves[3]}
	if err := w.FaultAll(ids, true); err != nil || slices.ContainsFunc(ids, w.Missing) {
		t.Errorf("%d pages are in RAM: %v", w.ResidentPages(), err)
	}
}

// together is a disk on which a batch of reads waits for a second one.
type together struct {
	*inRuns
	meet chan struct{}
}

func (d together) ReadBatch(batch []*device.Read) {
	select {
	case d.meet <- struct{}{}:
	case <-d.meet:
	}
	d.inRuns.ReadBatch(batch)
}

// TestHalvesAreReadTogether: with one reader, all goroutines of the test would wait for ever.
func TestHalvesAreReadTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWritten(t, 2*manyMax)
		w.disks = together{w.disk, make(chan struct{})}
		if err := w.FaultInHalves(w.leaves); err != nil || slices.ContainsFunc(w.leaves, w.Missing) {
			t.Errorf("%d of %d pages are in RAM: %v", w.ResidentPages()-1, len(w.leaves), err)
		}
	})
}

// TestHalvesReportDamage: a damaged page is an error, whichever reader has met it.
func TestHalvesReportDamage(t *testing.T) {
	for _, damaged := range []int{1, 2*manyMax - 1} {
		w := newWritten(t, 2*manyMax)
		w.disk.pages[w.Entry(w.leaves[damaged]).Addr][100] ^= 1
		if err := w.FaultInHalves(w.leaves); err == nil || w.Resident(w.leaves[damaged]) {
			t.Errorf("leaf %d is in RAM, or there is no error: %v", damaged, err)
		}
	}
}

// TestPeek: all intact pages are seen and stay out of RAM. A damaged or unreadable one hides none of its neighbours.
func TestPeek(t *testing.T) {
	const leaves, resident, damaged, unreadable = 20, 3, 7, 12
	w := newWritten(t, leaves)
	if err := w.Fault(w.leaves[resident], false); err != nil {
		t.Fatal(err)
	}
	w.disk.pages[w.Entry(w.leaves[damaged]).Addr][100] ^= 1
	peek := func(without ...uint64) {
		t.Helper()
		var seen, want []uint64
		err := w.Peek(&w.tree, 1<<EntryShift, leaves<<EntryShift, anyPage, func(first uint64, page []byte) {
			if seen = append(seen, first>>EntryShift); format.Word(page, 0) != first>>EntryShift+1 {
				t.Errorf("slot %d has the content of leaf %d", first, format.Word(page, 0)-1)
			}
		})
		for i := uint64(1); i < leaves; i++ {
			if !slices.Contains(without, i) {
				want = append(want, i)
			}
		}
		if slices.Sort(seen); err != nil || !slices.Equal(seen, want) || w.ResidentPages() != 2 {
			t.Errorf("saw %v, want %v; %d pages are in RAM: %v", seen, want, w.ResidentPages(), err)
		}
	}
	if peek(damaged); w.disk.reads != 1 {
		t.Errorf("it took %d reads", w.disk.reads)
	}
	w.disk.bad = w.Entry(w.leaves[unreadable]).Addr
	peek(damaged, unreadable)
}

func anyPage(uint64, Stamp) bool { return true }
