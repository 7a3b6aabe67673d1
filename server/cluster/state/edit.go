package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// edit applies one command to a new state. Older states share its lists and items: a list is copied before it is
// changed, and an item is replaced, never modified.
type edit struct {
	s   *State
	env Envelope
}

func (e *edit) level() uint32 { return e.s.Cluster.FeatureLevel }

func (e *edit) event(sev Severity, code, format string, args ...any) {
	e.s.nextEvent++
	text := fmt.Sprintf(format, args...)
	if len(text) > MaxText {
		text = text[:MaxText]
	}
	e.s.Events = append(e.s.Events, Event{e.s.nextEvent, e.env.Now, sev, code, text, e.env.By, e.env.Caller})
	if len(e.s.Events) >= 2*keepEvents {
		e.cutEvents()
	}
}

// names lists nodes for a message.
func (e *edit) names(ids []replication.NodeID) string {
	var b strings.Builder
	for i, id := range ids {
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(e.s.NodeName(id))
	}
	return b.String()
}

func (e *edit) setNode(n *Node) {
	e.s.Nodes = replace(e.s.Nodes, n, func(x *Node) bool { return x.ID == n.ID })
}

// setVolume replaces a volume, also one that is deleted and can be restored.
func (e *edit) setVolume(v *Volume) {
	v.settle()
	if e.setTrashed(v) {
		return
	}
	e.s.Volumes = replace(e.s.Volumes, v, func(x *Volume) bool { return x.ID == v.ID })
}

// volume returns a volume that is not deleted, or the refusal.
func (e *edit) volume(id vol.ID) (*Volume, Result) {
	v := e.s.Volume(id)
	if v == nil || v.Record.Deleted {
		return nil, refuse(CodeNotFound, "there is no volume %d", id)
	}
	return v, Result{}
}

// replace returns a copy of list in which x replaces the item for which same is true. If there is none, x is appended.
func replace[T any](list []T, x T, same func(T) bool) []T {
	list = append(make([]T, 0, len(list)+1), list...)
	if i := slices.IndexFunc(list, same); i >= 0 {
		list[i] = x
		return list
	}
	return append(list, x)
}

func without[T any](list []T, drop func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), drop)
}

// begin records an operation as running and returns its number.
func (e *edit) begin(o Operation) uint64 {
	s := e.s
	s.nextOperation++
	o.ID, o.State, o.Started = s.nextOperation, OperationRunning, e.env.Now
	s.Operations = append(slices.Clone(s.Operations), &o)
	ended := 0
	for _, x := range s.Operations {
		if !x.Running() {
			ended++
		}
	}
	s.Operations = slices.DeleteFunc(s.Operations, func(x *Operation) bool {
		drop := !x.Running() && ended > keepOperations
		if drop {
			ended--
		}
		return drop
	})
	return o.ID
}

// endOperations ends every running operation for which match returns true.
func (e *edit) endOperations(match func(*Operation) bool, as OperationState, why string) {
	for _, o := range e.s.Operations {
		if !o.Running() || !match(o) {
			continue
		}
		w := *o
		w.State, w.Ended, w.Text = as, e.env.Now, why
		e.s.Operations = replace(e.s.Operations, &w, func(x *Operation) bool { return x.ID == w.ID })
	}
}
