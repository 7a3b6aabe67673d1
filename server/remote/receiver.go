package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// Receiver answers another cluster whose volumes have copies here. It implements Other.
type Receiver struct{ Here }

// Open implements Other.
func (rc *Receiver) Open(ctx context.Context, o *Offer) (*Standing, error) {
	state, err := rc.Record.Sync(ctx)
	if err != nil {
		return nil, err
	}
	r := state.Relation(o.ID)
	// A relation that takes over keeps the term and the settings that it has got for that.
	if o.Look || r != nil && (o.Term < r.Term || r.Role == cluster.RelationTakes ||
		r.Sends() && (!o.Yield || o.Term == r.Term)) {
		return standing(state, r, o.Cluster), nil
	}
	if r == nil {
		made := rc.begin(ctx, state, o)
		if made != nil && !errors.Is(made, replication.ErrConflict) { // after a conflict another node has made them
			return nil, made
		}
		if state, err = rc.Record.Sync(ctx); err != nil {
			return nil, err
		}
		if r = state.Relation(o.ID); r == nil {
			return nil, errGone
		}
		return standing(state, r, o.Cluster), nil
	}
	if r.Cluster != o.Cluster {
		return nil, fmt.Errorf("%w: volumes %s are copies of another cluster's, %s", cluster.ErrRefused,
			NameOf(state, r), r.ClusterName)
	}
	if r.Sends() {
		if err := rc.yield(ctx, o); err != nil {
			return nil, err
		}
	}
	state, r, err = rc.change(ctx, o.ID, func(_ *State, r *Relation) (*Change, error) {
		next := r.Edit()
		next.Term, next.Every, next.Keep, next.Paused = max(r.Term, o.Term), o.Every, o.Keep, o.Paused
		next.ClusterName = o.ClusterName
		for i := range min(len(next.Members), len(o.Volumes)) {
			next.Members[i].Theirs = o.Volumes[i].Name
		}
		if r.Sends() || next.Term == r.Term && next.Every == r.Every && next.Keep == r.Keep &&
			next.Paused == r.Paused && next.ClusterName == r.ClusterName && slices.Equal(next.Members, r.Members) {
			return nil, nil
		}
		return &Change{Relation: *next}, nil
	})
	if err != nil {
		return nil, err
	}
	return standing(state, r, o.Cluster), nil
}

// begin makes the copies.
func (rc *Receiver) begin(ctx context.Context, state *State, o *Offer) error {
	x := &Change{Relation: cluster.Relation{ID: o.ID, Cluster: o.Cluster, ClusterName: o.ClusterName,
		Role: cluster.RelationReceives, Term: o.Term, Every: o.Every, Keep: o.Keep, Paused: o.Paused}}
	var names []string
	for _, v := range o.Volumes {
		if old := state.VolumeNamed(v.Name); old != nil {
			// The administrator of the other cluster reads it.
			return fmt.Errorf("%w: the cluster that gets the copies has a volume %s of its own\n  delete it there, or "+
				"make a copy of this one under another name and replicate that", cluster.ErrExists, v.Name)
		}
		x.Create = append(x.Create, cluster.NewVolume(cluster.VolumeSpec{Name: v.Name, SizeBytes: v.Size,
			BlockBytes: v.BlockBytes, PhysicalBytes: v.PhysicalBytes, Thick: v.Thick, NoDedup: v.NoDedup,
			NoCompress: v.NoCompress}))
		names = append(names, v.Name)
	}
	say(x, cluster.Info, "replicate-begun", "copies of volumes %s of cluster %s are made here",
		strings.Join(names, ", "), state.OtherCluster(&x.Relation))
	return rc.Record.ChangeRelation(ctx, x)
}

// yield turns volumes that hosts could use here into copies of those in the other cluster, which has taken over. A
// snapshot keeps what they have now.
func (rc *Receiver) yield(ctx context.Context, o *Offer) error {
	state, err := rc.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(o.ID)
	if r == nil {
		return errGone
	}
	// The change that turns the volumes into copies refuses the same: hosts must not lose them without a word.
	for _, m := range r.Members {
		if v := state.Volume(m.Volume); v != nil && (v.AnyHost || len(v.Hosts) > 0) {
			return fmt.Errorf("%w: hosts still see volume %s in the cluster that gets the copies, and their writes "+
				"there are lost\n  stop what uses it, then there: twinsan volume hosts %s --none", cluster.ErrRefused,
				v.Name, v.Name)
		}
	}
	_, err = rc.surrender(ctx, o.ID, o.Term, (*Relation).Sends)
	return err
}

