package replication

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/vol"
)

// lonely is a membership without a node and without peers: the test gives their answers.
type lonely struct {
	membership
	clock  Instant
	policy policy
	stamps beacons
}

func newLonely(rec Record, fit bool) *lonely {
	x := &lonely{clock: 1 << 40}
	n := &Node{cfg: Config{Clock: func() Instant { return x.clock }}, self: 1, timing: DefaultTiming}
	x.begin(n, rec.Volume, &x.policy, x)
	x.beacons, x.out = &x.stamps, x
	x.policy.strict.Store(rec.StrictReads)
	x.event(func(g *reign.Machine) { g.Recorded(x.clock, rec, fit) })
	return x
}

// perform has each proposal accepted, and each activation succeed.
func (x *lonely) perform(a reign.Action, after []func()) []func() {
	switch c := a.Change; a.Kind {
	case reign.Propose:
		rec := *x.g.Record()
		rec.Epoch, rec.Owner, rec.InSync = c.Expect+1, c.Owner, c.InSync
		after = append(after, func() { x.event(func(g *reign.Machine) { g.Proposed(x.clock, c, rec, nil) }) })
	case reign.Activate:
		after = append(after, func() { x.event(func(g *reign.Machine) { g.Activated(x.clock, g.Record().Epoch) }) })
	}
	return after
}

func (x *lonely) sendQueued() {}

func (x *lonely) sendAnswers() {}

func (x *lonely) answer(r *Request, err error) { endRequest(r, err) }

// TestDoubt (R3): a strict read is answered after a grant of a beacon that was made after the read, and not after any
// earlier one.
func TestDoubt(t *testing.T) {
	x := newLonely(Record{Volume: 1, Epoch: 2, Owner: 1, InSync: []NodeID{1, 2}, StrictReads: true}, true)
	before := x.clock
	x.stamps.newest.Store(int64(before))
	x.granted(x.clock, 2, before)
	if !x.Serving() || x.mayServe() {
		t.Fatalf("serving: %t, without asking: %t", x.Serving(), x.mayServe())
	}

	var answers []error
	then := func(err error) { answers = append(answers, err) }
	x.confirm(x.term+1, then)
	if len(answers) != 1 || !errors.Is(answers[0], errElsewhere) {
		t.Errorf("a read of another term: %v", answers)
	}
	answers = nil
	x.confirm(x.term, then)
	if x.stamps.asking.Load() != &x.membership {
		t.Error("no beacon is asked for")
	}
	x.granted(x.clock, 2, before)
	if len(answers) != 0 {
		t.Errorf("a beacon from before the read confirms it: %v", answers)
	}
	x.granted(x.clock, 2, before+1)
	if len(answers) != 1 || answers[0] != nil {
		t.Errorf("after a grant of a later beacon: %v", answers)
	}
}

// TestLeaving (M6): a node that is about to give the volume away accepts nothing new, and still reigns.
func TestLeaving(t *testing.T) {
	x := newLonely(Record{Volume: 1, Epoch: 2, Owner: 1, InSync: []NodeID{1}}, true)
	if !x.mayServe() {
		t.Fatal("a lone owner does not serve")
	}
	x.event(func(*reign.Machine) { x.leaving = true })
	if _, reigns := x.reigns(); x.mayServe() || !reigns {
		t.Errorf("serves: %t, reigns: %t", x.mayServe(), reigns)
	}
}

// pupil is the volume behind an ordered state that is only told values.
type pupil struct{ stateful }

func (pupil) retryHeld() {}

// TestHearsay (C2): owners tell a door values of the ordered state. Its hosts learn of each change, or lose their
// sessions.
func TestHearsay(t *testing.T) {
	type told struct {
		id   StateID
		live bool
	}
	first, second, third, fourth := StateID{Epoch: 3, Seq: 5}, StateID{Epoch: 3, Seq: 9}, StateID{Epoch: 3, Seq: 12},
		StateID{Epoch: 4, Seq: 2}
	x := newLonely(Record{Volume: 1, Epoch: 3, Owner: 2, InSync: []NodeID{2}}, false)
	var doors atomic.Bool
	doors.Store(true)
	var heard []told
	drops := 0
	s := orderedState{member: &x.membership, of: pupil{}, doors: &doors,
		sessions: &sessions{drop: func(string) { drops++ }}}
	s.spawn = func(f func()) { f() }
	s.known.Store(&stated{})
	s.watch(func(id StateID, _ []byte, live bool) { heard = append(heard, told{id, live}) })
	heard = nil
	for _, c := range []struct {
		name  string
		epoch vol.Epoch
		from  *StateID
		id    StateID
		want  []told
		drops int
	}{
		{"the first value", 3, nil, first, []told{{first, false}}, 0},
		{"the next one", 3, &first, second, []told{{second, true}}, 0},
		{"the same again", 3, &first, second, nil, 0},
		{"an older one", 3, nil, first, nil, 0},
		{"one after a change that did not come", 3, &StateID{Epoch: 3, Seq: 11}, third, []told{{third, false}}, 1},
		{"one of an owner that is deposed", 2, &third, StateID{Epoch: 3, Seq: 20}, nil, 0},
		{"one of the next owner", 4, &third, fourth, []told{{fourth, true}}, 0},
		{"an older one that the next owner has in force", 5, nil, third, []told{{third, false}}, 1},
	} {
		heard, drops = nil, 0
		s.take(c.epoch, c.from, c.id, []byte("value"))
		if !slices.Equal(heard, c.want) || drops != c.drops {
			t.Errorf("%s: hosts hear %v, sessions dropped %d times; want %v and %d", c.name, heard, drops, c.want,
				c.drops)
		}
	}
	doors.Store(false)
	if s.take(6, nil, first, nil); s.newest != third {
		t.Errorf("a node that is no door takes %v", s.newest)
	}
}
