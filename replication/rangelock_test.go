package replication

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

func TestRangeLockOrder(t *testing.T) {
	var l rangeLock
	var granted []*work
	next := func(w *work) { granted = append(granted, w) }
	hold1 := &hold{start: 0, end: 10, exclusive: true}
	if !l.acquire(hold1) {
		t.Fatal("an empty table refused")
	}
	a, b, c := &work{}, &work{}, &work{}
	wa := &hold{start: 5, end: 15, exclusive: true, work: a}
	wb := &hold{start: 12, end: 20, exclusive: true, work: b}
	wc := &hold{start: 30, end: 31, exclusive: true, work: c}
	if l.acquire(wa) {
		t.Error("an overlapping exclusive hold was granted")
	}
	if l.acquire(wb) {
		t.Error("a hold overtook an earlier waiter that it overlaps")
	}
	if !l.acquire(wc) {
		t.Error("a hold elsewhere had to wait")
	}
	if l.clear(3, 4) {
		t.Error("the filter forgot a holder")
	}
	l.release(hold1, next)
	if len(granted) != 1 || granted[0] != a {
		t.Fatalf("granted %v, want the first waiter alone", granted)
	}
	l.release(wa, next)
	if len(granted) != 2 || granted[1] != b {
		t.Fatalf("granted %v, want the second waiter next", granted)
	}
	l.release(wb, next)
	l.release(wc, next)
	if !l.clear(0, 1000) || l.writers != [writerLists]holdList{} || l.waiters.head != nil {
		t.Error("something is left over")
	}
}

func TestRangeLockShared(t *testing.T) {
	var l rangeLock
	read := &hold{start: 0, end: 4}
	if !l.acquire(read) || !l.acquire(&hold{start: 2, end: 6}) {
		t.Fatal("readers exclude each other")
	}
	if !l.clear(0, 4) {
		t.Error("readers keep cached reads away")
	}
	w := &work{}
	write := &hold{start: 3, end: 4, exclusive: true, work: w}
	if l.acquire(write) {
		t.Error("a writer was granted over a reader")
	}
	if l.acquire(&hold{start: 3, end: 5}) {
		t.Error("a reader overtook a waiting writer")
	}
}

// TestRangeLockPostponed (L7): a postponed write keeps its place before later ones to its blocks, and before no others.
func TestRangeLockPostponed(t *testing.T) {
	var l rangeLock
	first, second := &hold{end: 9, exclusive: true, work: &work{}}, &hold{start: 9, end: 20, exclusive: true, work: &work{}}
	l.postpone(first)
	l.postpone(second)
	if l.acquire(&hold{start: 8, end: 9}) || l.clear(8, 9) || l.idle() || !l.acquire(&hold{start: 20, end: 21}) {
		t.Error("postponed writes do not count as waiters")
	}
	if l.admit(func(*work) {}); !first.granted || second.granted {
		t.Errorf("granted: %t for the first, %t for the second", first.granted, second.granted)
	}
}

// TestRangeLockPostponesHolders (Z1, L7): holders that are postponed stay before all waiters, and keep their order.
func TestRangeLockPostponesHolders(t *testing.T) {
	var l rangeLock
	write := func(block vol.BlockNo) *hold {
		return &hold{start: block, end: block + 1, exclusive: true, work: &work{op: lsfs.Op{Start: block}}}
	}
	first, second, earlier, later := write(1), write(2), write(1), write(2)
	l.acquire(first)
	l.acquire(second)
	l.acquire(earlier)
	l.postpone(write(3))
	l.postponeGranted([]*hold{first, second})
	l.acquire(later)
	var order []vol.BlockNo
	for l.postponed > 0 {
		l.admit(func(w *work) { order = append(order, w.op.Start) })
	}
	if !slices.Equal(order, []vol.BlockNo{1, 2, 3}) || earlier.granted || later.granted {
		t.Errorf("granted: blocks %v, a waiter from before: %t, one from after: %t", order, earlier.granted, later.granted)
	}
	if l.release(first, func(*work) {}); !earlier.granted {
		t.Error("the waiter still waits")
	}
}

// TestRangeLockOfAClone: the source is shared with readers and other clones, kept
// from writers, and both ranges come at once.
func TestRangeLockOfAClone(t *testing.T) {
	var l rangeLock
	clone := &hold{start: 100, end: 110, from: 0, to: 10, exclusive: true}
	if !l.acquire(clone) || !l.acquire(&hold{start: 0, end: 10}) ||
		!l.acquire(&hold{start: 200, end: 210, from: 5, to: 15, exclusive: true}) {
		t.Fatal("the source is not shared")
	}
	w := &work{}
	write := &hold{start: 9, end: 10, exclusive: true, work: w}
	if l.acquire(write) {
		t.Fatal("a write into the source of a clone was granted")
	}
	if l.acquire(&hold{start: 100, end: 101, ready: make(chan struct{})}) {
		t.Error("the destination of a clone was read")
	}
	if l.idle() {
		t.Error("idle under clones")
	}
	second := &hold{start: 300, end: 301, from: 9, to: 10, exclusive: true, ready: make(chan struct{})}
	if l.acquire(second) {
		t.Error("a clone overtook a waiting write into its source")
	}
}

