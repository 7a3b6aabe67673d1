package disks

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
)

// TestDiscardWhatStayedFree: of three freed segments one is in use again when its discard is due, and one was used and
// freed again. Only the third is discarded; the second follows when it has stayed free as long.
func TestDiscardWhatStayedFree(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.format(t, "a")
	s, cuts := m.start(t, "a").segs, uint64(0)
	free := func(segments ...uint32) {
		for _, n := range segments {
			s.Seal(n, 0)
		}
		for range 2 {
			cuts++
			s.Cut(cuts, false, new(format.Root))
			s.EndQuarantine(cuts, func() bool { return false })
		}
	}
	expect := func(want int) {
		t.Helper()
		before, were := m["a"].Counts(devicetest.Discard), s.Free()
		for s.DiscardNext() {
		}
		if got := m["a"].Counts(devicetest.Discard) - before; got != want || s.Free() != were {
			t.Fatalf("%d discards, want %d; %d of %d segments are still free", got, want, s.Free(), were)
		}
	}
	free(s.Take(Flash), s.Take(Flash), s.Take(Flash))
	s.AgeDiscards()
	expect(0)
	s.AgeDiscards()
	s.Take(Flash)
	free(s.Take(Flash))
	expect(1)
	s.AgeDiscards()
	expect(0)
	s.AgeDiscards()
	expect(1)
}
