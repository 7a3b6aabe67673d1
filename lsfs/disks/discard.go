package disks

import "github.com/twinsan/twinsan/lsfs/format"

// Discarding says when a disk is told that a freed segment holds nothing any more.
type Discarding uint8

// With DiscardLater the disk is told by DiscardIdle, unless the segment is used again before.
const (
	DiscardNever Discarding = iota
	DiscardNow
	DiscardLater
)

// owed is the state of a discard that was put off. It is kept in RAM only.
type owed uint8

const (
	notOwed   owed = iota
	owedLater      // freed since the last DiscardIdle
	owedNow        // free since before it
)

// discardsAtOnce is the number of segments that are looked at for discards before those are freed.
const discardsAtOnce = 1024

// discard tells the disks which segments of [first, end) hold nothing any more. A disk may take milliseconds for each
// segment, so discard holds no lock meanwhile. The segments are freed after it: until then nothing new is written to
// them, and their disk stays in the pool.
func (t *Segments) discard(first, end int, number uint64, halted func() bool) {
	var list []uint32
	t.mu.RLock()
	for n := first; n < min(end, len(t.all)); n++ {
		if seg := &t.all[n]; seg.endsQuarantine(number) && seg.Used() == 0 {
			list = append(list, uint32(n))
		}
	}
	t.mu.RUnlock()
	for _, n := range list {
		if halted() {
			return // the segments stay in quarantine
		}
		t.tell(n)
	}
}

// tell discards a segment. This is only a hint: a disk that cannot discard loses nothing.
func (t *Segments) tell(n uint32) {
	d, off := t.Locate(format.MakeAddr(n, 0))
	_ = d.Discard(off, int64(t.Bytes))
}

// DiscardIdle makes up for the discards of segments that have stayed free since before its last call. It takes the
// lock itself, and ends when stop returns true. It must not run beside EndQuarantine.
func (t *Segments) DiscardIdle(stop func() bool) {
	if !t.owing {
		return // a large pool has millions of segments to look at
	}
	var owing []uint32
	for n, seg := range t.Scan() {
		if seg.owed != notOwed {
			owing = append(owing, n)
		}
	}
	t.owing = len(owing) > 0
	for _, n := range owing {
		if stop() {
			return
		}
		if t.recall(n) {
			t.tell(n)
			t.Change(func() { t.Release(n) })
		}
	}
}

// recall puts a free segment back into quarantine if its discard is due, and else makes it due for the next time.
//
// LIVE: nobody takes a segment in quarantine, so nothing is written to it until the discard has ended.
func (t *Segments) recall(n uint32) (due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	seg := &t.all[n]
	switch {
	case seg.state != SegmentFree || !t.DiskOf(n).open:
		seg.owed = notOwed
	case seg.owed == owedLater:
		seg.owed = owedNow
	case seg.owed == owedNow:
		t.unfree(n)
		seg.state, seg.owed = SegmentQuarantine, notOwed
		return true
	}
	return false
}
