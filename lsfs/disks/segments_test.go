package disks

import (
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestLifeOfASegment follows a segment from free to free. It is not given out again before two checkpoints are durable,
// while somebody reads it, or while reference counts are in doubt.
func TestLifeOfASegment(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.format(t, "a")
	p := m.start(t, "a")
	s, halted := p.segs, false
	free := s.Free()
	n := s.Take(Flash)
	at, seg := format.MakeAddr(n, format.PageSize), s.At(n)
	is := func(want SegmentState, more int32) {
		t.Helper()
		if seg.State() != want || s.Free() != free-more {
			t.Fatalf("the segment is %v and %d of %d are free, want %v and %d", seg.State(), s.Free(), free, want, free-more)
		}
	}
	is(SegmentNext, 1)
	s.Open(n, 3)
	s.AddLive(at, 100)
	s.AddPages(n, format.PageSize)
	is(SegmentOpen, 1)
	s.Seal(n, 77)
	seg.SetMeanBlock(25)
	if !seg.Cleanable(0) || seg.Returning() || s.Data() != 100 || s.Live() != 100+format.PageSize || seg.Written() != 77 {
		t.Fatalf("%+v", seg)
	}
	var root format.Root
	s.Cut(1, false, &root)
	is(SegmentSealed, 1)
	if root.Live[n] != 100 || root.Ages[n].Stream != 3 || root.Free[n/8]&(1<<(n%8)) != 0 {
		t.Errorf("the root has %d live bytes of stream %d", root.Live[n], root.Ages[n].Stream)
	}
	s.AddLive(at, -100)
	s.AddPages(n, -format.PageSize)
	if seg.Cleanable(0) || !seg.Returning() {
		t.Error("an empty segment is to be cleaned")
	}
	end := func(number uint64) (freed int32) {
		before := s.Free()
		s.EndQuarantine(number, func() bool { return halted })
		return s.Free() - before
	}
	s.Cut(2, false, &root)
	if end(2) != 0 {
		t.Error("free although the checkpoint before names it")
	}
	is(SegmentQuarantine, 1)
	if s.Detained() {
		t.Error("detained without a reader")
	}
	s.Hold(at)
	s.Cut(3, false, &root)
	if root.Free[n/8]&(1<<(n%8)) == 0 {
		t.Error("a start from this checkpoint would not find the segment free")
	}
	if end(3) != 0 || !s.Detained() {
		t.Error("not detained although somebody reads it")
	}
	s.LetGo(at)
	if halted = true; end(3) != 0 {
		t.Error("free although reference counts are in doubt")
	}
	if halted = false; end(3) != 1 {
		t.Error("not free")
	}
	if seg.MeanBlock() != 0 {
		t.Error("the next content is judged by the blocks of the last")
	}
	is(SegmentFree, 0)
}

// TestTakeTurns: disks of the wanted class take turns, the lowest segments first. The other class helps out.
func TestTakeTurns(t *testing.T) {
	m := machine{}
	m.add("a", 20)
	m.add("b", 20)
	m.add("c", 2)
	err := Format(t.Context(), FormatConfig{Key: testKey, Devices: []string{"a", "b", "c"},
		Classes: []Class{Flash, Flash, Capacity}, OpenDevice: m.open, SegmentBytes: format.SegmentMin})
	if err != nil {
		t.Fatal(err)
	}
	s := m.start(t, "c", "b", "a").segs
	if !s.Tiered() || s.LogClass() != Flash || s.FreeOf(Capacity) != 2 {
		t.Fatalf("%d segments of class capacity", s.FreeOf(Capacity))
	}
	got := []uint32{s.Take(Flash), s.Take(Flash), s.Take(Flash), s.Take(Capacity), s.Take(Capacity)}
	if !slices.Equal(got, []uint32{0, 20, 1, 40, 41}) || s.Strayed() {
		t.Errorf("took %d", got)
	}
	if n := s.TakeOf(Capacity); n != format.NoSegment {
		t.Errorf("took %d of a class without free segments", n)
	}
	if n := s.Take(Capacity); n != 21 || !s.Strayed() || s.Strayed() {
		t.Errorf("took %d in the place of one of class capacity", n)
	}
	s.Release(20)
	if n := []uint32{s.Take(Flash), s.Take(Flash)}; !slices.Equal(n, []uint32{2, 20}) {
		t.Errorf("took %d, after 20 was released", n)
	}
}

// TestLoad: a start finds the segments as the root has them, corrected by what the log went through since.
func TestLoad(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.format(t, "a")
	s := m.start(t, "a").segs
	for n := range uint32(5) {
		s.Reserve(n)
		s.Open(n, uint8(n))
		s.Seal(n, uint64(n)<<8)
	}
	s.AddLive(format.MakeAddr(1, 1), 30)
	s.AddLive(format.MakeAddr(4, 1), 20)
	var root format.Root
	s.Cut(1, false, &root)
	s.ledger = ledger{} // the root keeps the lists
	for range 2 {       // the second time after a reset, as when a start falls back to another checkpoint
		s.Reset()
		if err := s.Load(&root); err != nil {
			t.Fatal(err)
		}
		if s.Free() != 25 || s.Data() != 50 {
			t.Fatalf("%d segments are free, %d bytes live", s.Free(), s.Data())
		}
		s.Claim(6, 1)
		s.Visit(4, 2) // it has blocks, and keeps its label
		s.Visit(7, 3)
		s.Visit(7, 2)
		s.Resume(8, 900, 1, true)
	}
	want := map[uint32]SegmentState{0: SegmentQuarantine, 1: SegmentSealed, 2: SegmentQuarantine, 6: SegmentQuarantine,
		7: SegmentSealed, 8: SegmentNext, 9: SegmentFree}
	for n, state := range want {
		if got := s.At(n).State(); got != state {
			t.Errorf("segment %d is %v, want %v", n, got, state)
		}
	}
	if s.Free() != 22 || s.At(1).Written() != 1<<8 || s.At(7).Written() != 900 || s.At(1).Stream() != 1 {
		t.Errorf("%d free, ages %d and %d", s.Free(), s.At(1).Written(), s.At(7).Written())
	}
	if s.At(4).Stream() != 4 || s.At(7).Stream() != 3 {
		t.Errorf("labels %d and %d", s.At(4).Stream(), s.At(7).Stream())
	}
	root.Live[1], s.At(1).state = 50, SegmentGone
	if err := s.Load(&root); err == nil {
		t.Error("a root with live bytes on no disk is taken")
	}
}

// TestScanRound: a scan visits each segment of its disk once and no other, wherever it is told to begin.
func TestScanRound(t *testing.T) {
	m := machine{}
	for _, path := range []string{"a", "b", "c"} {
		m.add(path, 20)
	}
	m.format(t, "a", "b", "c")
	s := m.start(t, "a", "b", "c").segs
	d := s.Disks()[1]
	for from, first := range map[uint32]uint32{0: d.First, d.First + 5: d.First + 5, d.End() + 5: d.First} {
		var got, want []uint32
		for n := range s.ScanRound(d, from) {
			got = append(got, n)
		}
		for i := range d.Count {
			want = append(want, d.First+(first-d.First+i)%d.Count)
		}
		if !slices.Equal(got, want) {
			t.Errorf("from %d: %v, want %v", from, got, want)
		}
	}
}
