package replication

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/vol"
)

// hold is a range of blocks that an operation has locked or waits for. Every sequenced write holds its
// blocks exclusively until it has committed (W1); slow reads and resyncs hold theirs shared.
//
// A snapshot, and a clone inside one volume, have a second range, their source, which they hold shared.
// Both ranges are granted at the same moment. Taken one after the other they could deadlock with another
// clone, or with any other operation that waits for both ranges.
//
// Operations are sequenced only inside exclusive holds: a planned move waits for no others (M6).
type hold struct {
	start, end vol.BlockNo // half open
	from, to   vol.BlockNo // half open, shared; empty but for clones and snapshots
	exclusive  bool
	granted    bool
	waited     bool          // it was not granted at once
	work       *work         // sequenced when granted; nil: ready is closed
	ready      chan struct{} // closed when granted
	term       uint64        // Volume.term when the lock was requested
	prev, next *hold
}

// conflicts returns true if the two must not be granted together.
func (h *hold) conflicts(o *hold) bool {
	return (h.exclusive || o.exclusive) && h.start < o.end && o.start < h.end ||
		o.exclusive && h.from < o.end && o.start < h.to ||
		h.exclusive && o.from < h.end && h.start < o.to
}

type holdList struct{ head, tail *hold }

func (l *holdList) push(h *hold) {
	h.prev, h.next = l.tail, nil
	if l.tail != nil {
		l.tail.next = h
	} else {
		l.head = h
	}
	l.tail = h
}

func (l *holdList) remove(h *hold) {
	if h.prev != nil {
		h.prev.next = h.next
	} else {
		l.head = h.next
	}
	if h.next != nil {
		h.next.prev = h.prev
	} else {
		l.tail = h.prev
	}
	h.prev, h.next = nil, nil
}

// The filter counts exclusive holders and waiters, by hash of 64 KiB granule. So in the usual case,
// without any nearby, one load decides: no list is walked, and cached reads need no mutex.
const (
	granuleBlocks = 16
	filterSize    = 4096 // power of two
	wideGranules  = 256  // longer holds count in wide instead
)

// rangeLock is the lock table of one volume. The volume's mutex guards everything except the filter.
// Waiters with overlapping ranges are served in order.
type rangeLock struct {
	filter  [filterSize]atomic.Int32
	wide    atomic.Int32
	holders holdList
	waiters holdList
	shared  int // holders with a range that is not exclusive
	alone   int // exclusive holders
}

func slot(granule uint64) uint64 { return (granule * 0x9e3779b97f4a7c15) >> 52 }

func granules(start, end vol.BlockNo) (first, last uint64) {
	return uint64(start) / granuleBlocks, (uint64(end) + granuleBlocks - 1) / granuleBlocks
}

// clear returns true if no part of [start, end) is held exclusively or waited for. It may return false
// although the range is clear. It needs no lock.
//
// Waiters count as well: a waiting write will take effect, even if its initiator has lost the path. A
// read by that initiator through another path must not return older data (Z3).
func (l *rangeLock) clear(start, end vol.BlockNo) bool {
	if l.wide.Load() != 0 {
		return false
	}
	first, last := granules(start, end)
	if last-first > wideGranules {
		return false
	}
	for ; first < last; first++ {
		if l.filter[slot(first)].Load() != 0 {
			return false
		}
	}
	return true
}

func (l *rangeLock) count(h *hold, d int32) {
	if !h.exclusive || h.from < h.to {
		l.shared += int(d)
	}
	if h.exclusive {
		l.alone += int(d)
	}
}

// mark adds h to the filter (d is 1) or removes it (-1).
func (l *rangeLock) mark(h *hold, d int32) {
	if !h.exclusive {
		return
	}
	first, last := granules(h.start, h.end)
	if last-first > wideGranules {
		l.wide.Add(d)
		return
	}
	for ; first < last; first++ {
		l.filter[slot(first)].Add(d)
	}
}

func (l *rangeLock) free(h *hold, waiters *hold) bool {
	if l.shared > 0 && h.exclusive || !l.clear(h.start, h.end) || h.from < h.to && !l.clear(h.from, h.to) {
		for o := l.holders.head; o != nil; o = o.next {
			if o.conflicts(h) {
				return false
			}
		}
	}
	for o := l.waiters.head; o != nil && o != waiters; o = o.next {
		if o.conflicts(h) {
			return false
		}
	}
	return true
}

// idle returns true if no operation that writes holds a range or waits to be sequenced.
func (l *rangeLock) idle() bool {
	if l.alone > 0 {
		return false
	}
	for h := l.waiters.head; h != nil; h = h.next {
		if h.work != nil {
			return false
		}
	}
	return true
}

// acquire grants h now and returns true, or queues it. A queued h is granted later: that closes
// h.ready, or passes h.work to the function given to release.
func (l *rangeLock) acquire(h *hold) bool {
	free := l.free(h, nil)
	l.mark(h, 1)
	if free {
		l.grant(h)
		return true
	}
	h.granted, h.waited = false, true
	l.waiters.push(h)
	return false
}

func (l *rangeLock) grant(h *hold) {
	h.granted = true
	l.count(h, 1)
	l.holders.push(h)
}

// release removes h, granted or waiting, and calls next for the work of every waiter that can be
// granted now.
func (l *rangeLock) release(h *hold, next func(*work)) {
	l.leave(h)
	l.rescan(next)
}

// leave is release without granting waiters.
func (l *rangeLock) leave(h *hold) {
	l.mark(h, -1)
	if !h.granted {
		l.waiters.remove(h)
		return
	}
	l.holders.remove(h)
	l.count(h, -1)
	h.granted = false
}

// rescan grants all waiters that can be granted now, in order.
func (l *rangeLock) rescan(next func(*work)) {
	for w := l.waiters.head; w != nil; {
		following := w.next
		if l.free(w, w) {
			l.waiters.remove(w)
			l.grant(w)
			if w.work != nil {
				next(w.work)
			} else {
				close(w.ready)
			}
		}
		w = following
	}
}
