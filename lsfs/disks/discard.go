package disks

import "github.com/twinsan/twinsan/lsfs/format"

// A discard tells a disk that a freed segment holds nothing any more. It is only a hint, so the discards that are owed
// are kept in RAM only. One goroutine calls EndQuarantine, AgeDiscards and DiscardNext; each takes the lock itself.

// owed is the state of the discard of a free segment.
type owed uint8

const (
	notOwed   owed = iota
	owedLater      // freed since the last AgeDiscards
	owedNow        // free since before it
)

// AgeDiscards makes the discards of those segments due that have stayed free since before its last call.
func (t *Segments) AgeDiscards() {
	if !t.owing {
		return // a large pool has millions of segments to look at
	}
	t.owing, t.due = false, nil
	for n, seg := range t.Scan() {
		if seg.owed == owedNow {
			t.due = append(t.due, n)
		}
		if seg.owed != notOwed {
			seg.owed, t.owing = owedNow, true
		}
	}
}

// DiscardNext does one discard that is due, and says whether it found one. A disk may take milliseconds for it, so
// DiscardNext holds no lock meanwhile.
func (t *Segments) DiscardNext() bool {
	for len(t.due) > 0 {
		n := t.due[0]
		if t.due = t.due[1:]; t.recall(n) {
			d, off := t.Locate(format.MakeAddr(n, 0))
			_ = d.Discard(off, int64(t.Bytes)) // a disk that cannot discard loses nothing
			t.Change(func() { t.Release(n) })
			return true
		}
	}
	return false
}

// recall puts a segment back into quarantine for its discard, unless it was used since that became due.
//
// LIVE: nobody takes a segment in quarantine, so nothing is written to it until the discard has ended.
func (t *Segments) recall(n uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	seg := &t.all[n]
	if seg.owed != owedNow {
		return false
	}
	seg.owed = notOwed
	if seg.state != SegmentFree || !t.DiskOf(n).open {
		return false
	}
	t.unfree(n)
	t.setState(n, SegmentQuarantine)
	return true
}