// TestRangeLockPassesEdges (W7): a waiter goes on when the write before it has passed its edges, and finds the newest.
func TestRangeLockPassesEdges(t *testing.T) {
	var l rangeLock
	sector := func(no uint64) *hold {
		return &hold{end: 1, exclusive: true, edges: edgesOf(no*sectorSize, sectorSize), ready: make(chan struct{})}
	}
	first, second, read, third := sector(0), sector(1), &hold{end: 1, ready: make(chan struct{})}, sector(2)
	if !l.acquire(first) || l.acquire(second) || l.acquire(read) || l.acquire(third) {
		t.Fatal("a hold was granted beside a write without a number")
	}
	if l.pass(first, pattern(1, blockSize), nil); !second.granted {
		t.Fatal("the second write still waits")
	}
	if l.pass(second, pattern(2, blockSize), nil); read.granted || third.granted {
		t.Fatal("the read does not wait, or a write has overtaken it")
	}
	l.release(first, nil)
	got := make([]byte, blockSize)
	if stored := l.passed.fill(third, got); stored.count != 0 || !bytes.Equal(got, pattern(2, blockSize)) {
		t.Error("the edge is not that of the second write")
	}
	if l.release(second, nil); !read.granted || l.passed.fill(third, got).count != 1 {
		t.Error("the writes have left, and something of them is still there")
	}
}

// TestRangeLockRandom holds the table against a plain list.
func TestRangeLockRandom(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 1))
	var l rangeLock
	live := map[*hold]bool{}
	for range 20000 {
		if len(live) > 0 && r.IntN(2) == 0 || len(live) == 40 { // each step looks at all pairs
			for h := range live {
				delete(live, h)
				l.release(h, func(w *work) {})
				break
			}
		} else {
			place := func() vol.BlockNo { // around the borders of regions, some of which share a list
				return vol.BlockNo(r.Uint64N(3)*writerLists/2*regionBlocks + r.Uint64N(3*regionBlocks))
			}
			start := place()
			if r.IntN(50) == 0 {
				start = 0
			}
			length := 1 + vol.BlockNo(r.Uint64N(8))
			switch r.IntN(50) {
			case 0:
				length = wideGranules*granuleBlocks + 100
			case 1:
				length = 2 * writerLists * regionBlocks
			case 2, 3, 4, 5, 6:
				length = regionBlocks - 1 + vol.BlockNo(r.IntN(3))
			}
			h := &hold{start: start, end: start + length, exclusive: r.IntN(3) > 0, ready: make(chan struct{})}
			if h.exclusive && r.IntN(4) == 0 { // a clone
				h.from = place()
				h.to = h.from + 1 + vol.BlockNo(r.Uint64N(8))
			}
			if live[h] = true; r.IntN(8) == 0 {
				l.postpone(h)
			} else {
				l.acquire(h)
			}
		}
		if r.IntN(16) == 0 {
			l.admit(nil)
		}
		for h := range live {
			if h.granted && h.exclusive && r.IntN(64) == 0 {
				h.ready = make(chan struct{})
				l.postponeGranted([]*hold{h})
			}
		}
		for a := range live {
			if a.exclusive && a.end > a.start && l.clear(a.start, a.end) {
				t.Fatal("the filter says clear over a writer, or one who waits to write")
			}
			for b := range live {
				if a == b || !a.granted || !b.granted {
					continue
				}
				if (a.exclusive || b.exclusive) && a.start < b.end && b.start < a.end {
					t.Fatalf("[%d,%d) and [%d,%d) are both granted", a.start, a.end, b.start, b.end)
				}
				if b.exclusive && a.from < b.end && b.start < a.to {
					t.Fatalf("[%d,%d) is written while a clone reads [%d,%d)", b.start, b.end, a.from, a.to)
				}
			}
		}
		ahead, postponed := map[*hold]bool{}, 0
		for w := l.waiters.head; w != nil; w = w.next {
			if b := w.blocker; b == &l.gate {
				postponed++
			} else if !live[b] || !b.conflicts(w) || !b.granted && !ahead[b] {
				t.Fatalf("[%d,%d) waits for nothing", w.start, w.end)
			}
			ahead[w] = true
		}
		if postponed != l.postponed {
			t.Fatalf("%d are postponed, and %d counted", postponed, l.postponed)
		}
	}
}

// A release costs nothing for waiters that wait for another hold: their ranges are not looked at.
func TestRangeLockLeavesOtherWaiters(t *testing.T) {
	var l rangeLock
	write := func(block vol.BlockNo) *hold {
		h := &hold{start: block, end: block + 1, exclusive: true, ready: make(chan struct{})}
		l.acquire(h)
		return h
	}
	first, elsewhere := write(0), write(100)
	waiter, behind := write(0), write(100)
	waiter.end = waiter.start // whoever looks finds no conflict
	if l.release(elsewhere, nil); waiter.granted || !behind.granted {
		t.Errorf("granted: %t for the other block, %t for the same", waiter.granted, behind.granted)
	}
	if l.release(first, nil); !waiter.granted {
		t.Error("it waits although its blocker has left")
	}
}
