package disks

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// withPlots returns a table with so many plots, and three open segments.
func withPlots(t *testing.T, plots int64) *Segments {
	m := machine{}
	m.add("a", 64)
	m.format(t, "a")
	s, want := m.start(t, "a").segs, plots*(format.SegmentMin/format.PageSize/8+plotOverhead)
	if ram := s.KeepGraves(want + 1); ram != want {
		t.Fatalf("%d plots take %d bytes", plots, ram)
	}
	for n := range uint32(3) {
		s.Reserve(n)
		s.Open(n, 0)
	}
	return s
}

// TestGravesOfNeighbours: among packed blocks, a grave belongs to the dead one alone.
func TestGravesOfNeighbours(t *testing.T) {
	blocks := []struct {
		at    uint32
		n     uint16
		grave bool
	}{{4096, 4096, true}, {8192, 1, true}, {8193, 4095, false}, {12288, 3000, true}, {15288, 1097, true},
		{16385, 10, false}, {format.SegmentMin - 10, 10, false}}
	for _, dead := range blocks {
		s := withPlots(t, 1)
		s.Bury(format.MakeAddr(1, dead.at), dead.n)
		for _, b := range blocks {
			if got := s.Graves(1).Of(format.MakeAddr(1, b.at), b.n); got != (b == dead && b.grave) {
				t.Errorf("%v has died, and the grave of %v is %v", dead, b, got)
			}
		}
	}
}

// TestPlotsGoRound: a segment beyond the bound has no graves, until an empty one returns its plot.
func TestPlotsGoRound(t *testing.T) {
	s := withPlots(t, 2)
	bury := func(n uint32) { s.Bury(format.MakeAddr(n, n*format.PageSize), format.PageSize) }
	expect := func(want [3]byte) {
		t.Helper()
		var got [3]byte
		for n := range got {
			copy(got[n:n+1], s.Graves(uint32(n)))
		}
		if got != want {
			t.Errorf("graves %03b, want %03b", got, want)
		}
	}
	for n := range uint32(3) {
		bury(n)
		s.Seal(n, 0)
	}
	expect([3]byte{1, 2, 0})
	s.quarantine(0, 1)
	bury(2)
	expect([3]byte{0, 2, 4})
}
