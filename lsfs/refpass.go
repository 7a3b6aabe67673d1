package lsfs

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
)

// refPass counts the references of a window of identities, and the live bytes of segments, while operations go on. The
// core reports changes to it: touch marks an identity whose count changes, or is now counted by another leaf. Such an
// identity is not compared. moved corrects the sum of a segment. share reports that a clone made a leaf reachable from
// another place, which the walk of the maps may have passed. Guarded by Store.mu.
type refPass struct {
	window  *slotWindow
	slots   slotCursor // of window; for the goroutine that counts
	counts  tally
	touched []uint64    // bitmap of the window
	seen    []uint64    // bitmap of leaves that were counted
	shared  atomic.Bool // a leaf got another parent since the walk began

	summed BID      // live includes the identities below this one
	live   []uint32 // by segment
	blind  bool     // some identities cannot be read
}

// newRefPass returns the count for the identities of a window.
func newRefPass(w *slotWindow) *refPass {
	return &refPass{window: w, slots: w.cursor(), counts: tally{low: make([]uint8, w.slots())},
		touched: make([]uint64, w.slots()/64)}
}

// counted returns the references to a slot. ok is false if they have changed since, or the window lacks the slot.
func (r *refPass) counted(slot uint64) (refs uint32, ok bool) {
	n, ok := r.slots.number(slot)
	if !ok || r.touched[n/64]&(1<<(n%64)) != 0 {
		return 0, false
	}
	return r.counts.at(n), true
}

// unnamed reports whether no map names an identity of the page that begins with slot first. Outside of the window it
// returns false.
func (r *refPass) unnamed(first uint64) bool {
	for slot := first; slot < first+format.EntriesPerPage; slot++ {
		if refs, ok := r.counted(slot); !ok || refs != 0 {
			return false
		}
	}
	return true
}

// touch records that the count of an identity changes. The receiver may be nil.
func (r *refPass) touch(b BID) {
	if r == nil {
		return
	}
	if n, ok := r.window.number(b.slot()); ok {
		r.touched[n/64] |= 1 << (n % 64)
	}
}

// touchAll is touch for all words of a leaf.
func (r *refPass) touchAll(leaf []byte) {
	for k := 0; r != nil && k < format.WordsPerPage; k++ {
		r.touch(BID(format.Word(leaf, k)))
	}
}

// moved records that a segment gained n stored bytes of an identity, or lost them if n is negative.
func (r *refPass) moved(b BID, a format.Addr, n int32) {
	if r != nil && BID(b.slot()) < r.summed && int(a.Segment()) < len(r.live) {
		r.live[a.Segment()] += uint32(n)
	}
}

// share records that a leaf becomes reachable from another place.
func (r *refPass) share() {
	if r != nil {
		r.shared.Store(true)
	}
}

// has reports whether a leaf was counted; see records that it was.
func (r *refPass) has(leaf uint32) bool {
	return leaf/64 < uint32(len(r.seen)) && r.seen[leaf/64]&(1<<(leaf%64)) != 0
}

func (r *refPass) see(leaf uint32) {
	for uint32(len(r.seen)) <= leaf/64 {
		r.seen = append(r.seen, 0)
	}
	r.seen[leaf/64] |= 1 << (leaf % 64)
}
