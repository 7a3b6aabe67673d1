package replication

import (
	"cmp"
	"slices"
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
// Two writes may hold a block together if it is an edge of both, and the earlier one has passed its edges on (W7).
//
// Operations are sequenced only inside exclusive holds: a planned move waits for no others (M6).
type hold struct {
	start, end vol.BlockNo // half open
	from, to   vol.BlockNo // half open, shared; empty but for clones and snapshots
	edges      edges       // of a partial write
	exclusive  bool
	passed     bool // its write has a number, and rangeLock.passed has its edges
	granted    bool
	waited     bool          // it was not granted at once
	confirmed  bool          // its sender has answered since it was first granted (Z1)
	blocks     bool          // it is or was the blocker of a waiter
	blocker    *hold         // of a waiter: one that it conflicts with; nil: that has left
	work       *work         // sequenced when granted; nil: ready is closed
	ready      chan struct{} // closed when granted
	term       uint64        // Volume.term when the lock was requested
	prev, next *hold
}

// bytes returns the length of the range.
func (h *hold) bytes() int { return int(h.end-h.start) * blockSize }

// conflicts returns true if the two must not be granted together.
func (h *hold) conflicts(o *hold) bool {
	return (h.exclusive || o.exclusive) && h.start < o.end && o.start < h.end ||
		o.exclusive && h.from < o.end && o.start < h.to ||
		h.exclusive && o.from < h.end && h.start < o.to
}

// follows returns true if h may be granted beside o, although their ranges overlap (W7).
func (h *hold) follows(o *hold) bool {
	shared := func(b vol.BlockNo) bool { return h.edges.has(b) && o.edges.has(b) }
	first, last := max(h.start, o.start), min(h.end, o.end)-1
	return o.passed && last <= first+1 && shared(first) && shared(last)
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

func (l *holdList) pushFront(h *hold) {
	h.prev, h.next = nil, l.head
	if l.head != nil {
		l.head.prev = h
	} else {
		l.tail = h
	}
	l.head = h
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

// conflict returns the last hold of a list, up to last, that h has to wait for, or nil.
func (h *hold) conflict(last *hold) *hold {
	for last != nil && (!last.conflicts(h) || h.follows(last)) {
		last = last.prev
	}
	return last
}

// The filter counts exclusive holders and waiters, by hash of 64 KiB granule. So in the usual case,
// without any nearby, one load decides: no list is walked, and cached reads need no mutex.
const (
	granuleBlocks = 16
	filterSize    = 4096 // power of two
	wideGranules  = 256  // longer holds count in wide instead
)

// A short range is not longer than a region, so it ends in the next one at the latest. Each part of a write is short.
const (
	regionBlocks = 64
	writerLists  = 1024 // a search then meets about eight of 4,096 random writes
)

// rangeLock is the lock table of one volume. The volume's mutex guards everything except the filter.
// Waiters with overlapping ranges are served in order.
//
// Many hosts have thousands of writes under way to one volume, and hundreds of them wait. So a waiter is looked at
// again only when its blocker has left, and not with each release.
type rangeLock struct {
	filter  [filterSize]atomic.Int32
	wide    atomic.Int32
	writers [writerLists]holdList // holders of one short exclusive range, by the region in which it begins
	others  holdList              // all other holders
	waiters holdList
	alone   int  // exclusive holders
	freed   bool // some waiter has no blocker
	passed  passedEdges

	gate      hold // the blocker of postponed waiters
	postponed int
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

// holders returns the list that has h while it is granted.
func (l *rangeLock) holders(h *hold) *holdList {
	if !h.exclusive || h.from < h.to || h.end-h.start > regionBlocks {
		return &l.others
	}
	return &l.writers[h.start/regionBlocks%writerLists]
}

// writerIn returns a holder of a short exclusive range that conflicts with h in [start, end), or nil.
func (l *rangeLock) writerIn(h *hold, start, end vol.BlockNo) (o *hold) {
	first := max(start/regionBlocks, 1) - 1
	for r := first; o == nil && r*regionBlocks < end && r < first+writerLists; r++ {
		o = h.conflict(l.writers[r%writerLists].tail)
	}
	return o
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

// free returns true if h would be granted now.
func (l *rangeLock) free(h *hold) bool { return l.blocker(h, l.waiters.tail) == nil }

// blocker returns a hold that h has to wait for, or nil. before is the waiter in front of h. The nearest one is
// preferred, so that writes to one block each wait for their predecessor.
func (l *rangeLock) blocker(h, before *hold) *hold {
	o := h.conflict(before)
	near := !l.clear(h.start, h.end) || h.from < h.to && !l.clear(h.from, h.to)
	if o == nil && (near || h.exclusive) {
		o = h.conflict(l.others.tail)
	}
	if o == nil && near {
		o = cmp.Or(l.writerIn(h, h.start, h.end), l.writerIn(h, h.from, h.to))
	}
	return o
}

// waits finds the blocker of h, and returns true if there is one.
func (l *rangeLock) waits(h, before *hold) bool {
	if h.blocker = l.blocker(h, before); h.blocker != nil {
		h.blocker.blocks = true
	}
	return h.blocker != nil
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
	free := !l.waits(h, l.waiters.tail)
	l.mark(h, 1)
	if free {
		l.grant(h)
		return true
	}
	h.granted, h.waited = false, true
	l.waiters.push(h)
	return false
}

// postpone queues h, and keeps it waiting until admit lets it go on. Later holds that conflict with it wait behind it.
func (l *rangeLock) postpone(h *hold) {
	l.mark(h, 1)
	h.blocker, h.waited = &l.gate, true
	l.waiters.push(h)
	l.postponed++
}

// postponeGranted makes holders the first postponed waiters, in their order. So no other hold gets their ranges. None
// of them may have passed its edges.
func (l *rangeLock) postponeGranted(list []*hold) {
	for _, h := range slices.Backward(list) {
		l.revoke(h)
		h.blocker, h.waited = &l.gate, true
		l.waiters.pushFront(h)
		l.postponed++
	}
}

// admit lets the oldest postponed waiter go on, as if its blocker had left.
func (l *rangeLock) admit(next func(*work)) {
	for w := l.waiters.head; w != nil; w = w.next {
		if w.blocker == &l.gate {
			w.blocker, l.freed = nil, true
			l.postponed--
			break
		}
	}
	l.rescan(next)
}

func (l *rangeLock) grant(h *hold) {
	h.granted = true
	l.holders(h).push(h)
	if h.exclusive {
		l.alone++
	}
}

func (l *rangeLock) revoke(h *hold) {
	h.granted = false
	l.holders(h).remove(h)
	if h.exclusive {
		l.alone--
	}
}

// pass lets later writes follow h, whose write has its number now (W7). blocks is the new content of its range.
func (l *rangeLock) pass(h *hold, blocks []byte, next func(*work)) {
	if l.passed == nil {
		l.passed = passedEdges{}
	}
	l.passed.add(h, blocks)
	h.passed = true
	l.unblock(h)
	l.rescan(next)
}

// unblock has the next rescan look at the waiters whose blocker is h.
func (l *rangeLock) unblock(h *hold) {
	for w := l.waiters.head; w != nil && h.blocks; w = w.next {
		if w.blocker == h {
			w.blocker, l.freed = nil, true
		}
	}
	h.blocks = false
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
	l.unblock(h)
	if h.blocker == &l.gate {
		l.postponed--
	}
	if h.passed {
		l.passed.remove(h)
	}
	h.blocker, h.passed = nil, false
	if h.granted {
		l.revoke(h)
	} else {
		l.waiters.remove(h)
	}
}

// rescan grants all waiters that can be granted now, in order.
func (l *rangeLock) rescan(next func(*work)) {
	if !l.freed {
		return
	}
	l.freed = false
	for w := l.waiters.head; w != nil; {
		following := w.next
		if w.blocker == nil && !l.waits(w, w.prev) {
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
