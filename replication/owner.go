package replication

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// returned notes that the store is done with w, whether it has stored it or not. Called with mu.
func (v *Volume) returned(w *work) {
	w.stored = true
	if v.open--; v.open == 0 {
		v.still.Broadcast()
	}
	if w.from != nil && w.op.Kind == lsfs.OpRollback && v.gone == nil {
		v.node.spawn(v.rolledBack) // it has frozen the stream (C7)
	}
}

// stored handles an operation that is durable here, or written if it is relaxed (W6). It runs between a
// commit and OnCommit, and the store makes these calls one after the other.
func (v *Volume) stored(w *work) {
	v.mu.Lock()
	v.returned(w)
	if !w.op.Kind.Aside() {
		v.local = w.op.ID.Seq
	}
	if w.op.Refused != nil {
		v.declined(w)
	}
	owned := w.from == nil && !w.op.Kind.Aside() && !w.abandon
	brought := w.from != nil && w.op.Kind == lsfs.OpState
	if brought {
		v.state.note(bytes.Clone(w.op.State), true)
	}
	v.mu.Unlock()
	if brought {
		v.state.announce() // before the acknowledgement, so that an answered change is known on every node (C2)
	}
	if !owned {
		v.node.commit.retired = append(v.node.commit.retired, w)
	}
}

// lost handles a work whose volume or forged snapshot was deleted or closed before the work was stored.
func (v *Volume) lost(w *work, err error) {
	v.mu.Lock()
	v.node.unpin(w) // after a failure the pins still belong to the work
	if w.op.Kind.Aside() {
		w.err = err
	}
	v.returned(w)
	ours := w.abandon || w.from != nil || w.op.Kind.Aside() // else demote frees it, as soon as mu is free
	v.mu.Unlock()
	if ours {
		v.node.commit.retired = append(v.node.commit.retired, w)
	}
}

// tripped returns true if an operation failed in a way that concerns only this replica or one resync.
// The replica then refuses the stream and is filled again. Reasons: this pool is full although the
// owner's is not; a block has too many references here; the snapshot of a rollback is missing; metadata
// that the operation changes cannot be read; a write is longer than this pool's segments allow.
// Operations queued behind it fail with it.
func (v *Volume) tripped(w *work, err error) bool {
	full := errors.Is(err, lsfs.ErrNoSpace) || errors.Is(err, lsfs.ErrReferences) ||
		errors.Is(err, lsfs.ErrSnapshots) || damaged(err) ||
		w.op.Kind == lsfs.OpRollback && errors.Is(err, lsfs.ErrNoVolume) ||
		w.op.Kind == lsfs.OpWrite && errors.Is(err, lsfs.ErrInvalidOp)
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case w.op.Kind.Aside() && (full || errors.Is(err, lsfs.ErrInvalidOp) || errors.Is(err, lsfs.ErrRange)):
		// No room, a wrong checksum, or the copy has just been rolled back to a smaller snapshot.
		w.err = err // the resync fails and is tried again
	case w.from == nil:
		return false
	case errors.Is(err, lsfs.ErrGap): // an operation before w has failed
		if w.from == v.copy.ackTo && w.from != v.copy.refused { // that one came on an older link
			v.refuse(w.from)
		}
	case full:
		v.log.Error("this replica cannot follow, it will be filled again", "seq", w.op.ID.Seq, "err", err)
		v.dropBlocked()
		v.next = w.op.ID.Seq
		l := w.from
		if now := v.copy.ackTo; now != nil && now.Peer == l.Peer {
			l = now // the owner has a new link
		}
		v.refuse(l)
	default:
		return false
	}
	v.returned(w)
	v.node.unpin(w) // after a failure the pins still belong to the work
	v.node.commit.retired = append(v.node.commit.retired, w)
	return true
}

// durable acknowledges the operations of a commit: the owner retires those that all copies have, a
// replica tells its owner.
func (v *Volume) durable(list []*work) []*work {
	v.mu.Lock()
	if v.g.Role() == Active || v.g.Role() == Activating {
		list = v.retireLocked(list)
	} else if l := v.copy.ackTo; l != nil {
		seq := v.local // newest operation on this replica's disk (W3)
		l.Append(wire.Header{Type: wire.Ack, Volume: uint64(v.id), Epoch: uint64(v.g.Promised()),
			Seq: uint64(seq)}, nil, nil)
	}
	v.mu.Unlock()
	return list
}