// standing describes a relation to the other cluster.
func standing(state *State, r *Relation, other uuid.UUID) *Standing {
	s := &Standing{Cluster: state.Cluster.UUID, ClusterName: state.Cluster.Name,
		KnowsUs: state.RemoteCluster(other) != nil}
	if r == nil {
		return s
	}
	s.Role, s.Term, s.Since, s.Turn, s.Base = r.Role, r.Term, r.Since, r.Turn, r.Base
	for _, p := range r.Points {
		if m := momentOf(state, r, p); m != nil {
			s.Points = append(s.Points, *m)
		}
	}
	if r.Next.Name != "" {
		s.Next = &Moment{Name: r.Next.Name, Taken: r.Next.Taken}
	}
	for _, m := range r.Members {
		name := m.Theirs
		if v := state.Volume(m.Volume); v != nil {
			name = v.Name
		}
		s.Volumes = append(s.Volumes, name)
		if s.Done = append(s.Done, m.Done); s.Next != nil {
			s.Next.Contents = append(s.Next.Contents, m.Content)
		}
	}
	return s
}

// mayReceive refuses calls of a cluster that does not know yet how the relation stands.
func mayReceive(state *State, r *Relation, term uint64) error {
	if r.Role != cluster.RelationReceives || r.Term != term {
		return fmt.Errorf("%w: volumes %s have changed their side meanwhile", cluster.ErrRefused, NameOf(state, r))
	}
	return nil
}

// changeInTurn is change for a call that goes on in the turn of its change; edit always makes one. The relation is read
// again after the change, and may be in a later turn by then. That turn belongs to another call (ONE-SENDER).
func (rc *Receiver) changeInTurn(ctx context.Context, id uuid.UUID, edit func(*State, *Relation) (*Change, error)) (
	*State, *Relation, error) {
	var x *Change
	state, r, err := rc.change(ctx, id, func(state *State, r *Relation) (_ *Change, err error) {
		x, err = edit(state, r)
		return x, err
	})
	if err == nil && r.Turn != x.Relation.Turn {
		return nil, nil, ErrOvertaken
	}
	return state, r, err
}

// Aim implements Other.
func (rc *Receiver) Aim(ctx context.Context, a *Aim) (*Standing, error) {
	resumed := false
	// First the record forgets what it knows of the content: if this call is interrupted, the next one rolls back
	// again.
	state, r, err := rc.changeInTurn(ctx, a.ID, func(state *State, r *Relation) (*Change, error) {
		if err := mayReceive(state, r, a.Term); err != nil {
			return nil, err
		}
		if r.Turn != a.Turn {
			return nil, ErrOvertaken
		}
		if len(a.Moment.Contents) != len(r.Members) || len(a.Sizes) != len(r.Members) {
			return nil, fmt.Errorf("%w: volumes %s: %d contents, %d sizes", cluster.ErrInvalid, NameOf(state, r),
				len(a.Moment.Contents), len(a.Sizes))
		}
		next := r.Edit()
		next.Turn++
		coming := standing(state, r, r.Cluster).Next
		if resumed = coming.same(&a.Moment) && r.Base == a.Base; !resumed {
			if a.Base != "" && snapshotsOf(state, r, a.Base) == nil {
				return nil, fmt.Errorf("snapshot %s of volumes %s: %w", a.Base, NameOf(state, r), cluster.ErrNotFound)
			}
			next.Next, next.Base = cluster.Point{}, ""
			if next.At != a.Base {
				next.At = ""
			}
		}
		return &Change{Relation: *next}, nil
	})
	if err != nil {
		return nil, err
	}
	if resumed {
		return standing(state, r, r.Cluster), nil
	}
	turn, base := r.Turn, make([]*cluster.Snapshot, len(r.Members))
	if a.Base != "" {
		if base = snapshotsOf(state, r, a.Base); base == nil { // dropped since the change
			return nil, ErrOvertaken
		}
	}
	for i, m := range r.Members {
		if err := rc.Volumes.Fence(ctx, m.Volume); err != nil {
			return nil, err
		}
		if r.At != "" {
			continue
		}
		if err := rc.rollBack(ctx, a.ID, m.Volume, base[i], turn); err != nil {
			return nil, err
		}
	}
	state, r, err = rc.changeInTurn(ctx, a.ID, func(state *State, r *Relation) (*Change, error) {
		if err := mayReceive(state, r, a.Term); err != nil {
			return nil, err
		}
		if r.Turn != turn {
			return nil, ErrOvertaken
		}
		next := r.Edit()
		next.Next, next.Base, next.At = cluster.Point{Name: a.Moment.Name, Taken: a.Moment.Taken}, a.Base, ""
		// Points behind the base belong to a branch that the other cluster does not have.
		if i := slices.IndexFunc(r.Points, func(p cluster.Point) bool { return p.Name == a.Base }); i >= 0 {
			next.Points = r.Points[: i+1 : i+1]
		}
		for i := range next.Members {
			next.Members[i].Content, next.Members[i].Done = a.Moment.Contents[i], 0
		}
		return &Change{Relation: *next, Grow: a.Sizes}, nil
	})
	if err != nil {
		return nil, err
	}
	return standing(state, r, r.Cluster), nil
}

