package replication

// quickBytes bounds a range that is read, changed and written on the caller's goroutine.
const quickBytes = 64 << 10

// quick executes a small COMPARE AND WRITE or ORWRITE as an ordinary write on the calling goroutine, and returns true
// if it did. It needs a free range and the old content in memory, which is usual for locks and heartbeats, so many of
// these share one commit. On false nothing has happened. The range is locked from the read to the commit (C1).
func (v *Volume) quick(r *Request) bool {
	start, end := r.blocks()
	from, size := uint64(start)*blockSize, int(end-start)*blockSize
	if r.Op != OpCompareAndWrite && r.Op != OpOrWrite || size > quickBytes {
		return false
	}
	w := v.node.works.get(size + blockSize)
	if w == nil {
		return false
	}
	w.hold = hold{start: start, end: end, exclusive: true}
	if !v.tryLock(&w.hold, r) {
		v.node.works.put(w)
		return false
	}
	buf := takeBuffer(size)
	defer putBuffer(buf)
	if v.owner.mender.tryFetch(from, *buf) != nil {
		v.dropQuick(w)
		return false
	}
	// If the other copies accept the write, the data read before was current. But a miscompare is an answer from this
	// copy alone (R1), so without a lease slow has to confirm it.
	err := change(r, (*buf)[r.Off-from:][:r.span()])
	if err != nil && !v.mayServe() {
		v.dropQuick(w)
		return false
	}
	if err == nil {
		err = v.writer.makeWrite(w, start, *buf)
	}
	if err == nil {
		w.req, w.op.Warm = r, true
		err = v.sequenceHeld(w, nil)
	}
	if err != nil {
		v.dropQuick(w)
		v.node.answer(r, err)
	}
	return true
}

// dropQuick frees the range and the work of an operation that was not sequenced.
func (v *Volume) dropQuick(w *work) {
	v.letGo(&w.hold)
	v.node.unpin(w)
	v.node.works.put(w)
}
