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
	return t.TakeOn(class, func(*Disk) bool { return true })
}

// TakeOn is TakeOf for the disks for which allowed returns true.
func (t *Segments) TakeOn(class Class, allowed func(*Disk) bool) uint32 {
	if t.freeOf[class].Load() == 0 {
		return format.NoSegment
	}
	disks := t.Disks()
	for range disks {
		d := disks[t.turn[class]%len(disks)]
		t.turn[class] = (t.turn[class] + 1) % len(disks)
		if d.Class != class || !d.open || !allowed(d) {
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
	t.setState(n, SegmentNext)
	t.all[n].owed = notOwed
}

// Open makes a reserved segment the open one of a stream.
func (t *Segments) Open(n uint32, stream uint8) {
	t.setState(n, SegmentOpen)
	t.Label(n, stream)
}

// Label sets the stream to which the contents of a segment belong.
func (t *Segments) Label(n uint32, stream uint8) {
	t.all[n].stream = stream
	t.ledger.mark(n)
}

// Seal ends the writing to a segment. written is the mean age of its contents.
func (t *Segments) Seal(n uint32, written uint64) {
	t.setState(n, SegmentSealed)
	t.all[n].written = written
}

// Release makes a segment free.
func (t *Segments) Release(n uint32) {
	t.setState(n, SegmentFree)
	seg := &t.all[n]
	seg.bad, seg.unread, seg.mean, seg.leaves = false, false, 0, 0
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

// Cut puts sealed segments without live bytes into quarantine, at the cut of checkpoint number. It gives the root of
// that checkpoint its lists of all segments, which are valid until the next cut. With halted, no segment counts as free
// that was in use.
func (t *Segments) Cut(number uint64, halted bool, r *format.Root) {
	for n := range t.ledger.marked(0, len(t.all)) {
		seg := &t.all[n]
		t.quarantine(n, number)
		// A segment counts as free if it is so once this checkpoint is durable: no start loads it earlier.
		t.ledger.enter(n, seg, seg.state == SegmentQuarantine && seg.cut < number && !halted)
	}
	r.Live, r.Ages, r.Free = t.ledger.live, t.ledger.ages, t.ledger.free
}

// quarantine begins the quarantine of a segment at a cut, if it is sealed and has no live bytes.
func (t *Segments) quarantine(n uint32, cut uint64) {
	if seg := &t.all[n]; seg.state == SegmentSealed && seg.Used() == 0 {
		t.setState(n, SegmentQuarantine)
		seg.cut = cut
	}
}

// EndQuarantine frees the segments that were quarantined before the cut of checkpoint number, which is now durable. It
// takes the lock itself. It stops when halted returns true: then a count of references was too low, and no segment is
// reused until all counts are verified.
//
// LIVE: neither this checkpoint nor the one before names them, replay from either begins behind them, and no reader
// uses them.
func (t *Segments) EndQuarantine(number uint64, halted func() bool) {
	for first, more := 0, true; more; first += held {
		t.mu.Lock()
		end, halt := min(first+held, len(t.all)), halted()
		for n := range t.ledger.marked(first, end) {
			seg := &t.all[n]
			if halt || !seg.endsQuarantine(number) {
				continue
			}
			if seg.Used() != 0 {
				format.Invariant("LIVE", "segment %d in quarantine has %d live bytes", n, seg.Used())
			}
			t.Release(n)
			seg.owed, t.owing = owedLater, true
		}
		more = end < len(t.all) && !halt
		t.mu.Unlock()
	}
}

// Detained says whether readers keep some segment in quarantine. It takes the lock itself.
func (t *Segments) Detained() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for n := range t.ledger.marked(0, len(t.all)) {
		if seg := &t.all[n]; seg.state == SegmentQuarantine && seg.readers.Load() != 0 {
			return true
		}
	}
	return false
}

// endsQuarantine reports whether a segment can be freed when checkpoint number is durable.
func (seg *Segment) endsQuarantine(number uint64) bool {
	return seg.state == SegmentQuarantine && seg.cut < number && seg.readers.Load() == 0
}
