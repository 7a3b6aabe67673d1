package replication

import (
	"cmp"
	"context"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// enqueue locks w's range and sequences w, now or when the range is free. If this node may not execute w, it returns
// false, and w stays with the caller.
func (v *Volume) enqueue(w *work) bool {
	w.hold = hold{start: w.op.Start, end: w.op.Start + vol.BlockNo(w.op.Count), exclusive: true, work: w}
	v.mu.Lock()
	if !v.serves() || w.ask.tooOld(v.node.now) {
		v.mu.Unlock()
		return false
	}
	if o := &v.owner; o.flight.longBytes(w) > 0 && (v.locks.postponed > 0 || o.flight.flooded() ||
		o.backlogged(v.next) != nil) {
		v.locks.postpone(&w.hold)
		v.admit()
	} else if v.locks.acquire(&w.hold) {
		v.start(w)
	}
	refused := v.dropRefused(nil)
	v.mu.Unlock()
	v.node.finish(refused)
	return true
}

// admit lets postponed writes go on as far as there is room (L7). Retiring writes make room, or else a goroutine waits
// for the link. The caller has mu, and calls dropRefused.
func (v *Volume) admit() {
	o := &v.owner
	for v.locks.postponed > 0 && !o.flight.flooded() {
		if l := o.backlogged(v.next); l != nil {
			if o.awaits != l {
				o.awaits = l
				v.node.spawn(func() { v.admitAfter(l) })
			}
			return
		}
		v.locks.admit(v.start)
	}
}

// admitAfter lets one postponed write go on when it is this volume's turn on a full link.
func (v *Volume) admitAfter(l *link.Link) {
	var refused []*work
	l.AfterBacklog(func() (bytes int) {
		v.mu.Lock()
		defer v.mu.Unlock()
		before := v.owner.flight.long.bytes.Load()
		if v.owner.awaits = nil; !v.owner.flight.flooded() {
			v.locks.admit(v.start)
		}
		v.admit()
		refused = v.dropRefused(nil)
		return int(v.owner.flight.long.bytes.Load() - before)
	})
	v.node.finish(refused)
	v.node.Kick()
}

// start sequences w, whose range has just been locked. A write that may be stray first waits for an answer of its
// sender (Z1). Called with mu.
func (v *Volume) start(w *work) {
	switch {
	case v.owner.refuses(w, v.refusal(w)):
	case !w.hold.confirmed && v.astray(w.ask):
		v.suspend(w)
	default:
		v.sequence(w)
	}
}

// refusal returns the reason why w, which has locked its range, must not get a number, or nil. The ordered state may
// have changed and forbid w now (C2), or the pool may have no room any more. Called with mu.
func (v *Volume) refusal(w *work) error {
	return cmp.Or(v.recheck(w.ask), v.owner.beyond(w, v.copy.replica.Load(), v.g), v.space.still(w))
}

// refuses leaves w to dropRefused and returns true, unless err is nil. Called with mu.
func (o *ownerState) refuses(w *work, err error) bool {
	if w.err = err; err != nil {
		o.refused = append(o.refused, w)
	}
	return err != nil
}

// dropRefused frees the ranges of works that were refused when their turn came. It appends them to
// list, for finish to complete without the mutex. Called with mu after every release of a range.
func (v *Volume) dropRefused(list []*work) []*work {
	for len(v.owner.refused) > 0 {
		w := v.owner.refused[len(v.owner.refused)-1]
		v.owner.refused = v.owner.refused[:len(v.owner.refused)-1]
		v.locks.release(&w.hold, v.start)
		v.node.unpin(w)
		list = append(list, w)
	}
	return list
}

// lock locks h's range and waits for that. It fails on a node that is not the owner, or that was
// deposed meanwhile: data that was read under a lock of an earlier term must not be written in a later
// one (W1).
//
// If r depends on the ordered state it is checked here, once: the state cannot change while h is held.
// r may be nil. When done is closed first, lock fails with context.Canceled.
func (v *Volume) lock(h *hold, r *Request, done <-chan struct{}) error {
	v.mu.Lock()
	if !v.serves() || r.tooOld(v.node.now) {
		v.mu.Unlock()
		return errElsewhere
	}
	h.term = v.term
	got := v.locks.acquire(h)
	if !got {
		h.ready = make(chan struct{})
		v.mu.Unlock()
		v.node.Kick() // the operation that holds the range may be queued in the same batch
		select {
		case <-h.ready:
		case <-done:
			v.unlockRange(h)
			return context.Canceled
		case <-v.node.ctx.Done():
			v.unlockRange(h)
			return ErrUnavailable
		}
		v.mu.Lock()
	}
	var err error
	if !v.serves() || h.term != v.term {
		err = errElsewhere
	} else {
		err = v.recheck(r)
	}
	ask := err == nil && v.astray(r)
	v.mu.Unlock()
	if ask && !v.node.lives(r.by) {
		err = errElsewhere
	}
	if err != nil {
		v.unlockRange(h)
	}
	return err
}

// tryLock is lock for a caller that reads before it writes (C1) and must not wait. If it returns false, nothing is
// locked, and lock finds the cause.
func (v *Volume) tryLock(h *hold, r *Request) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.serves() || r.tooOld(v.node.now) || v.astray(r) || !v.locks.free(h) || v.recheck(r) != nil {
		return false
	}
	h.term = v.term
	v.locks.mark(h, 1)
	v.locks.grant(h)
	return true
}

