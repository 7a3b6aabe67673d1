package lsfs

import "github.com/twinsan/twinsan/lsfs/format"

// Small changes of pages are stored as patches (package pages). This file decides when the store has room and time to
// fold them into their pages, and when they alone are a reason for a checkpoint.

const (
	// patchesPart: patches take at most one part in so many of the pool, and their doubles as much. They are not
	// charged, like the directory.
	patchesPart = 128
	// foldMost bounds the pages that are folded between two pieces of work.
	foldMost = 2 * format.DirEntriesPerPage
	// patchedMost is the number of pages with new patches at which a cheap checkpoint is due. A replay would have to
	// read each of them.
	patchedMost = 1 << 15
)

// cheap says whether a checkpoint would spare the next start many reads of pages, and write less than half as many.
func (r *room) cheap() bool {
	patched := r.state.pg.Patches.Fresh()
	writes := r.state.pg.DirtyPages() - patched + r.rootBytes.Load()/format.PageSize
	return r.patchedMost <= patched && writes < patched/2
}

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
