package state

import (
	"cmp"
	"slices"
	"sort"

	"github.com/twinsan/twinsan/replication"
)

// The list of events grows to twice keepEvents and is then cut back, so that adding an event does not copy the others.
// A cut leaves the newest keepEvents, and keepRare of the older ones.
const (
	keepEvents = 1000
	keepRare   = 500
)

// EventsAfter returns the kept events with numbers above n.
func (s *State) EventsAfter(n uint64) []Event {
	return s.Events[sort.Search(len(s.Events), func(i int) bool { return s.Events[i].Number > n }):]
}

// cutEvents shortens the list of events. One restart of a node with hundreds of volumes fills the whole list. It must
// not push out why a node has stopped, or that a node lacks the blocks of a disk.
func (e *edit) cutEvents() {
	var kept []Event
	if e.level() >= levelRareEvents {
		kept = e.s.rareEvents()
	}
	e.s.Events = append(kept, e.s.Events[len(e.s.Events)-keepEvents:]...)
}

// rareEvents chooses keepRare events before the newest keepEvents, and returns them in their order. It takes the last
// event of each code and node, then the one before, and so on.
func (s *State) rareEvents() []Event {
	type kind struct {
		code string
		node replication.NodeID
	}
	type ranked struct {
		Event
		later int // events of the same kind behind it
	}
	var old []ranked // newest first
	seen := map[kind]int{}
	for i, e := range slices.Backward(s.Events) {
		k := kind{e.Code, e.Node}
		if i < len(s.Events)-keepEvents {
			r := ranked{e, seen[k]}
			if s.tellsOfDevices(&e) {
				r.later = -1
			}
			old = append(old, r)
		}
		seen[k]++
	}
	slices.SortStableFunc(old, func(a, b ranked) int { return cmp.Compare(a.later, b.later) })
	rare := make([]Event, min(len(old), keepRare))
	for i := range rare {
		rare[i] = old[i].Event
	}
	slices.SortFunc(rare, func(a, b Event) int { return cmp.Compare(a.Number, b.Number) })
	return rare
}
