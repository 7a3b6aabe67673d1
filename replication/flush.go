package replication

import (
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// unflushed returns true if a relaxed operation that is acknowledged, or soon will be, may not be
// durable everywhere (W6). Called with mu, by the owner.
func (o *ownerState) unflushed() bool { return o.loose > o.firm.Seq }

// lone returns true if w must not be acknowledged yet, although every replica has written it. That is so if the in-sync
// set has shrunk since w was sequenced, and the EPOCH operation of the new epoch is not durable here yet: its flush
// includes w (W6). Called with mu.
func (o *ownerState) lone(w *work, local vol.Seq) bool {
	return w.op.Relaxed && local < o.opened
}

// flushFirst calls then when everything sequenced before is durable on every replica that counts; r is
// a read or a flush that must reflect stable storage. For this it puts a mark into the stream: an
// operation that changes nothing, but is durable itself and so makes everything before it durable (W3,
// W4).
func (v *Volume) flushFirst(r *Request, then func()) {
	v.mu.Lock()
	if !v.serves() {
		v.mu.Unlock()
		r.elsewhere(r)
		return
	}
	if !v.owner.unflushed() {
		v.mu.Unlock()
		then()
		return
	}
	w := v.node.works.get(0)
	if w == nil {
		v.mu.Unlock()
		endRequest(r, ErrBusy)
		return
	}
	w.op.Kind, w.op.Start, w.op.Count, w.op.Snapshot = lsfs.OpSnapshot, 0, 0, 0
	w.then = func(err error) {
		if err != nil {
			endRequest(r, translate(err))
			return
		}
		then()
	}
	w.hold = hold{exclusive: true, work: w} // an empty range
	v.locks.acquire(&w.hold)
	v.sequence(w)
	v.mu.Unlock()
}
