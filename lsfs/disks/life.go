package disks

import (
	"math/bits"

	"github.com/twinsan/twinsan/lsfs/format"
)

// Take takes the next free segment of a class, or of another class if that one has none. Disks take turns. On a disk it
// takes the lowest free segment, so that a sparse file stays small. It returns NoSegment if none is free.
func (t *Segments) Take(class Class) uint32 {
	if n := t.TakeOf(class); n != format.NoSegment {
		return n
	}
	for c := range classes {
		if n := t.TakeOf(c); n != format.NoSegment {
			t.Stray()
			return n
		}
	}
	return format.NoSegment
}

// TakeOf is Take for one class only.
func (t *Segments) TakeOf(class Class) uint32 {
	if t.freeOf[class].Load() == 0 {
		return format.NoSegment
	}
	disks := t.Disks()
	for range disks {
		d := disks[t.turn[class]%len(disks)]
		t.turn[class] = (t.turn[class] + 1) % len(disks)
		if d.Class != class || !d.open {
			continue
		}
		end := d.End()
		for n := d.low; n < end; {
			if w := t.free[n/64] >> (n % 64); w != 0 {
				n += uint32(bits.TrailingZeros64(w))
				if end <= n {
					break
				}
				d.low = n + 1
				t.Reserve(n)
				return n
			}
			n = (n/64 + 1) * 64
		}
		d.low = end
	}
	return format.NoSegment
}

// Reserve makes a segment the next one of the log or of a stream.
func (t *Segments) Reserve(n uint32) {
	t.unfree(n)
	t.all[n].state, t.all[n].owed = SegmentNext, notOwed
}

// Open makes a reserved segment the open one of a stream.
func (t *Segments) Open(n uint32, stream uint8) {
	t.all[n].state, t.all[n].stream = SegmentOpen, stream
}

// Seal ends the writing to a segment. written is the mean age of its contents.
func (t *Segments) Seal(n uint32, written uint64) {
	t.all[n].state, t.all[n].written = SegmentSealed, written
}

// Release makes a segment free.
func (t *Segments) Release(n uint32) {
	seg := &t.all[n]
	seg.state, seg.bad, seg.unread = SegmentFree, false, false
	seg.heat.Store(0)
	d := t.DiskOf(n)
	if !d.open {
		if !d.Lost() {
			t.idle.Add(1)
		}
		return
	}
	t.free[n/64] |= 1 << (n % 64)
	t.nFree.Add(1)
	t.freeOf[d.Class].Add(1)
	d.low = min(d.low, n)
}

// unfree takes a segment out of the free ones, if it is one of them.
func (t *Segments) unfree(n uint32) {
	if t.all[n].state != SegmentFree {
		return
	}
	d := t.DiskOf(n)
	if !d.open {
		t.idle.Add(-1)
		return
	}
	t.free[n/64] &^= 1 << (n % 64)
	t.nFree.Add(-1)
	t.freeOf[d.Class].Add(-1)
}

// Cut puts sealed segments without live bytes into quarantine, at the cut of checkpoint number. It enters all segments
// into the root of that checkpoint. With halted, no segment counts as free that was in use.
func (t *Segments) Cut(number uint64, halted bool, r *format.Root) {
	r.Live, r.Ages = sized(r.Live, len(t.all)), sized(r.Ages, len(t.all))
	r.Free = sized(r.Free, (len(t.all)+7)/8)
	clear(r.Free)
	for i := range t.all {
		seg := &t.all[i]
		r.Live[i] = seg.live
		if seg.state == SegmentSealed && seg.Used() == 0 {
			seg.state, seg.cut = SegmentQuarantine, number
		}
		// Mark the segments that are free once this checkpoint is durable: no start loads it earlier.
		if seg.state == SegmentFree || seg.state == SegmentQuarantine && seg.cut < number && !halted {
			r.Free[i/8] |= 1 << (i % 8)
		}
		r.Ages[i] = format.SegmentAge{Written: uint32(min(seg.written>>8, 1<<32-1)), Stream: seg.stream}
	}
}

// sized returns a list of n elements, in the memory of list if that has room.
func sized[T any](list []T, n int) []T {
	if n <= cap(list) {
		return list[:n]
	}
	return make([]T, n)
}

// EndQuarantine frees segments that entered quarantine at a cut before the one that is durable now, and returns their
// number. It takes the lock itself. It ends when halted returns true: then a count of references was too low, and no
// segment is reused until all counts are verified.
//
// LIVE: neither this checkpoint nor the one before names them, replay from either begins behind them, and no reader
// uses them.
func (t *Segments) EndQuarantine(number uint64, halted func() bool) (given int) {
	for first, more := 0, true; more; first += held {
		t.mu.Lock()
		end, halt := min(first+held, len(t.all)), halted()
		for n := first; n < end && !halt; n++ {
			seg := &t.all[n]
			if !seg.endsQuarantine(number) {
				continue
			}
			if seg.Used() != 0 {
				format.Invariant("LIVE", "segment %d in quarantine has %d live bytes", n, seg.Used())
			}
			t.Release(uint32(n))
			seg.owed, t.owing = owedLater, true
			given++
		}
		more = end < len(t.all) && !halt
		t.mu.Unlock()
	}
	return given
}

// endsQuarantine reports whether a segment can be freed when checkpoint number is durable.
func (seg *Segment) endsQuarantine(number uint64) bool {
	return seg.state == SegmentQuarantine && seg.cut < number && seg.readers.Load() == 0
}
