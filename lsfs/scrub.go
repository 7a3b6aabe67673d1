package lsfs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// A scrub reads everything that is in use from the devices, past all caches, and proves it: superblocks, root, page
// directory, pages of metadata (scrubpages.go), reference counts against the maps (refcheck.go), each stored block
// against its checksum and its fingerprint (scrubblocks.go, scrubsegments.go), and the headers of commits
// (scrubcommits.go). It repairs metadata from copies and parity, blocks from RAM or from another replica, and counters
// from the maps.
//
//	waiting -(due, or Start)-> superblocks -> pages -> references -> blocks -> commits -> waiting
//	   ^--------------------------- Stop, from anywhere ----------------------------+
//
// A pass goes slowly: fast enough to end within the interval, and at least at scrubFloor. Unless it runs at full
// speed, it keeps the devices busy for at most one part in scrubShare of the time. So a large pool is nearly always in
// a pass, and nothing urgent may wait for its end.

// scrubAgain is the time until the next pass if the last one left the store unable to free space.
const scrubAgain = time.Hour

// recountBackoff multiplies the pauses between passes that cannot prove doubtful counters: the damage may last.
const recountBackoff = 4

// Progress of a pass, from 0 to 1, at the end of a phase: reading blocks is nearly all of it.
const (
	donePages      = 0.04
	doneReferences = 0.08
	doneBlocks     = 0.97
)

// scrubber begins passes when they are due or asked for, and takes them through their phases.
type scrubber struct {
	scrubPass  // mu guards the fields below as well
	news       news
	now        func() time.Time
	phases     map[ScrubPhase]func(context.Context) error
	begin      func()                      // before a pass
	settle     func(context.Context) error // after each phase
	checkpoint func() error                // makes repairs durable

	cond    sync.Cond // signalled at the end of a pass
	asked   bool      // a pass shall begin now
	running bool
	ended   bool
	passed  bool // a pass has finished since the start of the store
	cancel  context.CancelFunc
	begun   time.Time // start of the pass, or of the part that this process does
	begunAt float64   // progress at that time

	recountIn time.Duration // pause after a pass that could not prove doubtful counters
}

func (k *scrubber) init(c *Config, failure func() error, live func() int64) {
	k.cond.L = &k.mu
	k.wake, k.failure, k.live = make(signal, 1), failure, live
	k.interval, k.state, k.now = c.ScrubInterval, c.ScrubFrom, c.Now
	k.retryAt = time.Now().Add(retryEvery)
}

func (k *scrubber) start(fullSpeed bool) {
	k.mu.Lock()
	k.state.Stopped, k.asked, k.full = false, true, fullSpeed
	k.mu.Unlock()
	k.wake.raise()
}

func (k *scrubber) stop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state.Stopped, k.asked = true, false
	if k.cancel != nil {
		k.cancel()
	}
}

// end interrupts the running pass, and lets no other begin.
func (k *scrubber) end() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ended = true
	if k.cancel != nil {
		k.cancel()
	}
	k.cond.Broadcast()
}

func (k *scrubber) wait(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		k.mu.Lock()
		k.cond.Broadcast()
		k.mu.Unlock()
	})()
	k.mu.Lock()
	defer k.mu.Unlock()
	for (k.asked || k.running) && !k.ended {
		if err := ctx.Err(); err != nil {
			return err
		}
		k.cond.Wait()
	}
	return k.failure()
}

func (k *scrubber) status(lost []Place) ScrubStatus {
	k.mu.Lock()
	defer k.mu.Unlock()
	st := ScrubStatus{ScrubState: k.state, Running: k.asked || k.running && !k.state.Stopped, FullSpeed: k.full,
		Done: k.done, Reclaim: !k.doubts.low.Load()}
	st.Lost, st.Recount = lost, st.Recount || k.doubts.high.Load()
	if k.running && k.done > k.begunAt {
		took := k.now().Sub(k.begun)
		st.Left = time.Duration(float64(took) / (k.done - k.begunAt) * (1 - k.done))
	}
	if !k.state.Stopped && k.interval > 0 {
		st.NextPass = k.due()
	}
	return st
}

