package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// The steward brings background operations to their end, whatever happened to the node that was asked for them: it runs
// on the node that leads the quorum, and works from the recorded state. Each of its steps may be repeated without harm.
const (
	stewardEvery = time.Second
	// stewardSyncEvery is how often the steward proves that its node leads. Each proof is a flushed write on every
	// member. So it shows in time when a system disk has failed, and is rare enough for the memory card of a witness.
	stewardSyncEvery = 10 * time.Second
	// stewardMoves is how many replicas move at a time because of evacuations.
	stewardMoves = 4
	// clocksEvery is how often the steward compares clocks again that differ.
	clocksEvery = time.Minute
)

// stewardState is what the steward's goroutine remembers while its node leads.
type stewardState struct {
	said    string          // the last problem that was logged: retries do not log it again
	emptied map[string]bool // nodes that were reported empty
	synced  time.Time       // when the node last proved that it leads

	away    absences
	clocks  clocks
	balance balanceState
}

// clocks is what the steward knows of the clocks of the nodes. It asks for them when the time of a deleted volume is
// over.
type clocks struct {
	asked time.Time
	doubt error // why time may not be what this node's clock shows; nil: there was no doubt
}

// steward does this work. It has one goroutine.
type steward struct {
	find    finder
	mover   ownerMover
	cluster *cluster.Cluster
	journal *journal
	log     *slog.Logger
	state   stewardState
}

// ownerMover changes the owners of volumes.
type ownerMover interface {
	// move makes another node the owner of a volume.
	move(ctx context.Context, state *cluster.State, v *cluster.Volume, to *cluster.Node, ownerOnly bool) error
	// dropReplica removes a copy on a node, if those of beside are still in sync. If that node owns the volume, the
	// volume moves first.
	dropReplica(ctx context.Context, id vol.ID, from replication.NodeID, beside ...replication.NodeID) error
}

// look does the next steps, if this node leads the quorum and serves.
func (w *steward) look(ctx context.Context, serves bool) {
	st := &w.state
	if !serves || !w.cluster.Leads() {
		*st = stewardState{}
		return
	}
	if time.Since(st.synced) >= stewardSyncEvery {
		if _, err := w.find.newest(ctx); err != nil { // it fails on a node that wrongly believes to lead
			return
		}
		st.synced = time.Now()
	}
	state := w.cluster.State() // a leader has each change first
	trouble := errors.Join(w.finishMoves(ctx, state), st.away.look(ctx, w.find, state), w.evacuate(ctx, state, st),
		w.balance(ctx, state, &st.balance), w.expire(ctx, state, st, time.Now()))
	said := ""
	if trouble != nil {
		said = trouble.Error()
	}
	if said != st.said && ctx.Err() == nil {
		if st.said = said; said != "" {
			w.log.Warn("a change cannot continue yet", "why", said)
		}
	}
}

// finishMoves drops the replicas whose successors are in sync.
func (w *steward) finishMoves(ctx context.Context, state *cluster.State) (trouble error) {
	for _, o := range state.Operations {
		v := state.Volume(o.Volume)
		if !o.Running() || o.Kind != cluster.OperationMove || v == nil || !v.Record.Has(o.To) {
			continue
		}
		once, cancel := context.WithTimeout(ctx, moveMax)
		err := w.succeed(once, state, v, o)
		cancel()
		if err != nil {
			trouble = errors.Join(trouble, fmt.Errorf("operation %d: %w", o.ID, err))
		}
	}
	return trouble
}

// succeed lets a new replica take the place of the old one. state may be old by now: the operation may be cancelled, or
// the new replica out of sync.
func (w *steward) succeed(ctx context.Context, state *cluster.State, v *cluster.Volume, o *cluster.Operation) error {
	if v.Record.Owner == o.From {
		to := state.Node(o.To)
		if to == nil || !to.Stays() {
			to = heir(state, v, o.From)
		}
		if to == nil {
			return fmt.Errorf("%w: no node that stays can own volume %s", ErrRefused, v.Name)
		}
		if err := w.mover.move(ctx, state, v, to, false); err != nil {
			return err
		}
	}
	return w.mover.dropReplica(ctx, v.ID, o.From, o.To)
}

