package lsfs

import (
	"math/bits"
	"slices"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// flashScan is the result of a look at all segments on flash: which to empty next, and how many can become free.
type flashScan struct {
	segs   *disks.Segments
	done   uint64 // the newest durable checkpoint at the time of the scan
	reuses int    // calls of renew that may still do without a scan
	pass   pagePass

	waiting  int32 // segments that checkpoints alone will free
	emptying int32 // segments that a mover has
	gain     int64 // bytes that emptying all candidates would free

	coldest  []victim // of the segments with blocks: read least, and of several such the oldest
	emptiest []victim
}

// scanFlash looks at the flash, when checkpoint done is the newest durable one. It leaves out the segments that the
// pass spares.
func scanFlash(segs *disks.Segments, done uint64, pass pagePass) flashScan {
	f := flashScan{segs: segs, done: done, reuses: int(segs.ActiveOf(disks.Flash) / scanSegments), pass: pass}
	cold, empty := newRanking(1+f.reuses), newRanking(1+f.reuses)
	for _, d := range segs.Disks() {
		if d.Class != disks.Flash {
			continue
		}
		for n, seg := range segs.ScanDisk(d) {
			switch {
			case !d.InUse():
			case seg.Returning(), seg.State() == disks.SegmentSealed && seg.Cleaned(done):
				f.waiting++
			case seg.Emptying():
				f.emptying++
			case seg.Live() == 0 && segs.Bytes/4*3 < seg.Pages(): // moving them would free too little
			case pass.sparesOnFlash() && pass.wrote(seg):
			case seg.Cleanable(done):
				f.gain += int64(segs.Bytes - seg.Pages()) // its blocks would leave the flash, and its pages would stay
				if empty.add(n, -float64(seg.Used())); seg.Live() > 0 {
					cold.add(n, coldScore(seg))
				}
			}
		}
	}
	f.coldest, f.emptiest = cold.best(), empty.best()
	return f
}

// coldScore ranks segments by the power of two of their heat, and then by their age. Ages have fewer than 46 bits.
func coldScore(seg *disks.Segment) float64 {
	return -float64(int64(bits.Len32(seg.Heat()))<<46 + int64(seg.Written()))
}

// renew brings f up to date. A large flash is scanned only at some calls, and after each checkpoint. The calls in
// between count the candidates that have been taken since.
func (f *flashScan) renew(segs *disks.Segments, done uint64) {
	if f.reuses == 0 || f.done != done {
		*f = scanFlash(segs, done, f.pass)
		return
	}
	f.reuses--
	var taken []uint32
	gone := func(v victim) bool {
		if segs.At(v.segment).Cleanable(done) && segs.DiskOf(v.segment).InUse() {
			return false
		}
		taken = append(taken, v.segment)
		return true
	}
	segs.Inspect(func() {
		f.coldest, f.emptiest = slices.DeleteFunc(f.coldest, gone), slices.DeleteFunc(f.emptiest, gone)
	})
	slices.Sort(taken)
	f.emptying += int32(len(slices.Compact(taken)))
}

// victim returns the segment to empty next, or NoSegment. It is the emptiest segment if less than a quarter of it is
// live, and else the coldest. With need, and no blocks left on flash, it is the emptiest segment of pages. The cleaner
// would leave that alone: its bound of garbage is a part of the whole pool, and often exceeds the size of the flash.
func (f *flashScan) victim(need bool) uint32 {
	switch {
	case len(f.emptiest) > 0 && (-f.emptiest[0].score < float64(f.segs.Bytes/4) || need && len(f.coldest) == 0):
		return f.emptiest[0].segment
	case len(f.coldest) > 0:
		return f.coldest[0].segment
	}
	return format.NoSegment
}
