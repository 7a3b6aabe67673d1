package lsfs

import (
	"math/rand/v2"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// TestStreamsKeepApart: after much overwriting, what was moved stands in segments of the
// cold streams, and pages in theirs, and a start forgets none of it.
func TestStreamsKeepApart(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 40<<20)
	s := r.start()
	const blocks = 4000
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	rng := rand.New(rand.NewPCG(1, 9))
	want := make([]uint64, blocks)
	for n := uint64(1); n < 5*blocks; n++ {
		no := n - 1
		if n > blocks {
			no = rng.Uint64N(blocks / 4)
		}
		want[no] = n
		c.must(c.write(1, vol.Seq(n), vol.BlockNo(no), noise(n)))
	}
	count := func() (by [streamCold + coldStreams]int) {
		s.mu.RLock()
		defer s.mu.RUnlock()
		for i, seg := range s.segs.All() {
			if seg.State() == disks.SegmentSealed && seg.Used() > 0 {
				by[seg.Stream()]++
				if seg.Live() > 0 && seg.Stream() == streamPages || seg.Pages() > 0 && seg.Stream() != streamPages {
					t.Errorf("segment %d of stream %d has %d bytes of blocks, %d of pages", i, seg.Stream(), seg.Live(),
						seg.Pages())
				}
			}
		}
		return by
	}
	if by := count(); by[streamPages] == 0 || by[streamCold] == 0 {
		t.Errorf("segments of streams: %v", by)
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	before := count()
	mustClose(t, s)
	s = r.start()
	after := count()
	for i := range before {
		if i >= streamCold && after[i] < before[i] {
			t.Errorf("segments of streams: %v, after a start %v", before, after)
		}
	}
	mustEqualAs(t, s.Volume(1), want, noise)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestReplayFindsStreams: a free segment keeps its old label in the root. If it is filled after the checkpoint, replay
// must give it the right label. Otherwise its blocks may never be packed.
func TestReplayFindsStreams(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 64<<20, 64<<20).stripeOften()
	s := r.start()
	defer mustClose(t, s)
	const writes, blocks = 40, 8 * 40
	mustCreate(t, s, 1, blocks+200)
	s.segs.Change(func() {
		for n, seg := range s.segs.All() {
			if seg.State() == disks.SegmentFree || seg.State() == disks.SegmentNext {
				s.segs.Label(n, streamPacked)
			}
		}
	})
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	stripeNext(s)
	pourAtOnce(t, s, writes)
	c := newClient(t, s)
	for i := range uint64(200) {
		c.must(c.write(1, vol.Seq(writes+1+i), vol.BlockNo(blocks+i), noise(blocks+i)))
	}
	s.rooms().cleaner.empty(addrOf(t, s, blocks+100).Segment(), toClean)

	again := r.crash(devicetest.CrashOptions{Keep: 1}).start()
	defer mustClose(t, again)
	labelOf := func(s *Store, no vol.BlockNo) (stream uint8) {
		n := addrOf(t, s, no).Segment()
		s.segs.Inspect(func() { stream = s.segs.At(n).Stream() })
		return stream
	}
	if len(stripeDisks(s)) == 0 || labelOf(s, blocks+100) != streamCold {
		t.Fatal("the test needs stripes and moved blocks")
	}
	for no := range vol.BlockNo(blocks + 200) {
		if got, want := labelOf(again, no), labelOf(s, no); got != want {
			t.Fatalf("block %d is in stream %d, and was in %d", no, got, want)
		}
	}
}
