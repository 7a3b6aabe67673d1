package server

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// Volumes go back to their nodes in balanceSteps steps at most, balancePace apart: a minute after the last node has
// returned, all are back.
const (
	balanceSteps = 10
	balancePace  = 2 * time.Second
)

// balanceState is what the steward remembers for spreading volumes over the nodes.
type balanceState struct {
	picture map[string]string  // of nodes and replicas, when they last changed
	since   time.Time          // since when the picture is the same
	failed  map[direction]bool // moves in these directions wait until all others are done
	tried   map[vol.ID]bool    // the volumes of those moves; they wait until each other volume was tried
}

// direction names the nodes of a move.
type direction struct{ from, to replication.NodeID }

// balance moves volumes to the nodes that they belong to, when nodes and replicas have not changed for long enough.
// Several move in one step, so that the last of hundreds does not wait long.
func (w *steward) balance(ctx context.Context, state *cluster.State, st *balanceState) error {
	picture := map[string]string{}
	for _, x := range state.Nodes {
		picture["node "+x.Name] = fmt.Sprint(x.Incarnation, x.Stays())
	}
	for _, v := range state.Volumes {
		picture["volume "+v.Name] = fmt.Sprint(v.Record.InSync, v.Preferred)
	}
	after := status.BalanceWait(&state.Settings)
	if !maps.Equal(picture, st.picture) {
		*st = balanceState{picture: picture, since: time.Now(), failed: map[direction]bool{},
			tried: map[vol.ID]bool{}}
	}
	if state.Settings.BalanceOff || time.Since(st.since) < after {
		return nil
	}
	for range balanceStep(state) {
		id, to := st.next(state)
		if id == 0 {
			if len(st.failed) == 0 {
				clear(st.tried)
			}
			clear(st.failed)
			break
		}
		st.since = time.Now().Add(min(balancePace-after, 0))
		if err := w.balanceOne(ctx, state, state.Volume(id), state.Node(to)); err != nil {
			st.since = time.Now()
			st.failed[direction{state.Volume(id).Record.Owner, to}], st.tried[id] = true, true
			return err
		}
		var err error
		if state, err = w.find.newest(ctx); err != nil {
			return err
		}
	}
	return nil
}

// balanceStep is how many volumes move in one step.
func balanceStep(state *cluster.State) int {
	return (len(state.Volumes) + balanceSteps - 1) / balanceSteps
}

func (w *steward) balanceOne(ctx context.Context, state *cluster.State, v *cluster.Volume, to *cluster.Node) error {
	once, cancel := context.WithTimeout(ctx, moveMax)
	defer cancel()
	if err := w.mover.move(once, state, v, to, false); err != nil {
		return fmt.Errorf("volume %s does not move to node %s: %w", v.Name, to.Name, err)
	}
	w.journal.report(slog.LevelInfo, "volume-balanced",
		fmt.Sprintf("volume %s is owned by node %s again", v.Name, to.Name))
	return nil
}

// next picks a volume that another node should own: its preferred node or, for a volume without one, the node
// that owns fewer volumes, if the difference is two at least.
func (st *balanceState) next(state *cluster.State) (vol.ID, replication.NodeID) {
	may := func(v *cluster.Volume, to replication.NodeID) bool {
		node := state.Node(to)
		return !v.Record.Deleted && v.Record.Owner != 0 && v.Record.Owner != to && v.Record.Has(to) && node != nil &&
			node.Stays() && !st.failed[direction{v.Record.Owner, to}] && !st.tried[v.ID]
	}
	for _, v := range state.Volumes {
		if v.Preferred != 0 && may(v, v.Preferred) {
			return v.ID, v.Preferred
		}
	}
	owns := ownedBy(state)
	best, gain := vol.ID(0), 1
	var where replication.NodeID
	for _, v := range state.Volumes {
		if v.Preferred != 0 {
			continue
		}
		for _, to := range v.Record.InSync {
			if d := owns[v.Record.Owner] - owns[to]; may(v, to) && d > gain {
				best, where, gain = v.ID, to, d
			}
		}
	}
	return best, where
}