// acknowledged handles a replica's cumulative acknowledgement (W3). It appends the operations that retire to list,
// for the caller to finish.
func (v *Volume) acknowledged(peer NodeID, epoch vol.Epoch, seq vol.Seq, list []*work) []*work {
	v.mu.Lock()
	// A replica that has promised a later epoch follows another owner: its numbers count that owner's
	// operations (W2).
	if f := v.owner.follower(peer); f != nil && f.link != nil && epoch <= v.g.Record().Epoch && seq > f.acked &&
		seq < v.next {
		f.acked = seq
		v.g.Progressed(v.node.now(), peer)
		list = v.retireLocked(list)
	}
	v.mu.Unlock()
	return list
}

// retire is retireLocked for callers outside a batch. It starts the commit of waiting writes that get their number.
func (v *Volume) retire() {
	v.mu.Lock()
	next := v.next
	list := v.retireLocked(nil)
	began := next != v.next
	v.mu.Unlock()
	if v.node.finish(list); began {
		v.node.sendQueued()
		v.node.pool.Wake()
	}
}

// retireLocked retires the operations that are durable here and at every replica that counts (W4): it
// unlocks their ranges and appends them to list. DURABLE is kept here.
func (v *Volume) retireLocked(list []*work) []*work {
	if v.g.Role() != Active && v.g.Role() != Activating {
		return list
	}
	committed := v.local
	for _, f := range v.owner.followers {
		switch {
		case v.g.NeedsAck(f.id):
			committed = min(committed, f.acked)
		case f.mirror && f.link != nil:
			// An operation need not be on a replica that is being filled, but the stream to it is
			// bounded: initiators are slowed to what it can store. An operation with references stays
			// in flight until the replica has stored it, because it may ask for the contents.
			if f.acked < f.refs || f.joining {
				committed = min(committed, f.acked)
			} else {
				committed = min(committed, f.acked+f.window())
			}
		}
	}
	for v.owner.flight.len() > 0 && v.owner.flight.at(0).op.ID.Seq <= committed &&
		!v.owner.lone(v.owner.flight.at(0), v.local) {
		w := v.owner.flight.pop()
		if !w.op.Relaxed {
			v.owner.firm = w.op.ID
		}
		if w.op.Kind == lsfs.OpState {
			v.state.note(bytes.Clone(w.op.State), true) // change announces it
		}
		v.locks.release(&w.hold, v.start)
		v.owner.retiredAt = reign.Never
		if w.op.ID.Seq == v.owner.sample.seq {
			v.owner.sample.seq = 0
			when := ordinary
			if len(v.g.Record().InSync) == 1 {
				when = oneCopy
			}
			v.node.sampled(&v.node.throttle.write, v.owner.sample.at, when)
		}
		list = append(list, w)
	}
	v.admit()
	return v.dropRefused(list)
}

// linkUp resumes the stream to a replica that counts, after the operation at which the replica stands.
func (v *Volume) linkUp(p *peer, l *link.Link, at wire.Position, here bool) {
	now := v.node.now()
	v.event(func(g *reign.Machine) {
		g.Lacks(p.id, !here || at.Inconsistent)
		f := v.owner.follower(p.id)
		if f == nil || g.Role() != Active && g.Role() != Activating {
			return
		}
		if f.mirror && !g.NeedsAck(f.id) {
			return // its resync starts over
		}
		if vol.Epoch(at.Promised) > g.Record().Epoch {
			// The replica follows another owner, and its numbers count that owner's operations (W2).
			v.node.spawn(v.register.reread)
			return
		}
		if !here || at.Durable.Seq < f.acked {
			// B4: the replica has less than it had acknowledged. It is struck and filled again.
			if here && v.policy.ram.Load() {
				v.node.cfg.Event(levelWarn, "replica-unflushed",
					fmt.Sprintf("volume %d: node %d came back without its newest writes, which were not flushed when "+
						"it lost power (policy mirrored-ram); this node has them, and fills it again", v.id, p.id))
			} else {
				v.node.cfg.Event(levelError, "replica-amnesia",
					fmt.Sprintf("volume %d: the copy of node %d came back without operations that it had "+
						"acknowledged (is an older disk in it?); it is filled again", v.id, p.id))
			}
			g.Broken(now, p.id)
			return
		}
		if at.Inconsistent {
			v.node.cfg.Event(levelError, "replica-amnesia",
				fmt.Sprintf("volume %d: the copy of node %d came back without all of its content (was metadata of "+
					"its pool damaged?); it is filled again", v.id, p.id))
			g.Broken(now, p.id)
			return
		}
		f.acked = at.Durable.Seq
		v.owner.resend(f, l, f.acked+1)
	})
	v.retire()
	v.retryHeld()
}

