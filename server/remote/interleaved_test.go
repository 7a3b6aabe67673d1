package remote

import (
	"bytes"
	"iter"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// paused is a step that stands still between two of its calls.
type paused struct {
	name  string
	f     *faults
	next  func() (struct{}, bool)
	pause func()
}

func (p *pair) beginStep(name string, side int) *paused {
	s := &paused{name: name, f: p.f}
	s.next, _ = iter.Pull(func(yield func(struct{}) bool) {
		s.pause = func() { yield(struct{}{}) }
		p.f.pause = s.pause
		_ = steps[name](p, side)
	})
	return s
}

// whole is more calls than a step makes.
const whole = 1000

// advance lets the step make some calls, and returns whether it has ended.
func (s *paused) advance(calls int) (ended bool) {
	s.f.pause = s.pause
	defer func() { s.f.pause = nil }()
	for range calls {
		if _, more := s.next(); !more {
			return true
		}
	}
	return false
}

// evenly draws a number below n. By itself rapid prefers small ones.
func evenly(t *rapid.T, n uint64) int {
	return int(rapid.Uint64().Draw(t, "calls") * 0x9e3779b97f4a7c15 >> 32 % n)
}

// A run stands still between any two calls. Another node completes that run, and comes some way with the next one. Then
// the first run goes on: it brings nothing into the later moment, and drops no moment that has arrived.
func TestRunGoesOnLate(t *testing.T) {
	for first, ended := 1, false; !ended; first++ {
		for later := 1; later < 60; later += 5 {
			p := newPair(t, 1)
			p.run(0)
			p.write(0, 0, 1, 1)
			late := p.beginStep("clock", 0)
			ended = late.advance(first)
			p.run(0)
			arrived := p.relation(1).Newest()
			p.write(0, 0, 1, 2)
			p.write(0, 0, 2, 2)
			next := p.beginStep("clock", 0)
			next.advance(later)
			late.advance(whole)
			if p.relation(1).Newest().Taken.Before(arrived.Taken) {
				t.Fatalf("after %d and %d calls: snapshot %s is dropped", first, later, arrived.Name)
			}
			next.advance(whole)
			p.check()
		}
	}
}

// Nodes and administrators of both clusters work at the same time, and each may stand still between any two calls. The
// volume is written, and grows. Each complete snapshot of the copies is one moment of it. Unless somebody forces a side,
// hosts find what they have written wherever the volume goes.
func TestInterleaved(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := newPair(t, 1)
		p.run(0)
		if rapid.Bool().Draw(t, "faults") {
			p.f.next = func() (int, bool) { return evenly(t, 128), rapid.Bool().Draw(t, "late") }
		}
		names := []string{"clock", "clock", "clock", "switch", "cancel"}
		forced := rapid.Bool().Draw(t, "forced")
		if forced {
			names = append(names, "failover", "reverse")
		}
		volume := func(side int) vol.ID { return p.relation(side).Members[0].Volume }
		live := func(side int) []byte { return p.sides[side].live(volume(side)) }
		written := bytes.Clone(live(0))
		check := func() {
			p.check()
			for side := range p.sides {
				if !forced && p.relation(side).Open() && !bytes.Equal(live(side), written) {
					t.Fatalf("hosts of side %d miss what was written", side)
				}
			}
		}
		var running []*paused
		advance := func(i, calls int) {
			if running[i].advance(calls) {
				running = slices.Delete(running, i, i+1)
			}
			check()
		}
		for turn := range rapid.IntRange(1, 60).Draw(t, "turns") {
			// Before a reverse the volumes are taken away from hosts.
			hosts := !slices.ContainsFunc(running, func(s *paused) bool { return s.name == "reverse" })
			for side := range p.sides {
				if hosts && p.relation(side).Open() {
					blocks := len(live(side)) / block
					if turn%5 == 0 {
						blocks++
						p.sides[side].must(&state.ResizeVolume{Volume: volume(side), SizeBytes: uint64(blocks * block)})
					}
					p.write(side, 0, blocks-1-turn%5, byte(turn+1))
					written = bytes.Clone(live(side))
				}
			}
			i := rapid.IntRange(0, min(len(running), 2)).Draw(t, "step")
			if i == len(running) {
				name, side := rapid.SampledFrom(names).Draw(t, "name"), rapid.IntRange(0, 1).Draw(t, "side")
				running = append(running, p.beginStep(name, side))
			}
			advance(i, 1+evenly(t, 64))
		}
		for len(running) > 0 {
			advance(0, whole)
		}
		p.heal()
	})
}
