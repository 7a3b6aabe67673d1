package replication

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// passage is a chunk that has passed a gate.
type passage struct {
	lane  *lane
	leave func()
}

// arrive brings chunks to a lane, and returns when each has passed or waits. It needs virtual time.
func arrive(ctx context.Context, l *lane, chunks int, passed chan<- passage) {
	for range chunks {
		go func() {
			if leave, err := l.enter(ctx, 0); err == nil {
				passed <- passage{l, leave}
			}
		}()
	}
	synctest.Wait()
}

// lanesOf returns lanes of one gate, of a node whose clock stands still.
func lanesOf(count int, most quota) (n *Node, lanes []*lane) {
	n = &Node{cfg: Config{Clock: func() Instant { return second }}}
	var g chunkGate
	for range count {
		lanes = append(lanes, newLane(n, &g, func(Instant) quota { return most }))
	}
	return n, lanes
}

// TestGateSharesPlaces (Y6): a free place goes at once to the lane with the fewest chunks under way. Among equals it
// goes to the lane that has waited longest.
func TestGateSharesPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, lanes := lanesOf(3, quota{lane: 3, gate: 4})
		passed := make(chan passage, 20)
		var flying []passage
		var order []byte
		collect := func() {
			for synctest.Wait(); len(passed) > 0; {
				p := <-passed
				flying, order = append(flying, p), append(order, 'a'+byte(slices.Index(lanes, p.lane)))
			}
		}
		for _, l := range lanes {
			arrive(t.Context(), l, 6, passed)
		}
		collect()
		for oldest := range 4 {
			flying[oldest].leave()
			order = append(order, ' ')
			collect()
		}
		if got, want := string(order), "aaab c a b c"; got != want {
			t.Errorf("the lanes passed in the order %q, want %q", got, want)
		}
	})
}

// A lane without a place does not hold up the lanes behind it.
func TestGatePassesBlockedLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, lanes := lanesOf(2, quota{lane: 2, gate: 4})
		lanes[0].places = func(Instant) quota { return quota{} }
		passed := make(chan passage, 4)
		arrive(t.Context(), lanes[0], 2, passed)
		if arrive(t.Context(), lanes[1], 2, passed); len(passed) != 2 || lanes[0].flying.Load() != 0 {
			t.Errorf("%d chunks passed, %d of them without a place", len(passed), lanes[0].flying.Load())
		}
	})
}

// A chunk passes only when it has a place and the throttle allows it. A cancelled chunk keeps no place.
func TestGateAsksThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, lanes := lanesOf(3, quota{lane: 1, gate: 1})
		n.throttle.ceiling.Store(ResyncFloor)
		n.throttle.filled = second
		passed := make(chan passage, 3)
		ctx, giveUp := context.WithCancel(t.Context())
		arrive(t.Context(), lanes[0], 1, passed)
		arrive(ctx, lanes[1], 1, passed)
		arrive(t.Context(), lanes[2], 1, passed)
		giveUp()
		(<-passed).leave()
		if time.Sleep(time.Second); len(passed) > 0 {
			t.Fatal("Y6: a chunk goes although the allowance is used up")
		}
		n.throttle.charge(-chunkCost)
		if time.Sleep(2 * waitAtMost); len(passed) != 1 || !lanes[2].busy() || lanes[1].busy() {
			t.Fatalf("%d chunks passed", len(passed))
		}
		if (<-passed).leave(); lanes[2].gate.flying != 0 || lanes[2].gate.timer != nil {
			t.Errorf("the empty gate counts %d chunks, or has a timer", lanes[2].gate.flying)
		}
	})
}
