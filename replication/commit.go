package replication

import (
	"errors"

	"github.com/twinsan/twinsan/lsfs"
)

// stored is the Done callback of every operation: it is on stable storage here, or it failed.
func (n *Node) stored(op *lsfs.Op, err error) {
	w := op.Ctx.(*work)
	v := w.v
	// a rollback reports a missing snapshot by ErrNoVolume, too
	missing := w.op.Kind == lsfs.OpRollback && errors.Is(err, lsfs.ErrNoVolume) && n.pool.Copy(v.id) != nil
	if !missing && (errors.Is(err, lsfs.ErrNoVolume) || errors.Is(err, lsfs.ErrClosed)) {
		v.lost(w, err) // deleted or closing: its requests have completed already
		return
	}
	if err != nil && v.tripped(w, err) {
		return // only this replica cannot follow the stream; the node goes on
	}
	if err != nil {
		n.storeFailed(err)
		return // w never completes: it must not be acknowledged
	}
	if !v.touched {
		v.touched = true
		n.commit.touched = append(n.commit.touched, v)
	}
	v.stored(w)
}

// committed runs after the Done calls of a commit. It acknowledges, once per volume, to the initiators
// or to the owner. A node that has withdrawn acknowledges nothing (M10).
func (n *Node) committed() {
	acknowledges := n.takesPart()
	for _, v := range n.commit.touched {
		v.touched = false
		if acknowledges {
			n.commit.retired = v.durable(n.commit.retired)
		}
	}
	n.commit.touched = n.commit.touched[:0]
	n.finish(n.commit.retired)
	clear(n.commit.retired)
	n.commit.retired = n.commit.retired[:0]
	n.sendInbound()
	n.sendQueued()
}
