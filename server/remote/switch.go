package remote

import (
	"context"
	"fmt"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster"
)

// Switch lets the other cluster take over, and returns when it has.
func (sd *Sender) Switch(ctx context.Context, id uuid.UUID) error {
	if err := sd.turn(ctx, id, func() error { return sd.Yield(ctx, id) }, cluster.RelationSends,
		cluster.RelationYields, cluster.RelationReceives); err != nil {
		return err
	}
	err := sd.turn(ctx, id, func() error { return sd.Run(ctx, id) }, cluster.RelationYields, cluster.RelationReceives)
	if err == nil {
		return nil
	}
	if state, unknown := sd.Record.Sync(ctx); unknown == nil {
		if r := state.Relation(id); r != nil && r.Role == cluster.RelationYields {
			return fmt.Errorf("%w\n  no host can use volumes %s until they have gone over, which is tried again by "+
				"itself; to keep them here: twinsan replicate switch %s --cancel", err, NameOf(state, r),
				firstOf(nil, state, r))
		}
	}
	return err
}

// Yield begins a planned switch: no host may use the volumes from here on, and Run brings the last changes to the other
// cluster. Both clusters must be able to send.
func (sd *Sender) Yield(ctx context.Context, id uuid.UUID) error {
	state, err := sd.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	switch {
	case r == nil:
		return errGone
	case !r.Sends():
		return ErrOvertaken
	}
	there, err := sd.Other.Open(ctx, &Offer{ID: id, Cluster: state.Cluster.UUID, Look: true})
	if err != nil {
		return err
	}
	if !there.KnowsUs {
		return fmt.Errorf("%w: cluster %s does not know this one, and could not send its changes back\n  first, "+
			"there: twinsan remote add", cluster.ErrRefused, state.OtherCluster(r))
	}
	if err := sd.Run(ctx, id); err != nil { // so that the volumes are away for a short time only
		return err
	}
	_, _, err = sd.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if r.Role == cluster.RelationYields {
			return nil, nil
		}
		if !r.Open() {
			return nil, ErrOvertaken
		}
		// A moment that another node has begun meanwhile may lack the last writes, so it is not the last one.
		x := turned(state, r, cluster.RelationYields, r.Term)
		x.Relation.Paused = false
		say(x, cluster.Warning, "replicate-yields", "volumes %s go over to cluster %s", NameOf(state, r),
			state.OtherCluster(r))
		return x, nil
	})
	return err
}

// Stay ends a planned switch that has not happened yet: hosts may use the volumes here again.
func (sd *Sender) Stay(ctx context.Context, id uuid.UUID) error {
	return sd.turn(ctx, id, func() error { return sd.keep(ctx, id) }, cluster.RelationYields, cluster.RelationSends)
}

func (sd *Sender) keep(ctx context.Context, id uuid.UUID) error {
	state, err := sd.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	if r == nil || r.Role != cluster.RelationYields {
		return ErrOvertaken
	}
	// The other cluster learns of a later term first: then a call to take over that is still on its way is refused.
	o := offer(state, r)
	o.Term = r.Term + 2
	there, err := sd.Other.Open(ctx, o)
	if err != nil {
		return fmt.Errorf("%w\n  only cluster %s can say that it has not taken over; if it stays away, use the "+
			"volumes here: twinsan replicate failover %s", err, state.OtherCluster(r), firstOf(nil, state, r))
	}
	switch {
	case there.Role == cluster.RelationReceives && there.Term == o.Term:
		return sd.stay(ctx, id, r.Term, o.Term)
	case there.Role == cluster.RelationReceives: // another node has asked for the same
		return ErrOvertaken
	case there.Role == cluster.RelationTakes:
		return fmt.Errorf("%w: cluster %s is taking over volumes %s", cluster.ErrRefused, state.OtherCluster(r),
			NameOf(state, r))
	}
	return sd.meet(ctx, state, r, there)
}

// Reverse has the other cluster keep the copies from now on, whichever has taken over. Later writes of its hosts are
// lost, except in a snapshot there.
func (sd *Sender) Reverse(ctx context.Context, id uuid.UUID) error {
	state, err := sd.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	if r == nil || !r.Open() {
		return ErrOvertaken
	}
	o := offer(state, r)
	o.Look = true
	there, err := sd.Other.Open(ctx, o)
	if err == nil && there.Role != 0 && there.Role != cluster.RelationReceives && there.Term >= r.Term {
		// The other cluster has taken over later. It yields to a higher term only.
		if state, r, err = sd.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
			if !r.Open() {
				return nil, sided(state, r)
			}
			next := r.Edit()
			next.Term = max(r.Term, there.Term+1)
			return &Change{Relation: *next}, nil
		}); err == nil {
			o = offer(state, r)
		}
	}
	if err != nil {
		return err
	}
	o.Look, o.Yield, o.Paused = false, true, false
	if there, err = sd.Other.Open(ctx, o); err != nil {
		return err
	}
	if there.Role != cluster.RelationReceives {
		return sd.meet(ctx, state, r, there)
	}
	_, _, err = sd.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if !r.Open() {
			return nil, sided(state, r)
		}
		if !r.Paused && !r.Split && r.Trouble == "" {
			return nil, nil
		}
		next := r.Edit()
		next.Paused, next.Split, next.Trouble = false, false, ""
		x := &Change{Relation: *next}
		say(x, cluster.Info, "replicate-reversed", "volumes %s are replicated to cluster %s", NameOf(state, r),
			state.OtherCluster(r))
		return x, nil
	})
	return err
}
