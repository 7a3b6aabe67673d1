package replication

// Submit starts an operation (see Request). A short write is reduced on the calling goroutine and queued. Requests that
// have to wait for a read continue on a goroutine of their own.
func (v *Volume) Submit(r *Request) { v.SubmitSince(r, v.Dropped()) }

// Dropped counts how often sessions of hosts that use the volume were dropped.
func (v *Volume) Dropped() uint64 { return v.sessions.dropped.Load() }

// SubmitSince is Submit for a request that its issuer has held back since Dropped returned dropped. If sessions were
// dropped meanwhile, the request has no effect (Z1).
func (v *Volume) SubmitSince(r *Request, dropped uint64) {
	if !r.valid(v.size.Load()) {
		panic("REQUEST: checked by the device server") // a bug of ours: the request could write beyond the volume
	}
	r.drops, r.served, r.refusal, r.begun, r.expires, r.queued = dropped, false, nil, false, 0, 0
	r.elsewhere = v.door.redirect
	v.route(r)
}

// route executes r here if this node is the owner, else it redirects r to the owner.
func (v *Volume) route(r *Request) {
	if !v.active.Load() {
		v.redirect(r)
		return
	}
	v.submitHere(r)
}

// submitHere executes r on this node, the owner. If the node turns out not to be the owner, before
// anything took effect, it calls r.elsewhere instead.
func (v *Volume) submitHere(r *Request) {
	switch {
	case r.Op == OpReadState:
		v.state.read(r)
	case r.Op == OpState:
		v.node.spawn(func() { v.slow(r) })
	case r.Op == OpFlush:
		// With the durable policy an acknowledged write is stable already (W5). A request without
		// effect counts as ordered before a change of the state that is under way.
		v.flushFirst(r, func() { v.vouch(v.reignNow(), r) })
	case r.Len == 0:
		v.vouch(v.reignNow(), r)
	case r.FUA && r.Op == OpRead:
		v.flushFirst(r, func() { v.node.spawn(func() { v.readSlow(r) }) })
	case r.Op == OpRead && v.policy.asks(v.lease.Load()) && v.readWarm(r):
	case r.Op == OpRead || r.Op == OpExtents:
		v.node.spawn(func() { v.readSlow(r) })
	case r.Op == OpWrite, (r.Op == OpCompareAndWrite || r.Op == OpOrWrite) && r.blockBytes() <= partBytes:
		v.writer.submit(r)
	default:
		ownData(r)
		v.node.spawn(func() { v.slow(r) })
	}
}

// slow executes requests that lock their ranges once, and wait for each of their operations: unmaps, WRITE SAME, clones
// (C4) and changes of the state (C2). If they are longer than a part, it also gets COMPARE AND WRITE (C1) and
// ORWRITE.
func (v *Volume) slow(r *Request) {
	var err error
	switch r.Op {
	case OpState:
		err = v.state.change(r)
	case OpClone:
		err = v.clone(r)
	default:
		err = v.writer.modify(r)
	}
	v.node.answer(r, err)
	v.node.sendAnswers()
}
