package lsfs

import "github.com/twinsan/twinsan/lsfs/format"

// Small changes of pages are stored as patches (package pages). This file decides when the store has room and time to
// fold them into their pages.

const (
	// patchesPart: patches take at most one part in so many of the pool, and their doubles as much. They are not
	// charged, like the directory.
	patchesPart = 128
	// foldMost bounds the pages that are folded between two pieces of work.
	foldMost = 2 * format.DirEntriesPerPage
)

// roomToFold is how many pages may be folded now without making operations wait.
func (r *room) roomToFold() int {
	if r.short() {
		return 0
	}
	return int(min(foldMost, r.roomForPages()/2, r.dirtyLate-r.state.pg.DirtyPages()-r.cut.Left()))
}

// fold folds the pages that are due, or reads some that it lacks for this. The caller has the committing role, and
// is between two pieces of work.
func (c *checkpointer) fold() {
	s, most := c.s, c.room.roomToFold()
	s.needs.Reset()
	s.mu.Lock()
	s.pg.Patches.Fold(most, &s.needs)
	s.mu.Unlock()
	if len(s.needs.Missing) == 0 {
		return
	}
	s.nextRound()
	if s.pg.FaultAll(s.needs.Missing, true) != nil {
		for _, id := range s.needs.Missing {
			if s.pg.Fault(id, true) != nil {
				s.gaps.mark(id)
				break
			}
		}
	}
}
