package lsfs

import (
	"iter"
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// Slots of identity pages that have died are never used again (bid.go). So the range of slots grows with all that was
// ever written, and in an old pool it is nearly empty. Time and RAM of a walk must go by the pages that exist.

// identityPages yields the first slot of each identity page from a slot on. It reads only inner pages of the tree.
// If an inner page is unreadable, it skips that subtree and stores the error in *unread.
func (s *state) identityPages(from uint64, unread *error) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for slot := from &^ (format.EntriesPerPage - 1); ; {
			s.mu.RLock()
			leaf, missing, span, _ := s.pg.LeafAt(s.identities, pages.EntryShift, slot)
			over := uint64(s.nextBID) <= slot
			s.mu.RUnlock()
			switch {
			case over || leaf != 0 && !yield(slot):
				return
			case missing == 0:
				slot = pages.NextSpan(slot, max(span, pages.EntryShift))
			default:
				if err := s.pg.Fault(missing, false); err != nil {
					s.mu.RLock()
					slot, *unread = s.pg.Behind(s.identities, pages.EntryShift, slot, missing), err
					s.mu.RUnlock()
				}
			}
		}
	}
}

// groupSlots is the number of slots in a group of identity pages that are read at once.
const groupSlots = fillPages * format.EntriesPerPage

// identityGroups yields the first slot of each group that has a page, up to the end of the slots when it begins. It
// leaves unreadable pages to the scrub.
func (c core) identityGroups() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		next, end := uint64(0), c.entriesEnd()
		for slot := range c.identityPages(0, new(error)) {
			if slot < next {
				continue
			}
			low := slot &^ (groupSlots - 1)
			if end <= slot || !yield(low) {
				return
			}
			next = low + groupSlots
		}
	}
}

// identitiesBelow lowers an end of slots until the last of them has a page, or to 0.
func (s *state) identitiesBelow(end uint64) (uint64, error) {
	for end > 0 {
		s.mu.RLock()
		t := s.identities
		leaf, missing, span, _ := s.pg.LeafAt(t, pages.EntryShift, end-1)
		s.mu.RUnlock()
		if leaf != 0 {
			break
		}
		if missing == 0 {
			end = t.EmptyBelow(pages.EntryShift, end-1, span)
		} else if err := s.pg.Fault(missing, false); err != nil {
			return 0, err
		}
	}
	return end, nil
}

// slotWindow numbers the slots of some identity pages without gaps, for a walk that keeps a note on each identity. The
// pages are those of the slots [low, end) at about the time when the window was made, or a sample of them.
type slotWindow struct {
	low, end uint64   // the last window ends at lastSlot
	firsts   []uint64 // of the pages, ascending
	unread   error    // not nil: pages may be missing, because a page above them cannot be read
}

// identityWindow returns the window that begins with slot low. It has at most limit pages: one of each stride.
func (c core) identityWindow(low, limit, stride uint64) *slotWindow {
	w, n := &slotWindow{low: low, end: lastSlot}, uint64(0)
	for first := range c.identityPages(low, &w.unread) {
		if uint64(len(w.firsts)) == limit {
			w.end = first
			break
		}
		if n%stride == stride/2 {
			w.firsts = append(w.firsts, first)
		}
		n++
	}
	return w
}

// identityPageCount is the number of identity pages.
func (c core) identityPageCount() uint64 { return uint64(c.pg.EntryPages()) }

// slots is the number of slots in the window.
func (w *slotWindow) slots() uint64 { return uint64(len(w.firsts)) * format.EntriesPerPage }

// spans says whether a slot is between low and end, with or without a page.
func (w *slotWindow) spans(slot uint64) bool { return w.low <= slot && slot < w.end }

// number returns the number of a slot, if the window has its page.
func (w *slotWindow) number(slot uint64) (n uint64, ok bool) {
	c := w.cursor()
	return c.number(slot)
}

// slot is the inverse of number.
func (w *slotWindow) slot(n uint64) uint64 {
	return w.firsts[n/format.EntriesPerPage] + n%format.EntriesPerPage
}

// slotCursor numbers slots like its window, but remembers the last page: the next slot of a walk is mostly on it.
type slotCursor struct {
	window *slotWindow
	first  uint64 // slot at which that page begins
	page   int    // its index in firsts, if ok
	ok     bool
}

func (w *slotWindow) cursor() slotCursor { return slotCursor{window: w, first: lastSlot} }

func (c *slotCursor) number(slot uint64) (n uint64, ok bool) {
	if !c.window.spans(slot) {
		return 0, false
	}
	if first := slot &^ (format.EntriesPerPage - 1); first != c.first {
		c.first = first
		c.page, c.ok = slices.BinarySearch(c.window.firsts, first)
	}
	return uint64(c.page)*format.EntriesPerPage + slot%format.EntriesPerPage, c.ok
}

// windowsMax bounds the windows of a walk that needs all identities. Each takes a walk of all maps, so more of them
// would let the time grow with the square of the pool.
const windowsMax = 16

// windowPages returns the limit of pages for each window of a pool with so many: at least those of least slots.
func windowPages(all, least uint64) uint64 {
	return max(1, least/format.EntriesPerPage, roundUpTo(all, windowsMax)/windowsMax)
}
