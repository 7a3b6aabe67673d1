package disks

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// changeSegment takes a segment one random step on in its life.
func changeSegment(s *Segments, n uint32, rng *rand.Rand) {
	seg, at := s.At(n), format.MakeAddr(n, format.PageSize)
	switch seg.State() {
	case SegmentFree:
		s.Reserve(n)
	case SegmentNext:
		s.Open(n, uint8(rng.IntN(5)))
	case SegmentOpen, SegmentSealed:
		steps := []func(){
			func() { s.AddLive(at, 100) },
			func() { s.AddLive(at, -int32(seg.Live())) },
			func() { s.Correct(n, seg.Live(), 0) },
			func() { s.AddPages(n, format.PageSize) },
			func() { s.AddPages(n, -int32(seg.Pages())) },
			func() { s.Label(n, uint8(rng.IntN(5))) },
			func() { s.Seal(n, rng.Uint64N(1<<20)) },
		}
		steps[rng.IntN(len(steps))]()
	}
}

// checkCut compares the root of a cut, and the sums, with a look at each segment.
func checkCut(t *testing.T, p *pool, number uint64, halted bool) {
	t.Helper()
	var root format.Root
	var want Census
	p.segs.Cut(number, halted, &root)
	for n, seg := range p.segs.All() {
		free := seg.state == SegmentFree || seg.state == SegmentQuarantine && seg.cut < number && !halted
		if root.Live[n] != seg.live || root.Ages[n] != seg.age() || root.Free[n/8]&(1<<(n%8)) != 0 != free ||
			seg.state == SegmentSealed && seg.Used() == 0 {
			t.Fatalf("cut %d has missed segment %d: %+v", number, n, seg)
		}
		want.count(seg, 1)
	}
	if got := p.segs.Census(); got != want || got.Used != p.segs.Live() || got.Live != p.segs.Data() ||
		got.Returning != got.States[SegmentQuarantine] {
		t.Fatalf("cut %d: the census is %+v, want %+v", number, got, want)
	}
}

// TestCutsMissNoChange changes segments at random between cuts, while disks join and leave.
func TestCutsMissNoChange(t *testing.T) {
	m := machine{}
	m.add("a", 70)
	m.add("b", 9)
	m.add("c", 49)
	m.format(t, "a")
	p := m.start(t, "a")
	s, rng, freed := p.segs, rand.New(rand.NewPCG(1, 1)), 0
	for number := uint64(1); number < 600; number++ {
		if path := map[uint64]string{100: "b", 200: "c"}[number]; path != "" {
			if _, err := p.members.Add(t.Context(), path, NewDisk{}); err != nil {
				t.Fatal(err)
			}
		}
		if number == 100 {
			checkCut(t, p, number, false)
			p.disk("b").state = format.MemberDrained
			if err := p.members.expel(p.disk("b")); err != nil {
				t.Fatal(err)
			}
		}
		for range 40 {
			changeSegment(s, rng.Uint32N(s.Count()), rng)
		}
		if err := s.Verify(); err != nil {
			t.Fatal(err)
		}
		halted := rng.IntN(4) == 0
		checkCut(t, p, number, halted)
		before := s.Free()
		s.EndQuarantine(number, func() bool { return halted })
		freed += int(s.Free() - before)
		for s.AgeDiscards(); s.DiscardNext(); {
		}
	}
	if freed < 500 || s.Census().States[SegmentGone] != 9 {
		t.Errorf("%d segments were freed; %+v", freed, s.Census())
	}
}

// TestRestingSegmentsAreSkipped changes a segment behind the table's back. Only Verify looks at it.
func TestRestingSegmentsAreSkipped(t *testing.T) {
	m := machine{}
	m.add("a", 200)
	m.format(t, "a")
	p := m.start(t, "a")
	s := p.segs
	s.Resume(0, 1, 1, true)
	s.At(150).stream = 3
	if s.Verify() == nil {
		t.Error("Verify accepts a wrong ledger")
	}
	s.At(150).stream, s.At(150).pages = 0, format.PageSize
	if s.Verify() == nil {
		t.Error("Verify accepts a wrong census")
	}
	s.At(150).live = 5
	s.AddLive(format.MakeAddr(0, 1), 7)
	var root format.Root
	s.Cut(2, false, &root)
	if d := p.members.Disks()[0]; root.Live[150] != 0 || d.LiveBytes != 7 || d.FreeBytes != 199*format.SegmentMin {
		t.Errorf("the root has %d bytes of it; the disk is %+v", root.Live[150], d)
	}
	if left := slices.Collect(s.ledger.marked(0, 200)); len(left) > 0 {
		t.Errorf("the next cut looks at segments %d", left)
	}
}