func (v *Volume) unlockRange(h *hold) {
	v.letGo(h)
	v.node.Kick()
}

// letGo unlocks a range. Waiting operations continue, or complete as refused.
func (v *Volume) letGo(h *hold) {
	v.mu.Lock()
	v.locks.release(h, v.start)
	refused := v.dropRefused(nil)
	v.mu.Unlock()
	v.node.finish(refused)
}

// maySequence returns true if operations may get numbers under the lock h. They may even while the volume is being
// given away, which waits for exclusive holds (M6). They may not in a later term than that of h: the caller may have
// read data in the earlier one (W1). Called with mu.
func (v *Volume) maySequence(h *hold) bool {
	return v.g.Role() == Active && v.gone == nil && h.term == v.term
}

// fillEdges copies the edges of h that writes in flight have passed on into blocks, the buffer for its range. It
// returns the other edges: the store has their newest content. The caller has locked h.
func (v *Volume) fillEdges(h *hold, blocks []byte) (stored edges) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.locks.passed.fill(h, blocks)
}

// sequenceHeld sequences w, whose own range the caller has locked. The range is unlocked when w retires. Unless blocks
// is nil, it is the new content of the range, and w passes its edges on (W7).
func (v *Volume) sequenceHeld(w *work, blocks []byte) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.maySequence(&w.hold) {
		return errElsewhere
	}
	if v.sequence(w); blocks != nil {
		v.locks.pass(&w.hold, blocks, v.start)
	}
	return nil
}

// execute sequences w inside the range that the caller has locked with h, waits until w has committed,
// and returns its id.
func (v *Volume) execute(w *work, h *hold) (vol.OpID, error) {
	v.mu.Lock()
	if !v.maySequence(h) {
		v.mu.Unlock()
		v.node.unpin(w)
		v.node.works.put(w)
		return vol.OpID{}, errElsewhere
	}
	wait := v.sequenceInside(w)
	v.mu.Unlock()
	v.node.Kick()
	return wait()
}

// sequenceInside sequences w under a range that the caller has locked, and returns a function that
// waits for the commit. Called with mu.
func (v *Volume) sequenceInside(w *work) (wait func() (vol.OpID, error)) {
	var id vol.OpID
	done := make(chan error, 1)
	w.then = func(err error) {
		if err == nil {
			id = w.op.ID
		}
		done <- err
	}
	w.hold = hold{exclusive: true, work: w} // an empty range, which is always granted
	v.locks.acquire(&w.hold)
	v.sequence(w)
	return func() (vol.OpID, error) {
		err := <-done // demote and shut complete everything in flight, so this always comes
		return id, err
	}
}

