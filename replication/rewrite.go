package replication

// warmBytes bounds the writes whose blocks stay in the cache after a rewrite. Locks, heartbeats and journals are short,
// and their next change needs the same block.
const warmBytes = 64 << 10

// rewrite executes an operation that locks its range before its blocks are known: a partial write, COMPARE AND WRITE
// or ORWRITE. The range is locked from the read to the commit (C1).
//
// rewrite does not block, so many such operations share one commit. If the range is taken, or old content is not in
// RAM, another goroutine goes on.
func (x *writer) rewrite(w *work, off uint64, data []byte) {
	if !x.of.tryLock(&w.hold, w.ask) {
		x.rewriteBlocking(w, off, data, false)
		return
	}
	switch err := x.compose(w, off, data, &x.inRAM); {
	case err == errWouldBlock:
		x.rewriteBlocking(w, off, data, true)
	case err != nil:
		x.of.letGo(&w.hold)
		x.refuse(w, err)
	}
}

// rewriteBlocking is rewrite on a goroutine that may wait. locked: w has its range already.
func (x *writer) rewriteBlocking(w *work, off uint64, data []byte, locked bool) {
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
		} else if err = x.compose(w, off, data, &x.stored); err != nil {
			x.of.letGo(&w.hold)
			x.refuse(w, err)
		}
		x.node.Kick()
		x.node.sendAnswers()
	})
}

// compose makes w of data and old content, and sequences it. w has locked its range. After an error it still has the
// range, and no number.
func (x *writer) compose(w *work, off uint64, data []byte, old *oldContent) (err error) {
	h := &w.hold
	buf := takeBuffer(h.bytes())
	defer putBuffer(buf)
	if w.ask.Op == OpWrite {
		err = old.overlay(*buf, x.of.fillEdges(h, *buf), off, data)
	} else {
		err = old.merge(h, *buf, w.ask)
	}
	if err != nil {
		return err
	}
	if err := x.makeWrite(w, h.start, *buf); err != nil {
		return err
	}
	w.op.Warm = len(*buf) <= warmBytes
	if !x.passesEdges(w) {
		return x.of.sequenceHeld(w, nil)
	}
	return x.of.sequenceHeld(w, *buf)
}

// passesEdges returns true if later writes may build on the edges of w before it has committed (W7). Journals of
// databases and file systems send writes in a row, and each begins in the block in which the one before ends.
//
// If the store refuses an atomic write, no later one may bring a part of it. And in a full pool two writes would
// both count on the room of the block that they replace.
func (x *writer) passesEdges(w *work) bool {
	return w.hold.edges.count > 0 && !w.ask.Atomic && x.space.ample(x.node.freeRoom())
}
