package lsfs

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/pages"
)

// A long unmap or clone is applied in slices, and may change far more pages than the reserve has room for: one for each
// block, where identities are scattered. Once it is logged it can neither fail nor wait for the cleaner, whose moves
// need the committing role. So it claims the room before, which makes the pool short, and goes back to the queue until
// the cleaner has done its work. That happens on replicas. An owner admits only long operations that have room already
// (UnmapPart, AdmitClone).

// errClaimed sends an operation back to the head of the queue.
var errClaimed = errors.New("the operation waits for room")

// sliced says whether an operation is applied in slices.
func (op *Op) sliced(most *portions) bool {
	return op.Kind.empties() && uint64(op.Count) > most.unmap || op.Kind.clones() && uint64(op.Count) > most.clone
}

// reachOf bounds the pages of identities that a slice changes, when all that it needs is held.
func reachOf(pg *pages.Pager) int64 { return min(int64(pg.Held()), pg.EntryPages()) }

// slicedPages bounds the pages that checkpoints write for the operation of a batch. If all pages may be dirty at once,
// each counts once at most: see cutInside.
func (r *room) slicedPages(b *batch) int64 {
	if pg := r.state.pg; pg.Pages() < r.dirtyHard {
		return min(b.reached, pg.EntryPages()) + b.copies
	}
	return b.reached + b.copies
}

// claim returns nil if there is room for the operation of a batch, which is applied in slices. In a full pool it may
// take all but cleanSegments.
func (r *room) claim(b *batch, full bool) error {
	n := r.slicedPages(b)
	switch {
	case n <= r.roomForPages():
		return nil
	case !full:
		r.claimed.Store(pageBytes(n))
		return errClaimed
	case pageBytes(n) <= r.beyond(cleanSegments):
		return nil
	}
	r.stats.spaceRefused.Add(1)
	op := b.ops[0]
	return fmt.Errorf("volume %d: %d blocks at once change %d pages: %w", op.Volume, op.Count, n, ErrNoSpace)
}

// cutInside allows a checkpoint between two slices of the unmap or clone that is being applied. That record is alone
// in its commit; done is the number of its blocks that are applied. Later slices may change the same pages again. So
// without room for that, only the lack of frames is a reason for a checkpoint.
func (s *Store) cutInside(done uint64) error {
	if s.roomForPages() < s.slicedPages(&s.batch) && !s.overloaded() {
		return nil
	}
	cut := func() { s.ckpt.beginCut(s.batch.before, done) }
	if s.ckpt.due() {
		cut()
	}
	return s.ckpt.relieve(cut)
}
