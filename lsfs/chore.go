package lsfs

import (
	"context"
	"sync"
	"time"
)

// chore is background work that the core asks for and a worker does in rounds. The core knows the chore, not the
// worker.
type chore struct {
	mu     sync.Mutex
	cond   sync.Cond
	work   bool
	ended  bool
	rounds uint64 // that have ended
	wanted uint64 // rounds that callers of wait need
	stuck  error  // the first error of the last round
	again  *time.Timer
}

// choreAgain is the delay before a round is repeated that met an error: the device may read well by then.
const choreAgain = 10 * time.Minute

func (t *chore) init() {
	t.cond.L = &t.mu
	t.again = time.AfterFunc(choreAgain, t.kick)
	t.again.Stop()
	t.work = true // work may be left over from before the start
}

// kick asks for a round.
func (t *chore) kick() {
	t.mu.Lock()
	t.work = true
	t.cond.Broadcast()
	t.mu.Unlock()
}

func (t *chore) stopNow() {
	t.mu.Lock()
	t.ended = true
	t.again.Stop()
	t.cond.Broadcast()
	t.mu.Unlock()
}

// wait returns when a whole round has begun and ended since the call.
func (t *chore) wait(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		t.mu.Lock()
		t.cond.Broadcast()
		t.mu.Unlock()
	})
	defer stop()
	t.mu.Lock()
	defer t.mu.Unlock()
	target := t.rounds + 2
	t.wanted = target
	t.cond.Broadcast() // not in the loop: two callers would wake each other without a pause
	for t.rounds < target && !t.ended {
		if err := ctx.Err(); err != nil {
			return err
		}
		t.cond.Wait()
	}
	if t.ended {
		return ErrClosed
	}
	return nil
}

// why returns the error that kept the last round from doing everything, nil if there was none.
func (t *chore) why() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stuck
}

// next waits until the worker should begin a round. It returns false when the chore has ended.
func (t *chore) next() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for !t.work && t.wanted <= t.rounds && !t.ended {
		t.cond.Wait()
	}
	t.work = false
	return !t.ended
}

// over says whether the worker should stop.
func (t *chore) over() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended
}

// done ends a round.
func (t *chore) done(stuck error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stuck = stuck; stuck != nil && !t.ended {
		t.again.Reset(choreAgain)
	}
	t.rounds++
	t.cond.Broadcast()
}
