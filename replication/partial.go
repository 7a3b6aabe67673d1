package replication

import "errors"

// errNotInRAM means that old content has to be read from a device.
var errNotInRAM = errors.New("the block is not in RAM")

// partial writes data that begins or ends inside a block, as the operation w. It does not block: if the range is taken,
// or old content is not in RAM, another goroutine goes on.
//
// Journals of databases and file systems send such writes in a row, and each begins in the block in which the one
// before ends. They do not wait for each other's commits, because each passes its edges on to the next (W7).
func (x *writer) partial(w *work, off uint64, data []byte) {
	start, end := blockRange(off, uint64(len(data)))
	w.hold = hold{start: start, end: end, exclusive: true, edges: edgesOf(off, uint64(len(data)))}
	if !x.of.tryLock(&w.hold, w.ask) {
		x.partialBlocking(w, off, data, false)
		return
	}
	switch err := x.overlay(w, off, data, x.copy.tryFetch); {
	case err == errNotInRAM:
		x.partialBlocking(w, off, data, true)
	case err != nil:
		x.of.letGo(&w.hold)
		x.refuse(w, err)
	}
}

// partialBlocking is partial on a goroutine that may wait. locked: w has its range already.
func (x *writer) partialBlocking(w *work, off uint64, data []byte, locked bool) {
	if r := w.req; r != nil {
		ownData(r)
		data = r.Data
	}
	x.node.spawn(func() {
		var err error
		if !locked {
			err = x.of.lock(&w.hold, w.ask, nil)
		}
		if err != nil {
			x.refuse(w, err)
		} else if err = x.overlay(w, off, data, x.copy.fetch); err != nil {
			x.of.letGo(&w.hold)
			x.refuse(w, err)
		}
		x.node.Kick()
		x.node.sendAnswers()
	})
}

// overlay makes w of data and the newest content of its edges, and sequences it. w has locked its range. After an error
// it still has the range, and no number.
func (x *writer) overlay(w *work, off uint64, data []byte, fetch func(off uint64, dst []byte) error) error {
	h := &w.hold
	buf := takeBuffer(int(h.end-h.start) * blockSize)
	defer putBuffer(buf)
	stored := x.of.fillEdges(h, *buf)
	if err := stored.read(h.start, *buf, fetch); err != nil {
		return err
	}
	copy((*buf)[off%blockSize:], data)
	if err := x.makeWrite(w, h.start, *buf); err != nil {
		return err
	}
	w.op.Warm = len(data) <= quickBytes
	// A replica may ask for a block that w refers to, so no later write may free it. And in a full pool two writes
	// would both count on the room of the block that they replace.
	if w.hasRefs() || !x.space.ample(x.node.freeRoom()) {
		return x.of.sequenceHeld(w, nil)
	}
	return x.of.sequenceHeld(w, *buf)
}