// evacuate begins to move the replicas of nodes that are evacuated or lost.
func (w *steward) evacuate(ctx context.Context, state *cluster.State, st *stewardState) (trouble error) {
	var s *status.Status
	running := 0
	for _, from := range state.Nodes {
		lost := st.away.lost(from.ID, &state.Settings)
		if from.Mode != cluster.ModeEvacuating && !lost {
			delete(st.emptied, from.Name)
			continue
		}
		left := 0
		for _, v := range state.Volumes {
			if v.Record.Deleted || !slices.ContainsFunc(v.Record.Replicas, func(r replication.Replica) bool {
				return r.Node == from.ID
			}) {
				continue
			}
			left++
			if status.Leaving(state, v.ID, from.ID) {
				continue
			}
			if s == nil {
				var err error
				if s, err = w.find.Status(ctx); err != nil {
					return err
				}
				running = underWay(s)
			}
			if running >= stewardMoves {
				continue
			}
			to, why := status.Refuge(state, s, v, from)
			if to == nil && lost {
				continue // status says what is missing
			}
			if to == nil {
				trouble = errors.Join(trouble, fmt.Errorf("volume %s cannot leave node %s: %s", v.Name, from.Name, why))
				continue
			}
			if _, err := w.cluster.AddReplica(ctx, v.ID, to.ID, from.ID); err != nil &&
				!errors.Is(err, replication.ErrConflict) {
				trouble = errors.Join(trouble, fmt.Errorf("volume %s: %w", v.Name, err))
				continue
			}
			running++
			if lost {
				st.away.say(w.journal, from)
			}
		}
		if left == 0 && !st.emptied[from.Name] {
			if st.emptied == nil {
				st.emptied = map[string]bool{}
			}
			st.emptied[from.Name] = true
			w.journal.report(slog.LevelInfo, "node-empty",
				fmt.Sprintf("node %s has no copy of any volume any more", from.Name))
		}
	}
	return trouble
}

// underWay counts the running operations that make progress. An operation whose node does not answer, or whose volume
// has no good copy in reach, may last for ever, and must not hold up the others.
func underWay(s *status.Status) (count int) {
	for _, o := range s.Operations {
		v, m := s.Volume(o.Volume), status.MemberNamed(s, o.To)
		if o.State == status.OperationRunning && v != nil && status.HasGood(v) && m != nil &&
			m.State != status.NodeDown {
			count++
		}
	}
	return count
}

// expire destroys the deleted volumes whose time is over by the clocks of all nodes that answer: a clock that has
// jumped ahead on this node destroys nothing.
func (w *steward) expire(ctx context.Context, state *cluster.State, st *stewardState, now time.Time) error {
	over := func(t *cluster.Trashed) bool { return !now.Before(t.Until) }
	if !slices.ContainsFunc(state.Trash, over) {
		st.clocks = clocks{}
		return nil
	}
	if st.clocks.doubt != nil && time.Since(st.clocks.asked) < clocksEvery {
		return st.clocks.doubt
	}
	st.clocks = clocks{asked: time.Now()}
	slowest, node, err := w.find.SlowestClock(ctx)
	if err != nil {
		st.clocks.doubt = fmt.Errorf("deleted volumes stay although their time is over: %w", err)
		return st.clocks.doubt
	}
	if state, err = w.find.newest(ctx); err != nil { // a volume may have been restored meanwhile
		return err
	}
	var trouble error
	for _, t := range state.Trash {
		switch {
		case !over(t):
		case slowest.Before(t.Until):
			if now.Sub(slowest) > status.ClockTolerance {
				st.clocks.doubt = fmt.Errorf("deleted volumes stay although their time is over here: the clock of "+
					"node %s is behind this one\n  set both clocks: timedatectl", node)
			}
		default:
			why := fmt.Sprintf("it could be restored for %s", t.Until.Sub(t.Deleted))
			if err := w.cluster.PurgeVolume(ctx, t.Volume.ID, why); err != nil {
				trouble = errors.Join(trouble, fmt.Errorf("deleted volume %s: %w", t.Volume.Name, err))
			}
		}
	}
	return errors.Join(trouble, st.clocks.doubt)
}
