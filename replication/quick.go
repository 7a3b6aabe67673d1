package replication

import (
	"sync"
)

// quickBytes bounds a range that is read, changed and written on the caller's goroutine.
const quickBytes = 64 << 10

// quickBuffers has buffers for the blocks that quick reads.
var quickBuffers = sync.Pool{New: func() any { return new([quickBytes]byte) }}

// quick executes a small read-modify-write operation as an ordinary write on the calling goroutine, and
// returns true if it did. It needs a free range and the old content in memory, which is usual for
// locks, heartbeats and journals, so many of these share one commit. On false nothing has happened.
// The range is locked from the read to the commit (C1).
func (v *Volume) quick(r *Request) bool {
	switch r.Op {
	case OpCompareAndWrite, OpWrite, OpOrWrite:
	default:
		return false
	}
	start, end := r.blocks()
	from, size := uint64(start)*blockSize, int(end-start)*blockSize
	c := v.copy.replica.Load()
	if c == nil || size > quickBytes {
		return false
	}
	w := v.node.works.get(size + blockSize)
	if w == nil {
		return false
	}
	w.hold = hold{start: start, end: end, exclusive: true, work: w}
	v.mu.Lock()
	if !v.serves() || v.astray(r) || !v.locks.free(&w.hold) {
		v.mu.Unlock()
		v.node.works.put(w)
		return false
	}
	w.hold.term = v.term
	v.locks.mark(&w.hold, 1)
	v.locks.grant(&w.hold)
	err := v.recheck(r)
	v.mu.Unlock()

	buf := quickBuffers.Get().(*[quickBytes]byte)
	defer quickBuffers.Put(buf)
	block := buf[:size]
	if err == nil {
		if !c.TryRead(from, block) {
			v.dropQuick(w)
			return false
		}
		// If the other copies accept the write, the data read before was current. But a miscompare is
		// an answer from this copy alone (R1), so without a lease slow has to confirm it.
		if err = change(r, block[r.Off-from:][:r.span()]); err != nil && !v.mayServe() {
			v.dropQuick(w)
			return false
		}
	}
	if err == nil {
		v.node.reduce(w, start, block, v.policy.shares(), v.policy.compress.Load())
		w.op.Warm = true
		if !v.space.hasRoom(w) {
			err = ErrNoSpace
		}
	}
	if err != nil {
		v.dropQuick(w)
		v.node.fail(r, err)
		return true
	}
	w.req = r
	v.mu.Lock()
	if v.g.Role() != Active || v.gone != nil || w.hold.term != v.term {
		v.mu.Unlock()
		w.req = nil
		v.dropQuick(w)
		r.elsewhere(r)
		return true
	}
	v.sequence(w)
	v.mu.Unlock()
	return true
}

// dropQuick frees the range and the work of an operation that was not sequenced.
func (v *Volume) dropQuick(w *work) {
	v.letGo(&w.hold)
	v.node.unpin(w)
	v.node.works.put(w)
}