// rollBack is Volumes.RollBack. If a copy lacks the snapshot, its point is forgotten, and the next attempt takes
// another one: a volume that was promoted by force has an older content than its record.
func (rc *Receiver) rollBack(ctx context.Context, id uuid.UUID, volume vol.ID, s *cluster.Snapshot, turn uint64) error {
	err := rc.Volumes.RollBack(ctx, volume, s, turn)
	if errors.Is(err, cluster.ErrRefused) {
		if state, unsure := rc.Record.Sync(ctx); unsure == nil {
			if r := state.Relation(id); r == nil || !r.MayRollBack(turn) {
				return ErrOvertaken
			}
		}
	}
	if s == nil || !errors.Is(err, cluster.ErrNotFound) {
		return full(err)
	}
	if has, unsure := rc.Volumes.Has(ctx, s); has || unsure != nil { // the volume itself was not found there
		return err
	}
	_, _, forgotten := rc.change(ctx, id, func(_ *State, r *Relation) (*Change, error) {
		if r.Turn != turn {
			return nil, ErrOvertaken
		}
		next := r.Edit()
		next.Points = slices.DeleteFunc(slices.Clone(r.Points), func(p cluster.Point) bool { return p.Name == s.Name })
		return &Change{Relation: *next}, nil
	})
	return errors.Join(err, forgotten)
}

// Write implements Other.
func (rc *Receiver) Write(ctx context.Context, s *Stretch, body io.Reader) error {
	state, err := rc.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(s.ID)
	if r == nil {
		return errGone
	}
	if s.Member < 0 || len(r.Members) <= s.Member {
		return fmt.Errorf("%w: volumes %s have no number %d", cluster.ErrInvalid, NameOf(state, r), s.Member)
	}
	id := r.Members[s.Member].Volume
	w, err := rc.Volumes.Write(ctx, id)
	if err != nil {
		return err
	}
	defer w.Close()
	// The turn is checked behind the Writer: a later one fences the volume after it has been recorded.
	if state, err = rc.Record.Sync(ctx); err != nil {
		return err
	}
	if r = state.Relation(s.ID); !s.writes(r) {
		return ErrOvertaken
	}
	p := &progress{here: &rc.Here, s: s, w: w, durable: r.Members[s.Member].Done, recorded: time.Now(),
		flushed: time.Now()}
	if err := p.fill(ctx, body); err != nil {
		p.leave(ctx)
		return full(err)
	}
	if err := w.Flush(); err != nil {
		return full(err)
	}
	return p.record(ctx, state.Volume(id).Record.SizeBytes)
}

// full tells the administrator of the other cluster what to do if there is no space for the copies here.
func full(err error) error {
	if !errors.Is(err, replication.ErrNoSpace) {
		return err
	}
	return fmt.Errorf("%w: the cluster that gets the copies has no space for them: %w\n  there: twinsan pool explain",
		cluster.ErrRefused, err)
}

