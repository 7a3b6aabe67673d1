package lsfs

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestScanOfLargeFlash: a large flash is scanned once for several victims. They and the counts are those of a scan for
// each.
func TestScanOfLargeFlash(t *testing.T) {
	t.Parallel()
	const scale, taken = 2, 9
	for name, live := range map[string]int32{"the emptiest": 0, "the coldest": format.SegmentMax / 2} {
		segs := unevenSegments(t, scale*scanSegments)
		for n := range segs.Count() {
			segs.AddLive(format.MakeAddr(n, 1), live)
			segs.Seal(n, uint64(n*4099%segs.Count()))
		}
		var f flashScan
		scans := 0
		for i := range taken {
			if f.renew(segs, 0); f.reuses == scale {
				scans++
			}
			want := scanFlash(segs, 0, pagePass{})
			n := f.victim(false)
			if n != want.victim(false) || f.waiting+f.emptying != int32(i) {
				t.Fatalf("%s: victim %d is segment %d, want %d: %+v", name, i, n, want.victim(false), f)
			}
			segs.At(n).Clean(1)
		}
		if scans != taken/(scale+1) {
			t.Errorf("%s: %d scans", name, scans)
		}
		f.renew(segs, 0)
		if f.renew(segs, 1); f.waiting+f.emptying != 0 {
			t.Errorf("%s: after a checkpoint: %+v", name, f)
		}
	}
}

// TestDemotionOrder: nearly empty segments leave the flash first, then those read least, and of these the oldest.
func TestDemotionOrder(t *testing.T) {
	t.Parallel()
	const half = format.SegmentMax / 2
	order := []struct {
		live    int32
		reads   int
		written uint64
	}{{half / 4, 100, 9}, {half, 0, 1 << 40}, {half, 3, 7}, {half, 2, 8}}
	segs := unevenSegments(t, uint32(len(order)))
	segment := func(i int) uint32 { return uint32(len(order) - 1 - i) } // a tie would go to the lowest
	for i, x := range order {
		segs.AddLive(format.MakeAddr(segment(i), 1), x.live)
		segs.Seal(segment(i), x.written)
		for range x.reads {
			segs.CountRead(segment(i))
		}
	}
	var f flashScan
	for i := range order {
		if f.renew(segs, 0); f.victim(false) != segment(i) {
			t.Fatalf("victim %d is segment %d, want %d", i, f.victim(false), segment(i))
		}
		segs.At(segment(i)).Clean(1)
	}
}
