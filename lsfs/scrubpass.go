package lsfs

import (
	"context"
	"sync"
	"time"
)

// scrubPass is a pass as its phases see it: they report what they find and how far they are, and wait as long as the
// speed of the pass requires.
type scrubPass struct {
	interval time.Duration
	wake     signal       // a pass was asked for, or full speed from now on
	failure  func() error // why the store has stopped
	live     func() int64 // bytes that a pass reads
	doubts   *doubts
	retry    func(context.Context) // looks for copies of lost blocks
	retryAt  time.Time             // when that is due next

	mu     sync.Mutex
	state  ScrubState
	full   bool
	done   float64
	pinned bool
}

// enter begins a phase, or goes on with it, at a place.
func (k *scrubPass) enter(p ScrubPhase, next uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state.Phase, k.state.Next, k.pinned = p, next, false
}

// note counts what a phase found.
func (k *scrubPass) note(f func(*ScrubResult)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f(&k.state.Current)
}

// damaged counts n damaged items, and also counts them as repaired if they are.
func (k *scrubPass) damaged(n uint64, repaired bool) {
	k.note(func(r *ScrubResult) {
		if r.Damaged += n; repaired {
			r.Repaired += n
		}
	})
}

// next returns the place at which the phase goes on.
func (k *scrubPass) next() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.Next
}

// recounting says whether this pass has to prove doubtful counters.
func (k *scrubPass) recounting() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.Recount
}

// recounted ends that doubt.
func (k *scrubPass) recounted() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state.Recount = false
}

// pin says whether the phase has findings that are only in RAM. Meanwhile at does not change the place at which the
// phase goes on, so that it finds them again after an interruption.
func (k *scrubPass) pin(pinned bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.pinned = pinned
}

// at records the place at which a phase goes on, and the progress of the pass.
func (k *scrubPass) at(next uint64, done float64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.pinned {
		k.state.Next = next
	}
	k.done = done
}

// progress is that of a pass whose phase has done n items out of all. It is from when the phase begins, and to when it
// ends.
func progress(n, all uint64, from, to float64) float64 {
	return from + (to-from)*min(1, float64(n)/float64(max(all, 1)))
}

const (
	// scrubFloor is the lowest speed, in bytes a second: a small pool is done in minutes.
	scrubFloor = 4 << 20
	// scrubShare bounds the time that a pass keeps the devices busy: one part in 20.
	scrubShare = 20
	// retryEvery is how often copies of lost blocks are looked for.
	retryEvery = time.Minute
)

// retryIfDue calls retry, for one part in scrubShare of the time at most: a device may take seconds to refuse each lost
// block, and serves nobody meanwhile.
func (k *scrubPass) retryIfDue(ctx context.Context) {
	if began := time.Now(); !began.Before(k.retryAt) {
		k.retry(ctx)
		k.retryAt = began.Add(max(retryEvery, scrubShare*time.Since(began)))
	}
}

// throttle is called after n bytes were read in the time took. It waits as long as the speed of the pass requires. From
// time to time it calls retry, so the caller has no lock.
func (k *scrubPass) throttle(ctx context.Context, n int, took time.Duration) error {
	k.note(func(r *ScrubResult) { r.Bytes += uint64(n) })
	if err := k.failure(); err != nil {
		return err
	}
	k.retryIfDue(ctx)
	k.mu.Lock()
	full, urgent := k.full, k.doubts.low.Load() && !k.state.Phase.after(ScrubReferences)
	k.mu.Unlock()
	if full {
		return ctx.Err()
	}
	rate := max(scrubFloor, k.live()/max(1, int64(k.interval/time.Second)))
	wait := max(time.Duration(int64(n)*int64(time.Second)/rate)-took, took*(scrubShare-1))
	if urgent {
		wait = took // the pool fills up until the counts are proven
	}
	if wait <= 0 {
		return ctx.Err()
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C:
	case <-k.wake:
	case <-ctx.Done():
	}
	return ctx.Err()
}
