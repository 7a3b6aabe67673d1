package lsfs

import (
	"math/bits"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// flashScan is the result of a look at all segments on flash: which to empty next, and how many can become free.
type flashScan struct {
	size uint32 // of a segment

	waiting  int32 // segments that checkpoints alone will free
	emptying int32 // segments that a mover has
	gain     int64 // bytes that emptying all candidates would free

	coldest  uint32 // of the segments with blocks: read least, and of several such the oldest
	heat     int
	written  uint64
	emptiest uint32
	used     uint32 // bytes of emptiest
}

// scanFlash looks at the flash, when checkpoint done is the newest durable one.
func scanFlash(segs *disks.Segments, done uint64) flashScan {
	f := flashScan{size: segs.Bytes, coldest: format.NoSegment, emptiest: format.NoSegment, used: segs.Bytes}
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
			case seg.Live() == 0 && f.size/4*3 < seg.Pages(): // moving them would free too little
			case seg.Cleanable(done):
				f.consider(n, seg)
			}
		}
	}
	return f
}

// consider adds a candidate. Its blocks would leave the flash, and its pages would stay.
func (f *flashScan) consider(n uint32, seg *disks.Segment) {
	f.gain += int64(f.size - seg.Pages())
	if seg.Used() < f.used {
		f.emptiest, f.used = n, seg.Used()
	}
	heat := bits.Len32(seg.Heat())
	colder := f.coldest == format.NoSegment || heat < f.heat || heat == f.heat && seg.Written() < f.written
	if seg.Live() > 0 && colder {
		f.coldest, f.heat, f.written = n, heat, seg.Written()
	}
}

// victim returns the segment to empty next, or NoSegment. It is the emptiest segment if less than a quarter of it is
// live, and else the coldest. With need, and no blocks left on flash, it is the emptiest segment of pages. The cleaner
// would leave that alone: its bound of garbage is a part of the whole pool, and often exceeds the size of the flash.
func (f *flashScan) victim(need bool) uint32 {
	if f.used < f.size/4 || need && f.coldest == format.NoSegment {
		return f.emptiest
	}
	return f.coldest
}