// due returns the time at which the next pass begins. The caller has k.mu.
func (k *scrubber) due() time.Time {
	if k.state.Phase != ScrubIdle || k.doubts.high.Load() || (k.doubts.low.Load() || k.state.Recount) && !k.passed {
		return k.now()
	}
	next := k.state.Last.Started.Add(k.interval)
	if again := k.state.Last.Finished.Add(scrubAgain); k.doubts.low.Load() && again.Before(next) {
		next = again
	}
	if again := k.state.Last.Finished.Add(k.recountIn); k.state.Recount && again.Before(next) {
		next = again
	}
	return next
}

// loop runs passes when they are due or asked for, until stop is closed.
func (k *scrubber) loop(stop <-chan struct{}) {
	for {
		k.mu.Lock()
		// No pass begins by itself in the first minute: it belongs to the start of the store.
		begin := !k.ended && (k.asked || !k.state.Stopped && k.interval > 0 && !k.begun.IsZero() &&
			!k.now().Before(k.due()))
		if k.begun.IsZero() {
			k.begun = k.now()
		}
		var ctx context.Context
		if ctx, k.cancel = context.WithCancel(context.Background()); k.ended {
			k.cancel()
		}
		if begin {
			k.running, k.asked = true, false
			k.begun, k.begunAt = k.now(), k.done
		}
		k.mu.Unlock()
		if begin {
			err := k.run(ctx)
			k.mu.Lock()
			k.running, k.full = false, k.full && k.asked
			if k.asked {
				k.wake.raise() // the pass has taken the first signal
			}
			k.cond.Broadcast()
			k.mu.Unlock()
			if err != nil && !errors.Is(err, context.Canceled) && k.failure() == nil {
				k.news.Warn("scrub stopped", "err", err)
			}
		} else {
			k.retryIfDue(ctx)
		}
		k.cancel()
		select {
		case <-k.wake:
		case <-time.After(retryEvery):
		case <-stop:
			return
		}
	}
}

// run takes a pass from its current phase to the end.
func (k *scrubber) run(ctx context.Context) error {
	k.mu.Lock()
	// Space is freed again only after the counts are proven, so a pass that is beyond them begins anew.
	if k.state.Phase == ScrubIdle || k.doubts.low.Load() && k.state.Phase.after(ScrubReferences) {
		k.state.Phase, k.state.Next, k.done = scrubOrder[0], 0, 0
		k.state.Current = ScrubResult{Started: k.now()}
		k.begin()
		k.begunAt = 0
		k.state.Recount = k.doubts.high.Swap(false) || k.state.Recount
	}
	from, next := k.state.Phase, k.state.Next
	k.mu.Unlock()
	for _, p := range scrubOrder {
		if from.after(p) {
			continue
		}
		k.enter(p, next)
		next = 0
		if err := k.phases[p](ctx); err != nil {
			return err
		}
		if err := k.settle(ctx); err != nil {
			return err
		}
	}
	if err := k.secure(); err != nil {
		return err
	}
	k.mu.Lock()
	r := &k.state.Current
	r.Finished = k.now()
	k.state.Last, k.state.Phase, k.state.Next, k.done = *r, ScrubIdle, 0, 1
	last := *r
	k.passed = true
	if k.recountIn = min(max(retryEvery, recountBackoff*k.recountIn), k.interval); !k.state.Recount {
		k.recountIn = 0
	}
	k.mu.Unlock()
	if last.Damaged > 0 || last.Counters > 0 {
		k.news.event(Event{Code: "scrub",
			Text: fmt.Sprintf("scrub read %d blocks and %d pages: %d damaged, %d repaired, %d lost, %d counters "+
				"corrected",
				last.Blocks, last.Pages, last.Damaged, last.Repaired, last.Lost, last.Counters)})
	}
	k.news.Info("scrub is through", "blocks", last.Blocks, "pages", last.Pages, "damaged", last.Damaged, "repaired",
		last.Repaired, "lost", last.Lost, "counters", last.Counters)
	return nil
}

// secure takes a checkpoint if the pass has repaired anything, so that its last repairs are durable when it ends.
func (k *scrubber) secure() error {
	k.mu.Lock()
	repaired := k.state.Current.Repaired
	k.mu.Unlock()
	if repaired == 0 {
		return nil
	}
	return k.checkpoint()
}
