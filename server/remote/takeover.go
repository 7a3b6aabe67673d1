package remote

import (
	"context"
	"errors"
	"fmt"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster"
)

// TakeOver implements Other.
func (rc *Receiver) TakeOver(ctx context.Context, id uuid.UUID, term uint64) (*Standing, error) {
	for try := 0; ; try++ {
		state, r, err := rc.takeOver(ctx, id, term)
		if err == nil {
			return standing(state, r, r.Cluster), nil
		}
		if !errors.Is(err, ErrOvertaken) || try >= changes {
			return nil, err
		}
	}
}

func (rc *Receiver) takeOver(ctx context.Context, id uuid.UUID, term uint64) (*State, *Relation, error) {
	state, err := rc.Record.Sync(ctx)
	if err != nil {
		return nil, nil, err
	}
	r := state.Relation(id)
	switch {
	case r == nil:
		return nil, nil, errGone
	case r.Term == term && r.Role != cluster.RelationReceives: // a repeated call
	case r.Role != cluster.RelationReceives || r.Term+1 != term:
		return nil, nil, fmt.Errorf("%w: volumes %s have changed their side meanwhile", cluster.ErrRefused,
			NameOf(state, r))
	default:
		if err := rc.take(ctx, id, term, true); err != nil {
			return nil, nil, err
		}
	}
	return rc.Finish(ctx, id)
}

// FailOver lets hosts use the copies although the other cluster has not given them up. They go back to the last
// complete point. Replication rests until an administrator turns it.
func (rc *Receiver) FailOver(ctx context.Context, id uuid.UUID) error {
	return rc.turn(ctx, id, func() error {
		state, err := rc.Record.Sync(ctx)
		if err != nil {
			return err
		}
		r := state.Relation(id)
		if r == nil {
			return errGone
		}
		if r.Role == cluster.RelationReceives {
			if err := rc.take(ctx, id, r.Term+1, false); err != nil {
				return err
			}
		}
		_, _, err = rc.Finish(ctx, id)
		return err
	}, cluster.RelationReceives, cluster.RelationSends)
}

// take records that copies are to take over. planned: the other cluster has given the volumes up, and gets the copies.
func (rc *Receiver) take(ctx context.Context, id uuid.UUID, term uint64, planned bool) error {
	_, _, err := rc.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if r.Role != cluster.RelationReceives || r.Term+1 != term {
			return nil, ErrOvertaken
		}
		if snapshotsOf(state, r, r.Newest().Name) == nil {
			return nil, fmt.Errorf("%w: no complete content of volumes %s has arrived yet: there is nothing to go on "+
				"with", cluster.ErrRefused, NameOf(state, r))
		}
		next := r.Edit()
		next.Role, next.Term, next.Paused = cluster.RelationTakes, term, !planned
		next.Next, next.Base = cluster.Point{}, ""
		return &Change{Relation: *next}, nil
	})
	return err
}

// giveBack ends a take-over for which no complete content is left: pools were lost, or older copies promoted by force.
// The volumes are copies again, and the other cluster sends everything anew when it runs. If it never does, a snapshot
// still has the present content. giveBack always returns an error, which names that snapshot.
func (rc *Receiver) giveBack(ctx context.Context, state *State, r *Relation) error {
	for _, m := range r.Members {
		if err := rc.Volumes.Fence(ctx, m.Volume); err != nil {
			return err
		}
	}
	kept, err := rc.surrender(ctx, r.ID, r.Term+1, func(now *Relation) bool {
		return now.Role == cluster.RelationTakes && now.Newest() == r.Newest()
	})
	if err != nil {
		return err
	}
	if kept == "" {
		return ErrOvertaken
	}
	return fmt.Errorf("%w: no complete content of volumes %s is left, so they cannot take over. Cluster %s sends "+
		"everything anew when it runs\n  what is here may be of several moments, and snapshot %s keeps it; to use it: "+
		"twinsan volume clone %s@%[4]s NEW", cluster.ErrRefused, NameOf(state, r), state.OtherCluster(r), kept,
		firstOf(nil, state, r))
}

// Finish brings copies that take over back to their last complete point, and then lets hosts use them. It goes on where
// another node has stopped.
func (rc *Receiver) Finish(ctx context.Context, id uuid.UUID) (*State, *Relation, error) {
	state, r, err := rc.change(ctx, id, func(_ *State, r *Relation) (*Change, error) {
		if r.Role != cluster.RelationTakes {
			return nil, nil
		}
		next := r.Edit()
		next.Turn++
		if next.At != r.Newest().Name {
			next.At = ""
		}
		return &Change{Relation: *next}, nil
	})
	if err != nil || r.Role != cluster.RelationTakes {
		return state, r, err
	}
	last, turn := r.Newest(), r.Turn
	list := snapshotsOf(state, r, last.Name)
	if list == nil {
		return nil, nil, rc.giveBack(ctx, state, r)
	}
	for i, m := range r.Members {
		if err := rc.Volumes.Fence(ctx, m.Volume); err != nil {
			return nil, nil, err
		}
		if r.At == "" {
			if err := rc.rollBack(ctx, id, m.Volume, list[i], turn); err != nil {
				return nil, nil, err
			}
		}
	}
	return rc.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if r.Role != cluster.RelationTakes || r.Turn != turn {
			return nil, ErrOvertaken
		}
		next := r.Edit()
		next.Role, next.Points, next.At, next.Trouble = cluster.RelationSends, []cluster.Point{last}, "", ""
		// After a failover somebody may need the older points: they stay, as ordinary snapshots.
		x := &Change{Relation: *next, Release: r.Paused}
		say(x, cluster.Warning, "replicate-taken-over", "volumes %s have taken over from cluster %s, with its content "+
			"of %s", NameOf(state, r), state.OtherCluster(r), cluster.Moment(last.Taken))
		return x, nil
	})
}
