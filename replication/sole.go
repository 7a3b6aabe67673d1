package replication

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/reign"
)

// A host's write may need metadata that is damaged. If another copy counts, its node takes over, and
// this one is filled again. If no other copy counts, the owner refuses the write, which changes
// nothing, and goes on serving. The damaged page stays as it is, because a good copy that comes back
// still has its blocks (mend).
//
// The same holds for a write that was admitted, and whose room is gone when its turn comes.

// sole returns true if the owner may refuse operations that it sequences now: no other copy counts, or
// is about to. Called with mu.
func (o *ownerState) sole(g *reign.Machine) bool {
	return len(g.Record().InSync) == 1 && g.Undecided() == nil &&
		!slices.ContainsFunc(o.followers, func(f *follower) bool {
			return f.link != nil && f.filled
		})
}

// changes returns true if an operation needs the metadata of the blocks that it replaces.
func changes(op *lsfs.Op) bool {
	return op.Kind == lsfs.OpWrite || op.Kind == lsfs.OpUnmap || op.Kind == lsfs.OpClone
}

// beyond refuses works that need a page which is known to be damaged, before they get a number. Called
// with mu.
func (o *ownerState) beyond(w *work, c *copyRef, g *reign.Machine) error {
	if c == nil || !changes(&w.op) || !o.sole(g) || !c.Unreadable(w.op.Start, w.op.Count) {
		return nil
	}
	return errBeyond
}

var errBeyond = errors.New("metadata of the only good copy cannot be read")

// declined handles a work that has a number, but that the store refused without changing anything. A
// replica that is being filled may have stored it, so the resync starts over and compares that chunk
// before the replica counts. Its stream ends before w's range is unlocked: a snapshot of the stream would
// keep w there (Y7). The lists of missed blocks end: they have the blocks of w, which did not change here
// and may be unreadable. Called with mu.
func (v *Volume) declined(w *work) {
	w.err = w.op.Refused
	v.missed.end()
	clear(v.owner.unfinished)
	for id, s := range v.owner.syncing {
		s.stray = true
		v.owner.linkDown(id)
	}
	if errors.Is(w.err, lsfs.ErrNoSpace) { // the store has reported that its pool is full
		w.err = ErrNoSpace
		v.space.admit(false)
		return
	}
	v.node.cfg.Event(levelError, "write-refused",
		fmt.Sprintf("volume %d: hosts get MEDIUM ERROR when they write near block %d: %v, and no other node has a "+
			"good copy. Nothing was changed", v.id, w.op.Start, w.err))
}