// Complete implements Other.
func (rc *Receiver) Complete(ctx context.Context, id uuid.UUID, turn uint64) (*Standing, error) {
	state, err := rc.Record.Sync(ctx)
	if err != nil {
		return nil, err
	}
	r := state.Relation(id)
	if r == nil {
		return nil, errGone
	}
	arrived := func(state *State, r *Relation) error {
		if r.Turn != turn || r.Role != cluster.RelationReceives || r.Next.Name == "" {
			return ErrOvertaken
		}
		for _, m := range r.Members {
			if v := state.Volume(m.Volume); v == nil || m.Done < v.Record.SizeBytes {
				return fmt.Errorf("%w: a part of volume %s has not arrived", cluster.ErrRefused, NameOf(state, r))
			}
		}
		return nil
	}
	if err := arrived(state, r); err != nil {
		return nil, err
	}
	name := r.Next.Name
	if early := state.SnapshotNamed(r.Members[0].Volume, name); early != nil {
		if turn, err = rc.dropEarly(ctx, id, early, arrived); err != nil {
			return nil, err
		}
	}
	if err := rc.Volumes.Take(ctx, name, volumesOf(r)); err != nil {
		// A later call may have dropped the snapshots, or have taken them first.
		if now, unknown := rc.Record.Sync(ctx); unknown == nil && now.Relation(id) != nil &&
			now.Relation(id).Turn != turn {
			return nil, ErrOvertaken
		}
		return nil, err
	}
	state, r, err = rc.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if err := arrived(state, r); err != nil {
			return nil, err
		}
		list := snapshotsOf(state, r, name)
		if list == nil || r.Next.Name != name {
			return nil, fmt.Errorf("snapshot %s of volumes %s: %w", name, NameOf(state, r), cluster.ErrNotFound)
		}
		next := r.Edit()
		next.Points = append(slices.Clone(r.Points), r.Next)
		next.Points = next.Points[max(0, len(next.Points)-int(r.Keep)):]
		next.At, next.Next, next.Base, next.Trouble = name, cluster.Point{}, "", ""
		next.Turn++ // a step of this turn that comes late does no harm
		x := &Change{}
		for i, s := range list {
			x.Arrived = append(x.Arrived, cluster.ArrivedSnapshot{ID: s.ID, Content: r.Members[i].Content,
				Taken: r.Next.Taken})
			next.Members[i].Content, next.Members[i].Done = "", 0
		}
		x.Relation = *next
		return x, nil
	})
	if err != nil {
		return nil, err
	}
	return standing(state, r, r.Cluster), nil
}

// dropEarly drops snapshots with the name of the moment that has arrived. An earlier call has begun them, perhaps while
// the copies had other content. It returns the next turn, so that no step of the present one takes effect meanwhile.
func (rc *Receiver) dropEarly(ctx context.Context, id uuid.UUID, early *cluster.Snapshot,
	arrived func(*State, *Relation) error) (turn uint64, err error) {
	// The leader would end pending ones after half a minute. During a switch, no host can use the volumes that long.
	if early.State == cluster.SnapshotPending {
		err := rc.Record.SnapshotsFailed(ctx, early.Group, "the call that began it was interrupted; it is taken anew")
		if err != nil && !errors.Is(err, cluster.ErrRefused) {
			return 0, err
		}
	}
	var moment cluster.Point
	_, r, err := rc.changeInTurn(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if err := arrived(state, r); err != nil {
			return nil, err
		}
		next := r.Edit()
		moment, next.Next = r.Next, cluster.Point{} // snapshots that the relation does not name are dropped
		next.Turn++
		return &Change{Relation: *next}, nil
	})
	if err != nil {
		return 0, err
	}
	turn = r.Turn
	_, _, err = rc.change(ctx, id, func(_ *State, r *Relation) (*Change, error) {
		if r.Turn != turn || r.Role != cluster.RelationReceives || r.Next.Name != "" {
			return nil, ErrOvertaken
		}
		next := r.Edit()
		next.Next = moment
		return &Change{Relation: *next}, nil
	})
	return turn, err
}
