package lsfs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// bareScrubber has no store, and its phases do nothing.
func bareScrubber() *scrubber {
	nothing := func(context.Context) error { return nil }
	k := &scrubber{news: news{slog.New(slog.DiscardHandler), func(Event) {}},
		phases: map[ScrubPhase]func(context.Context) error{}, begin: func() {}, settle: nothing}
	k.doubts, k.retry = &doubts{}, func(context.Context) {}
	k.init(&Config{ScrubInterval: time.Hour, Now: time.Now}, func() error { return nil }, func() int64 { return 0 })
	for _, p := range scrubOrder {
		k.phases[p] = nothing
	}
	return k
}

// TestScrubPhases: a pass goes through its phases in order, goes on where it was stopped, and reports its findings.
func TestScrubPhases(t *testing.T) {
	var met []ScrubPhase
	fail := ScrubBlocks
	k := bareScrubber()
	checkpoints := 0
	k.checkpoint = func() error { checkpoints++; return nil }
	stopped := errors.New("stopped")
	for _, p := range scrubOrder {
		k.phases[p] = func(context.Context) error {
			met = append(met, p)
			if p == fail {
				k.at(7, progress(7, 10, doneReferences, doneBlocks))
				return stopped
			}
			k.damaged(1, p != ScrubCommits)
			return nil
		}
	}
	k.doubts.high.Store(true)
	if err := k.run(t.Context()); !errors.Is(err, stopped) || k.doubts.high.Load() {
		t.Fatalf("%v, doubt %v", err, k.doubts.high.Load())
	}
	if st := k.status(nil); st.Phase != ScrubBlocks || st.Next != 7 || st.Done <= doneReferences {
		t.Fatalf("stopped at %+v", st)
	}
	fail = ScrubIdle
	if err := k.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := append(slices.Clone(scrubOrder[:4]), scrubOrder[3:]...)
	if !slices.Equal(met, want) {
		t.Errorf("phases %v, want %v", met, want)
	}
	if last := k.status(nil).Last; last.Damaged != 5 || last.Repaired != 4 || last.Finished.IsZero() {
		t.Errorf("%+v", last)
	}
	if checkpoints != 1 {
		t.Errorf("%d checkpoints, want one behind the repairs", checkpoints)
	}
}

// TestScrubWhileHalted: a store that frees no space starts in the midst of a pass. It counts the references first, with
// half of the time instead of the usual share.
func TestScrubWhileHalted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := bareScrubber()
		k.state.Phase, k.state.Next = ScrubBlocks, 7
		k.doubts.low.Store(true)
		var pauses []time.Duration
		read := func(ctx context.Context) error {
			began := time.Now()
			err := k.throttle(ctx, 4096, time.Second)
			pauses = append(pauses, time.Since(began))
			return err
		}
		k.phases[ScrubReferences], k.phases[ScrubBlocks] = read, read
		if err := k.run(t.Context()); err != nil {
			t.Fatal(err)
		}
		if want := []time.Duration{time.Second, (scrubShare - 1) * time.Second}; !slices.Equal(pauses, want) {
			t.Errorf("pauses of %v, want %v", pauses, want)
		}
	})
}

// A store that frees no space counts at once after a start, however young its last pass is. It waits only after a pass
// of its own that has not helped.
func TestScrubDueWhileHalted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := time.Now()
		time.Sleep(time.Minute)
		k := bareScrubber()
		k.interval, k.state.Last = 24*time.Hour, ScrubResult{Started: before, Finished: before}
		k.doubts.low.Store(true)
		if wait := time.Until(k.status(nil).NextPass); wait != 0 {
			t.Errorf("the first pass is due in %v", wait)
		}
		if err := k.run(t.Context()); err != nil {
			t.Fatal(err)
		}
		if wait := time.Until(k.status(nil).NextPass); wait != scrubAgain {
			t.Errorf("the second pass is due in %v", wait)
		}
	})
}

// TestScrubDueWhileDoubtful: doubtful counters make a pass due at once after a start. Passes that cannot prove them
// follow after ever longer pauses.
func TestScrubDueWhileDoubtful(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := bareScrubber()
		k.state.Recount, k.state.Last = true, ScrubResult{Started: time.Now(), Finished: time.Now()}
		for _, want := range []time.Duration{0, time.Minute, 4 * time.Minute, 16 * time.Minute, time.Hour, time.Hour} {
			if wait := time.Until(k.status(nil).NextPass); wait != want {
				t.Errorf("a pass is due in %v, want %v", wait, want)
			}
			if err := k.run(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestRetryDuringPass: lost blocks are looked for each minute, while a pass runs too.
func TestRetryDuringPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, retries := bareScrubber(), 0
		k.retry = func(context.Context) { retries++ }
		k.phases[ScrubBlocks] = func(ctx context.Context) (err error) {
			for end := time.Now().Add(10*retryEvery + retryEvery/2); time.Now().Before(end) && err == nil; {
				err = k.throttle(ctx, scrubFloor, 0)
			}
			return err
		}
		if err := k.run(t.Context()); err != nil || retries != 10 {
			t.Errorf("%d retries in ten minutes: %v", retries, err)
		}
	})
}
