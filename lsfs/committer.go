package lsfs

import (
	"context"
	"fmt"
)

// Kick starts the commit of what was appended. If no commit is running, at most two short operations wait, there is
// room for them, and they need no slow flush, Kick commits them on the calling goroutine and calls their Done there.
// Otherwise the committer takes them.
func (s *Store) Kick() {
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if s.attended() {
		return
	}
	if !q.affordable(s.waiting.Load()) || len(q.tasks) > 0 || q.closed || s.short() || s.paused() {
		q.rouse()
		return
	}
	q.busy = true
	q.mu.Unlock()
	s.runOnce()
	q.mu.Lock()
	q.busy = false
	s.rouse()
}

// Wake is Kick for callers that must not wait for the devices: the committer always does the work.
func (s *Store) Wake() {
	q := &s.queue
	q.mu.Lock()
	if !s.attended() {
		q.rouse()
	}
	q.mu.Unlock()
}

// attended says that nobody has to be woken for the queued operations: there are none, a goroutine that has the role
// looks at them when it is done, or they wait for others. Called with queue.mu.
func (s *Store) attended() bool {
	q := &s.queue
	return q.head == nil || q.busy || s.gathering()
}

// committer takes the role whenever there is work that no caller does inline.
func (s *Store) committer() {
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		switch {
		case !q.busy && s.runnable():
			q.busy = true
			q.mu.Unlock()
			s.runOnce()
			q.mu.Lock()
			q.busy = false
			if q.others > 0 {
				q.wake.Broadcast()
			}
		case q.closed && !q.busy && (q.head == nil || s.Failure() != nil) && len(q.tasks) == 0:
			return
		default:
			if q.head != nil && !q.busy && s.short() {
				s.stats.spaceWaits.Add(1)
				s.shortage.raise()
			}
			q.wake.Wait()
		}
	}
}

// runnable says whether a holder of the role has something to do. Called with queue.mu.
func (s *Store) runnable() bool {
	q := &s.queue
	return len(q.tasks) > 0 || len(q.dormant) > 0 || s.ckpt.due() || q.head != nil && !s.gathering() &&
		(!s.short() && !s.paused() || s.shortage.full.Load() || s.Failure() != nil)
}

// runOnce does one piece of work with the committing role: a cut that is due,
// a task, or a batch of operations. It says whether there may be more.
func (s *Store) runOnce() bool {
	q := &s.queue
	if s.Failure() == nil {
		if err := s.ckpt.admit(); err != nil {
			s.poison(err)
		}
	}
	s.stripes.plan(s.waiting.Load())
	q.mu.Lock()
	if len(q.dormant) > 0 {
		s.batch.pinned = append(s.batch.pinned[:0], q.dormant...)
		q.dormant = q.dormant[:0]
		q.mu.Unlock()
		s.reapAll(s.batch.pinned)
		return true
	}
	if len(q.tasks) > 0 {
		t := q.tasks[0]
		q.tasks = append(q.tasks[:0], q.tasks[1:]...)
		q.mu.Unlock()
		t.done <- s.runTask(t)
		return true
	}
	refuse := false
	if s.short() && s.Failure() == nil {
		if q.head == nil || !s.shortage.full.Load() {
			q.mu.Unlock()
			s.shortage.raise()
			return false
		}
		refuse = true
	}
	if s.Failure() == nil && !s.shortage.full.Load() && s.paused() {
		q.mu.Unlock()
		return false
	}
	s.take()
	q.mu.Unlock()
	if len(s.batch.ops) == 0 {
		return false
	}
	s.runBatch(refuse)
	return true
}

