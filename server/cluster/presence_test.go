package cluster

import (
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// TestPresence tells of a node that goes and comes, through a change of the leader.
func TestPresence(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	s := &State{Nodes: []*Node{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}, {ID: 3, Name: "w", Role: RoleWitness}}}
	var codes []string
	look := func(p *presence) {
		for _, x := range p.look(s, 1, true, now) {
			codes = append(codes, x.code)
			s.Events = append(s.Events, Event{Time: now, Code: x.code, Text: x.text})
		}
	}
	pass := func(p *presence, d time.Duration) {
		for end := now.Add(d); now.Before(end); now = now.Add(presenceEvery) {
			look(p)
		}
	}
	want := func(what string, expected ...string) {
		t.Helper()
		if len(codes) != len(expected) {
			t.Fatalf("%s: events %v, want %v", what, codes, expected)
		}
		for i := range codes {
			if codes[i] != expected[i] {
				t.Fatalf("%s: events %v, want %v", what, codes, expected)
			}
		}
		codes = nil
	}

	first := &presence{}
	pass(first, 20*time.Second)
	first.heard(3, false, now)
	pass(first, 5*time.Second)
	first.heard(3, true, now)
	pass(first, 20*time.Second)
	want("a short silence")

	first.heard(3, false, now)
	first.reached(map[replication.NodeID]time.Time{3: now.Add(probeEvery)})
	pass(first, 20*time.Second)
	want("a heartbeat of an earlier term fails late")

	first.heard(3, false, now)
	first.reached(map[replication.NodeID]time.Time{3: now.Add(-time.Second)})
	pass(first, time.Minute)
	want("the witness is gone", state.EventNodeGone)

	second := &presence{} // has not noticed yet
	pass(second, 5*time.Second)
	second.heard(3, false, now)
	pass(second, time.Minute)
	want("another leader")
	second.heard(3, true, now)
	pass(second, time.Minute)
	want("it is back", state.EventNodeBack)

	second.heard(2, false, now)
	pass(second, 20*time.Second)
	s.Events = append(s.Events, Event{Time: now, Code: state.EventNodeStarted, Text: "node b started (incarnation 3)"})
	second.heard(2, true, now)
	pass(second, time.Minute)
	want("a restart tells of itself", state.EventNodeGone)

	for range 20 {
		second.heard(3, false, now)
		pass(second, 15*time.Second)
		second.heard(3, true, now)
		pass(second, 15*time.Second)
	}
	gone := 0
	for _, c := range codes {
		if c == state.EventNodeGone {
			gone++
		}
	}
	if gone == 0 || gone > gonePerHour {
		t.Errorf("a link that comes and goes: %d events in ten minutes, want at most %d", gone, gonePerHour)
	}

	codes = nil
	s.Nodes[1].Mode = ModeMaintenance
	second.heard(2, false, now)
	pass(second, time.Minute)
	want("a node in maintenance")
	if second.look(s, 1, false, now) != nil || second.silent != nil {
		t.Error("a node that leads no more goes on")
	}
}