// sequence gives w the next number and queues it for every copy (W1). Its range is locked. Called with
// mu.
func (v *Volume) sequence(w *work) {
	w.op.Volume = v.id
	w.op.ID = vol.OpID{Epoch: v.g.Record().Epoch, Seq: v.next}
	w.op.Done = v.node.works.done
	w.v = v
	if w.op.Relaxed = v.policy.relaxes(w, len(v.g.Record().InSync)); w.op.Relaxed {
		v.owner.loose = v.next
	}
	w.op.Sole = changes(&w.op) && v.owner.sole(v.g)
	switch w.op.Kind {
	case lsfs.OpState:
		nameState(&w.op)
	case lsfs.OpRollback:
		v.owner.rolledBack = v.next
	}
	if v.owner.sample.write && (w.req != nil || w.ask != nil) {
		v.owner.sample.write, v.owner.sample.seq, v.owner.sample.at = false, v.next, v.node.now()
	}
	v.next++
	v.owner.flight.push(w)
	for _, f := range v.owner.followers {
		if f.link != nil {
			if w.queueOn(f.link); f.mirror {
				f.streams(w, v.node.resyncs.active.Load())
			}
		}
	}
	if v.node.resyncs.lone.Load() > 0 {
		v.node.throttle.written.Add(int64(len(w.buf)))
	}
	v.open++
	v.missed.note(&w.op)
	v.node.pool.Append(&w.op)
}

// appendEpoch writes the current epoch to the log of every copy, with the first sequence number of the
// reign. It calls then when all copies have it.
func (v *Volume) appendEpoch(then func(error)) {
	w := v.node.works.take(0)
	w.op.Kind, w.op.Start, w.op.Count = lsfs.OpEpoch, 0, 0
	w.then = then
	w.hold = hold{exclusive: true, work: w} // an empty range
	v.locks.acquire(&w.hold)
	if v.g.Role() == Activating {
		v.owner.loose, v.owner.firm = 0, vol.OpID{} // our log may have been replaced since our last reign
	}
	opens := v.next
	v.missed.follow(v.node.now(), v.g.Record(), v.node.self, v.owner.firm.Seq, opens, func(peer NodeID, a *absence) {
		v.node.spawn(func() { v.extend(peer, a, opens) })
	})
	v.sequence(w)
	v.owner.opened = w.op.ID.Seq
	if v.g.Role() != Activating && v.policy.ram.Load() {
		v.owner.loose = v.owner.opened // a new member may not have flushed earlier relaxed operations
	}
	v.g.Promise(v.g.Record().Epoch)
}

// recheck returns nil if r may still be executed: its session or reign has not ended (Z1, Z2), and the
// state in force allows it (C2). Called with mu.
func (v *Volume) recheck(r *Request) error {
	if r == nil {
		return nil
	}
	if err := v.sessions.outlived(r, v.term); err != nil {
		return verdict{err}
	}
	if r.refusal != nil {
		return verdict{r.refusal}
	}
	if r.Recheck == nil || r.State == v.state.known.Load().id {
		return nil
	}
	if err := r.Recheck(r); err != nil {
		if r.begun {
			err = ErrUnavailable
		}
		r.refusal = err
		return verdict{err}
	}
	return nil
}

// relaxes returns true if w may be acknowledged when every replica that counts has written it, before
// they flush it (W6). Called with mu, by the owner.
func (p *policy) relaxes(w *work, members int) bool {
	r := w.ask
	if r == nil {
		r = w.req
	}
	// At least two logs must have the write. members is the recorded set and not a proposed smaller
	// one: when the set shrinks, an operation that was sequenced for more members is checked again
	// before it retires. Hosts coordinate by COMPARE AND WRITE, so it is as durable as reservations.
	return p.ram.Load() && w.op.Kind == lsfs.OpWrite && r != nil && !r.FUA && r.Op != OpCompareAndWrite && members > 1
}