// runBatch logs and applies the operations that take put into the batch.
func (s *Store) runBatch(refuse bool) {
	b := &s.batch
	if op := b.ops[0]; op.Kind == opTask && op.task.alone() {
		op.err = s.runTask(op.task)
		s.finish()
		return
	}
	s.nextRound()
	s.claimed.Store(0)
	b.reset()
	if !s.stripes.inUse() {
		b.plan() // else the stripes copy the blocks
	}
	s.known = b.known
	foreseen, ready := s.foreseeProbes(b.ops), len(b.ops)
	if b.several() {
		ready = s.prefetch(b.ops, &s.bids)
	}
	defer s.gaps.close()
	for i, op := range b.ops {
		if i > 0 && (i == ready || s.pg.Held() > s.pg.Frames()/2 || s.gaps.tolerant) {
			// BOUNDED: one write into a shared leaf may need the identities of 512 blocks. And an operation that goes
			// on without an unreadable page is the last of its commit: later ones may need that page.
			s.putBack(i)
			break
		}
		if i == foreseen {
			foreseen += s.foreseeProbes(b.ops[i:])
		}
		s.waiting.Add(-int64(op.payloadBytes))
		if op.err == nil {
			op.err = s.Failure()
		}
		if op.err == nil {
			s.gaps.offer(op.Kind.fills() || op.Kind.empties())
			op.err = s.stage(op, refuse)
		}
		if op.err == errClaimed {
			op.err = nil
			s.putBack(i)
			s.shortage.raise()
			break
		}
	}
	s.known = nil
	clear(b.known)
	if b.n > 0 {
		dirty := s.pg.DirtyPages()
		b.relaxed = true
		for _, op := range b.ops {
			b.relaxed = b.relaxed && (op.err != nil || op.Relaxed && op.Kind.fills())
		}
		err := s.write()
		if err == nil {
			if s.gaps.tolerant {
				s.ckpt.askForCut() // after it no start needs the unreadable page
			}
			if b.several() {
				s.foreseeApply(b)
			}
			b.chooseWarm(&s.state)
			if err = s.applyBatch(); err == nil {
				s.stats.warmBlocks.Add(b.warm(s.l1))
			}
		}
		s.charge(int64(b.end)+b.bytes, max(s.pg.DirtyPages()-dirty, 0))
		for _, op := range b.ops {
			if op.err == nil {
				op.err = err
			}
		}
	}
	for _, bid := range b.pinned {
		s.Unpin(bid)
	}
	s.expectAnswers(b)
	s.finish()
}

// finish completes the operations of the batch in the order of Append, then calls the hook once.
func (s *Store) finish() {
	b, pages := &s.batch, int64(0)
	for _, op := range b.ops {
		pages += op.pages
	}
	s.waitingPages.Add(-pages)
	for i, op := range b.ops {
		err := op.err
		if err == nil {
			// The references are counted now, so the pins can go. The pins of a failed operation stay with its
			// caller.
			for _, bid := range op.Pinned {
				if bid != 0 {
					s.Unpin(bid)
				}
			}
		}
		b.ops[i] = nil
		op.Done(op, err)
	}
	b.ops = b.ops[:0]
	if s.onCommit != nil {
		s.onCommit()
	}
}

func (s *Store) reapAll(bids []BID) {
	s.nextRound()
	for _, b := range bids {
		for {
			s.mu.Lock()
			_, _, missing := s.entryOf(b)
			if missing == 0 {
				s.reapDormant(b)
				s.mu.Unlock()
				break
			}
			s.mu.Unlock()
			if err := s.pg.Fault(missing, true); err != nil {
				// The identity stays as a leak until the next start frees it.
				break
			}
		}
	}
}

// do queues a task in the order of operations and waits for it. When ctx ends
// first the task may still take effect.
func (s *Store) do(ctx context.Context, t *task) error {
	t.done = make(chan error, 1)
	op := t.op()
	op.Done = func(_ *Op, err error) { t.done <- err }
	q := &s.queue
	q.mu.Lock()
	if q.closed {
		q.mu.Unlock()
		return ErrClosed
	}
	q.push(op)
	q.mu.Unlock()
	s.Kick()
	select {
	case err := <-t.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// doTrimmed does a task that may have to wait until blocks are freed.
func (s *Store) doTrimmed(ctx context.Context, t *task) error {
	for stuck := error(nil); ; stuck = s.trimmer.why() {
		err := s.do(ctx, t)
		if err != errTail {
			return err
		}
		if stuck != nil {
			return fmt.Errorf("%w: %w", err, stuck)
		}
		s.trimmer.kick()
		if err := s.trimmer.wait(ctx); err != nil {
			return err
		}
	}
}