// linkDown ends the stream to a replica, and the resync that depends on it (M4). Called with mu.
func (o *ownerState) linkDown(to NodeID) {
	if f := o.follower(to); f != nil {
		f.link = nil
	}
	if s := o.syncing[to]; s != nil {
		s.cancel()
	}
}

// gap handles a replica that expected another number: it resends from there, or has the replica filled
// again.
func (v *Volume) gap(p *peer, l *link.Link, expected vol.Seq) {
	now := v.node.now()
	v.event(func(g *reign.Machine) {
		f := v.owner.follower(p.id)
		if f == nil || f.link != l {
			return
		}
		refused := expected == 0 || expected <= f.acked // the replica cannot continue this stream (C4, B4)
		if refused && (!f.mirror || g.NeedsAck(p.id)) { // the record may name it before this node knows (M7)
			g.Broken(now, p.id)
			return
		}
		// A replica that asks for the next new operation misses nothing: it has only read the record
		// that takes it in before this node has (perform).
		if f.mirror && (refused || expected < v.next && (v.owner.flight.len() == 0 ||
			v.owner.flight.at(0).op.ID.Seq > expected)) {
			if s := v.owner.syncing[p.id]; s != nil {
				s.breakOff() // the missing operations have retired: the resync starts over
			}
			return
		}
		// The replica has received all lower numbers, but they may not be on its disk: only its
		// acknowledgements count for that (W3).
		v.owner.resend(f, l, expected)
	})
	l.Send()
}

// demote drops everything in flight. The next owner decides the outcome, and a reset of their sessions
// tells the initiators that it is unknown (Z1). Called with mu; the returned function runs without it.
func (v *Volume) demote(reason string) func() {
	var failed []*Request
	var thens []func(error)
	var free []*work
	v.term++
	v.leaving, v.owner.sample.seq = false, 0
	if reason != "" {
		v.sessions.begin() // under the mutex: from here on no old request gets to the next owner
	}
	if v.owner.endActivation != nil {
		v.owner.endActivation()
		v.owner.endActivation = nil
	}
	for _, s := range v.owner.syncing {
		s.cancel()
	}
	clear(v.owner.unfinished)
	clear(v.owner.failing)
	v.missed.reset()
	unconfirmed := v.doubts.before(reign.Never)
	for v.owner.flight.len() > 0 {
		w := v.owner.flight.pop()
		v.locks.leave(&w.hold)
		if w.req != nil {
			failed = append(failed, w.req)
		} else if w.then != nil {
			thens = append(thens, w.then)
		}
		w.req, w.then = nil, nil
		if w.stored {
			free = append(free, w)
		} else {
			w.abandon = true
		}
	}
	for h := v.locks.waiters.head; h != nil; {
		next := h.next
		if w := h.work; w != nil {
			v.locks.leave(h)
			if w.req != nil {
				failed = append(failed, w.req)
			} else if w.then != nil {
				thens = append(thens, w.then)
			}
			v.node.unpin(w)
			free = append(free, w)
		}
		h = next
	}
	// Waiters with a channel check the role when they wake up.
	v.locks.rescan(v.start)
	v.owner.followers = nil
	v.active.Store(false)
	v.still.Broadcast()
	return func() {
		if reason != "" {
			v.log.Warn("ownership lost, sessions are dropped", "reason", reason)
			v.node.cfg.DropSessions(v.id, reason)
			v.sessions.end()
		}
		for _, r := range failed {
			endRequest(r, ErrUnavailable)
		}
		for _, f := range thens {
			f(ErrUnavailable)
		}
		v.endDoubts(unconfirmed, errElsewhere)
		for _, w := range free {
			v.node.works.put(w)
		}
		v.node.sendAnswers()
	}
}
