package state

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/replication"
)

// flood records events of so many kinds, enough to fill the list several times.
func (b *bench) flood(kinds int) {
	for i := range 3 * keepEvents {
		b.ok(&AddEvent{Info, fmt.Sprint("flood-", i%kinds), "text"})
	}
}

func (b *bench) kept(code string) bool {
	return slices.ContainsFunc(b.m.State.Events, func(e Event) bool { return e.Code == code })
}

func TestEventsAfter(t *testing.T) {
	b := newBench(t)
	b.flood(1)
	s := b.m.State
	for _, e := range append([]Event{{}, {Number: s.nextEvent + 5}}, s.Events...) {
		for _, n := range []uint64{e.Number, e.Number + 1} {
			got := s.EventsAfter(n)
			if first := len(s.Events) - len(got); len(got) > 0 && got[0].Number <= n ||
				first > 0 && n < s.Events[first-1].Number {
				t.Errorf("after %d: the last %d events of %d", n, len(got), len(s.Events))
			}
		}
	}
	if len(new(State).EventsAfter(0)) != 0 {
		t.Error("events of an empty state")
	}
}

// A rare event outlasts thousands of others, but only when all programs of the cluster know gaps.
func TestRareEventsStay(t *testing.T) {
	for _, level := range []uint32{levelRareEvents - 1, levelRareEvents} {
		b := newBench(t)
		b.m.State.Cluster.FeatureLevel = level
		b.by(2, &AddEvent{Error, EventNodeFailed, "its disk"})
		b.flood(5)
		s := b.m.State
		gaps := s.nextEvent-s.Events[0].Number >= uint64(len(s.Events))
		if want := level == levelRareEvents; b.kept(EventNodeFailed) != want || gaps != want {
			t.Errorf("level %d: the failure is kept: %t; gaps: %t", level, b.kept(EventNodeFailed), gaps)
		}
	}
}

// While a node fetches the blocks of a lost disk, the other one has the last good copy, whatever happens meanwhile.
func TestLastGoodCopyOutlastsEvents(t *testing.T) {
	b := newBench(t)
	b.ok(volumeCommand("data"))
	b.ok(&ChangeRecord{replication.Change{Volume: 1, Expect: 1, Owner: 1, InSync: []replication.NodeID{1, 2}, Grow: 2,
		GrowReplica: b.m.State.Volume(1).Record.Replicas[1].ID, GrowIncarnation: b.m.State.Node(2).Incarnation, By: 1}})
	for _, step := range []struct {
		code string
		last int
	}{{EventDeviceLost, 1}, {EventDeviceRepaired, 0}} {
		b.by(2, &AddEvent{Warning, step.code, "a disk"})
		b.flood(3 * keepEvents)
		if got := len(b.m.State.LastGoodCopies(1)); got != step.last {
			t.Errorf("after %s node 1 has the last good copy of %d volumes, want %d", step.code, got, step.last)
		}
	}
}
