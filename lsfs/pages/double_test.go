package pages

import "testing"

// TestDoublesPart: small checkpoints write each page of patches beside its double. Later ones move the double, once.
func TestDoublesPart(t *testing.T) {
	x := newPatching(t, 200)
	moves, double := 0, x.disk.next
	for i := range 100 {
		for range 10 {
			x.set(x.rng.Uint64N(x.leaves<<EntryShift), true)
		}
		x.checkpoint(func() {})
		now := x.Patches.Double(x.Patches.number(0))
		if now != double && i > 25 { // the first page is full
			moves++
		}
		double = now
	}
	if at := x.Patches.pages[0].at.Addr; moves != 1 || double < at+apartBytes {
		t.Errorf("the page stands at %x, its double at %x after %d moves", at, double, moves)
	}
}

// TestSinglePatchesAreFolded: patches do not stay if a start finds no device for their double.
func TestSinglePatchesAreFolded(t *testing.T) {
	x := newPatching(t, 100)
	x.set(1, true)
	x.checkpoint(func() {})
	delete(x.disk.pages, x.Patches.Double(x.Patches.number(0)))
	loaded, err := load(x.disk.memory, x.cut)
	x.must(err)
	x.Close()
	x.use(loaded)
	if x.fold(); x.Patches.Pages() > 0 || x.Patches.Double(x.Patches.number(0)) != 0 {
		t.Errorf("%d pages have patches, and the directory is %v", x.Patches.Pages(), x.Directory())
	}
	x.mustHold(x.Pager, x.tree, x.want)
}
