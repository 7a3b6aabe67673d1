package lsfs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"
)

// TestScrubPhases: a pass goes through its phases in order, goes on where it was stopped, and names what it found. No
// store is needed for that.
func TestScrubPhases(t *testing.T) {
	var met []ScrubPhase
	fail := ScrubBlocks
	k := &scrubber{doubts: &doubts{}, news: news{slog.New(slog.DiscardHandler), func(Event) {}},
		phases: map[ScrubPhase]func(context.Context) error{}, begin: func() {}, finish: func(context.Context) error {
			return nil
		}}
	k.init(&Config{ScrubInterval: time.Hour, Now: time.Now}, func() error { return nil }, func() int64 { return 0 })
	checkpoints := 0
	k.checkpoint = func() error { checkpoints++; return nil }
	stopped := errors.New("stopped")
	for _, p := range scrubOrder {
		k.phases[p] = func(context.Context) error {
			met = append(met, p)
			if p == fail {
				k.at(7, 10, doneReferences, doneBlocks)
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
