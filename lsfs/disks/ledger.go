package disks

import (
	"iter"
	"math/bits"

	"github.com/twinsan/twinsan/lsfs/format"
)

// ledger has the segments as the last cut gave them to its root. Operations wait for a cut, so it renews only the
// entries of marked segments. A change marks a segment. It stays marked while it is Returning.
//
// The running checkpoint reads the entries without a lock. Only a start and a cut change them.
type ledger struct {
	live  []uint32
	ages  []format.SegmentAge
	free  []byte   // bitmap
	marks []uint64 // bitmap
}

func (l *ledger) mark(n uint32) { l.marks[n/64] |= 1 << (n % 64) }

// markAll marks so many segments. If their number is new, it makes new lists and leaves the old ones as they are.
func (l *ledger) markAll(segments int) {
	if len(l.live) != segments {
		*l = ledger{make([]uint32, segments), make([]format.SegmentAge, segments), make([]byte, (segments+7)/8),
			make([]uint64, (segments+63)/64)}
	}
	for i := range l.marks {
		l.marks[i] = 1<<min(segments-i*64, 64) - 1
	}
}

// marked yields the marked segments in [first, end). Each limit is a multiple of 64, or the number of segments.
func (l *ledger) marked(first, end int) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for at := first; at < end; at += 64 {
			for rest := l.marks[at/64]; rest != 0; rest &= rest - 1 {
				if !yield(uint32(at + bits.TrailingZeros64(rest))) {
					return
				}
			}
		}
	}
}

// enter renews the entry of a segment. With freed, it counts as free in any state.
func (l *ledger) enter(n uint32, seg *Segment, freed bool) {
	l.live[n], l.ages[n] = seg.live, seg.age()
	if l.free[n/8] &^= 1 << (n % 8); freed || seg.state == SegmentFree {
		l.free[n/8] |= 1 << (n % 8)
	}
	if !seg.Returning() {
		l.marks[n/64] &^= 1 << (n % 64)
	}
}

// covers says whether a segment is marked, or the next cut has nothing to do for it.
func (l *ledger) covers(n uint32, seg *Segment) bool {
	marked, free := l.marks[n/64]&(1<<(n%64)) != 0, l.free[n/8]&(1<<(n%8)) != 0
	return marked ||
		!seg.Returning() && l.live[n] == seg.live && l.ages[n] == seg.age() && free == (seg.state == SegmentFree)
}
