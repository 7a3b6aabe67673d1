package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/stream"
)

// Sender brings the volumes of a relation to the other cluster.
type Sender struct {
	Here
	Other Other
	// Pace is called before n bytes are sent, and returns when the line may take them. Nil: at once.
	Pace func(ctx context.Context, n int) error
	// Sent is called with the number of bytes that went over the line; it may be nil.
	Sent func(n int)
	// Now is the clock.
	Now func() time.Time
}

// ErrBothSend is the error of a run when hosts may use the volumes in both clusters.
var ErrBothSend = errors.New("hosts may use the volumes in both clusters")

// bothSend is an ErrBothSend that says which side is wrong, and what to do.
type bothSend string

func (b bothSend) Error() string { return string(b) }

func (b bothSend) Is(err error) bool { return err == ErrBothSend }

// handsOver is an ErrOvertaken of a run while a planned switch comes to its end, which the other cluster has to note.
type handsOver string

func (h handsOver) Error() string { return string(h) }

func (h handsOver) Is(err error) bool { return err == ErrOvertaken }

// ErrUnreadable is the error of a run when this cluster has lost a part of the content that it has to send.
var ErrUnreadable = errors.New("the content to send cannot be read")

// Run makes one more moment of the volumes common to both clusters: the one that is on its way, or a new one. For a
// relation that yields it also lets the other cluster take over.
func (sd *Sender) Run(ctx context.Context, id uuid.UUID) error {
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
	there, err := sd.Other.Open(ctx, offer(state, r))
	if err != nil {
		return err
	}
	if there.Role != cluster.RelationReceives {
		return sd.meet(ctx, state, r, there)
	}
	if len(there.Volumes) != len(r.Members) {
		return fmt.Errorf("%w: cluster %s has copies of %d volumes, and %d are replicated (%s)", cluster.ErrRefused,
			state.OtherCluster(r), len(there.Volumes), len(r.Members), NameOf(state, r))
	}
	if there.Term > r.Term { // the answer to Stay was lost
		if _, r, err = sd.change(ctx, id, func(_ *State, r *Relation) (*Change, error) {
			if !r.Sends() || there.Term <= r.Term {
				return nil, nil
			}
			next := r.Edit()
			next.Term = there.Term
			return &Change{Relation: *next}, nil
		}); err != nil {
			return err
		}
	}
	// In a relation that yields, At names the last moment: no host writes after it. The other cluster may have lost
	// that moment since.
	if r.Role != cluster.RelationYields || !there.has(momentOf(state, r, cluster.Point{Name: r.At})) {
		if err := sd.send(ctx, id, there); err != nil {
			return err
		}
	}
	if r.Role == cluster.RelationYields {
		return sd.handOver(ctx, id)
	}
	return nil
}

// Greet describes a relation as it is now to the other cluster, which makes the copies if it has none.
func (sd *Sender) Greet(ctx context.Context, id uuid.UUID) error {
	state, err := sd.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	if r == nil || !r.Sends() {
		return errGone
	}
	_, err = sd.Other.Open(ctx, offer(state, r))
	return err
}

func offer(state *State, r *Relation) *Offer {
	o := &Offer{ID: r.ID, Cluster: state.Cluster.UUID, ClusterName: state.Cluster.Name, Term: r.Term, Every: r.Every,
		Keep: r.Keep, Paused: r.Paused}
	for _, m := range r.Members {
		p := Properties{Name: m.Theirs}
		if v := state.Volume(m.Volume); v != nil {
			p = Properties{Name: v.Name, Size: v.Record.SizeBytes, BlockBytes: v.BlockBytes,
				PhysicalBytes: v.PhysicalBytes,
				Thick:         !v.Thin, NoDedup: !v.Record.Dedup, NoCompress: !v.Record.Compress}
		}
		o.Volumes = append(o.Volumes, p)
	}
	return o
}

// meet notes that the other cluster does not receive.
func (sd *Sender) meet(ctx context.Context, state *State, r *Relation, there *Standing) error {
	switch {
	case r.Role == cluster.RelationYields && there.Role == cluster.RelationSends && there.Term > r.Term:
		return sd.follow(ctx, r.ID, there)
	case r.Role == cluster.RelationYields && there.Role == cluster.RelationTakes:
		return handsOver(fmt.Sprintf("cluster %s is taking over volumes %s", state.OtherCluster(r), NameOf(state, r)))
	case there.Role == cluster.RelationYields && there.Term < r.Term:
		return handsOver(fmt.Sprintf("cluster %s has not noted yet that volumes %s have gone over to this one",
			state.OtherCluster(r), NameOf(state, r)))
	}
	_, r, err := sd.change(ctx, r.ID, func(state *State, r *Relation) (*Change, error) {
		if r.Split || !r.Open() {
			return nil, nil
		}
		next := r.Edit()
		next.Split = true
		x := &Change{Relation: *next}
		say(x, cluster.Error, "replicate-split", "hosts may use volumes %s in this cluster and in %s", NameOf(state, r),
			state.OtherCluster(r))
		return x, nil
	})
	switch {
	case err != nil:
		return err
	case !r.Sends():
		return ErrOvertaken
	case there.Term > r.Term:
		return bothSend(fmt.Sprintf("cluster %s has taken over volumes %s, and hosts' writes here will be lost\n  "+
			"take the volumes away from hosts here; then in cluster %[1]s: twinsan replicate reverse %[3]s",
			state.OtherCluster(r), NameOf(state, r), firstOf(there.Volumes, state, r)))
	}
	return bothSend(fmt.Sprintf("hosts may use volumes %s in cluster %s too, and their writes there will be lost\n"+
		"  take the volumes away from hosts there; then here: twinsan replicate reverse %[3]s", NameOf(state, r),
		state.OtherCluster(r), firstOf(nil, state, r)))
}

// send brings one moment to the other cluster.
func (sd *Sender) send(ctx context.Context, id uuid.UUID, there *Standing) error {
	state, r, err := sd.next(ctx, id, there)
	if err != nil {
		return err
	}
	moment := momentOf(state, r, r.Next)
	if moment == nil {
		return fmt.Errorf("snapshot %s of volumes %s: %w", r.Next.Name, NameOf(state, r), cluster.ErrNotFound)
	}
	if !there.has(moment) {
		there, err = sd.bring(ctx, state, r, there, moment)
	}
	if err == nil && !there.newest().same(moment) {
		err = fmt.Errorf("%w: cluster %s has another snapshot than the one that was sent", cluster.ErrRefused,
			state.OtherCluster(r))
	}
	if err != nil {
		// Another node may have dropped the snapshot: then nothing is wrong with it.
		if now, unknown := sd.Record.Sync(ctx); unknown == nil && !sends(now.Relation(id), r) {
			return ErrOvertaken
		}
		if errors.Is(err, ErrUnreadable) {
			err = fmt.Errorf("%w\n  write the lost range anew, or restore it; then: twinsan replicate run %s", err,
				firstOf(nil, state, r))
			err = errors.Join(err, sd.giveUp(ctx, id, moment.Name))
		}
		return err
	}
	_, _, err = sd.change(ctx, id, func(state *State, now *Relation) (*Change, error) {
		if !sends(now, r) {
			return nil, ErrOvertaken
		}
		next := now.Edit()
		next.Points, next.Next, next.Split = []cluster.Point{now.Next}, cluster.Point{}, false
		if now.Role == cluster.RelationYields {
			next.At = now.Next.Name
		}
		next.Trouble = ""
		x := &Change{Relation: *next}
		if now.Trouble != "" {
			say(x, cluster.Info, "replicate-restored", "volumes %s reach cluster %s again", NameOf(state, now),
				state.OtherCluster(now))
		}
		return x, nil
	})
	return err
}

// sends returns whether a relation still sends the moment that was on its way before.
func sends(now, before *Relation) bool {
	return now != nil && now.Role == before.Role && now.Term == before.Term && now.Next.Name == before.Next.Name
}

// giveUp forgets a moment that is on its way, and with it the snapshots here.
func (sd *Sender) giveUp(ctx context.Context, id uuid.UUID, name string) error {
	_, _, err := sd.change(ctx, id, func(_ *State, r *Relation) (*Change, error) {
		if !r.Sends() || r.Next.Name != name {
			return nil, nil
		}
		next := r.Edit()
		next.Next = cluster.Point{}
		return &Change{Relation: *next}, nil
	})
	return err
}

// next returns the relation with the moment that is to be sent: the one that the other cluster has in part, or a new
// one.
func (sd *Sender) next(ctx context.Context, id uuid.UUID, there *Standing) (
	*State, *Relation, error) {
	now := sd.Now().UTC()
	state, err := sd.Record.Sync(ctx)
	if err != nil {
		return nil, nil, err
	}
	r := state.Relation(id)
	if r == nil {
		return nil, nil, errGone
	}
	coming := snapshotsOf(state, r, r.Next.Name)
	whole, err := sd.whole(ctx, coming)
	if err != nil {
		return nil, nil, err
	}
	var mine *Relation // with the new moment; nil: there is none
	state, r, err = sd.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		mine = nil
		if !r.Sends() || r.Term != there.Term {
			return nil, ErrOvertaken
		}
		lost := !whole && r.Next.Name == coming[0].Name
		if m := momentOf(state, r, r.Next); m != nil && !lost && (there.Next.same(m) || there.newest().same(m)) {
			return nil, nil
		}
		next := r.Edit()
		name := "site-" + now.Format("20060102-150405")
		if r.Term > 1 { // the other cluster has given such names too, and its clock may be another one
			name += fmt.Sprintf("-t%d", r.Term)
		}
		next.Next = cluster.Point{Name: freeName(state, r, name, there.Points), Taken: now}
		mine = next
		return &Change{Relation: *next}, nil
	})
	if err != nil || mine == nil {
		return state, r, err
	}
	if mine.Role == cluster.RelationYields { // the last writes of hosts must be in it
		if err := sd.Volumes.Settled(ctx); err != nil {
			return nil, nil, err
		}
	}
	taken := sd.Volumes.Take(ctx, mine.Next.Name, volumesOf(mine))
	if state, err = sd.Record.Sync(ctx); err != nil {
		return nil, nil, errors.Join(taken, err)
	}
	if r = state.Relation(id); !sends(r, mine) {
		return nil, nil, ErrOvertaken
	}
	return state, r, taken
}

// bring has the copies become a moment.
func (sd *Sender) bring(ctx context.Context, state *State, r *Relation, there *Standing,
	moment *Moment) (*Standing, error) {
	base, since, err := sd.common(ctx, state, r, there)
	if err != nil {
		return nil, err
	}
	list := snapshotsOf(state, r, moment.Name)
	a := &Aim{ID: r.ID, Term: r.Term, Turn: there.Turn, Moment: *moment, Base: base}
	for _, s := range list {
		a.Sizes = append(a.Sizes, s.SizeBytes)
	}
	if there, err = sd.Other.Aim(ctx, a); err != nil {
		return nil, err
	}
	if len(there.Done) != len(list) {
		return nil, fmt.Errorf("%w: cluster %s has %d copies of %d volumes", cluster.ErrRefused, state.OtherCluster(r),
			len(there.Done), len(list))
	}
	for i, s := range list { // also if nothing is left: a copy that is larger is complete when the stream has ended
		var from *cluster.Snapshot
		if since != nil {
			from = since[i]
		}
		if err := sd.stream(ctx, &Stretch{r.ID, there.Turn, i}, from, s, there.Done[i]); err != nil {
			return nil, fmt.Errorf("volume %s: %w", there.Volumes[i], err)
		}
	}
	return sd.Other.Complete(ctx, r.ID, there.Turn)
}

// common finds the newest point that both clusters have: its name there, and the snapshots here. Without one the whole
// content has to travel.
func (sd *Sender) common(ctx context.Context, state *State, r *Relation, there *Standing) (
	string, []*cluster.Snapshot, error) {
	for _, theirs := range slices.Backward(there.Points) {
		for _, p := range r.Points {
			if !momentOf(state, r, p).same(&theirs) {
				continue
			}
			list := snapshotsOf(state, r, p.Name)
			if whole, err := sd.whole(ctx, list); err != nil || whole {
				return theirs.Name, list, err
			}
		}
	}
	return "", nil, nil
}

// stream sends one volume.
func (sd *Sender) stream(ctx context.Context, to *Stretch, since, s *cluster.Snapshot, offset uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	from, body := io.Pipe()
	var reading sync.WaitGroup
	var source error
	reading.Go(func() {
		out, err := stream.NewWriter(&line{ctx: ctx, to: body, of: sd}, stream.Head{Size: s.SizeBytes})
		if err == nil && offset < s.SizeBytes {
			err = sd.Volumes.Read(ctx, since, s, offset, func(p Part) error {
				if p.Zeros > 0 {
					return out.Zeros(p.Offset, p.Zeros)
				}
				return out.Data(p.Offset, p.Data)
			})
			source = err
		}
		if err == nil {
			err = out.Close()
		}
		body.CloseWithError(err) // nil: the end of the stream
	})
	err := sd.Other.Write(ctx, to, from)
	cancel()
	from.CloseWithError(context.Canceled)
	reading.Wait()
	if errors.Is(source, replication.ErrMedium) || errors.Is(source, cluster.ErrNotFound) {
		return fmt.Errorf("%w: snapshot %s: %w", ErrUnreadable, s.Name, source)
	}
	return err
}

// line is the way to the other cluster.
type line struct {
	ctx context.Context
	to  io.Writer
	of  *Sender
}

// Write implements io.Writer.
func (l *line) Write(b []byte) (int, error) {
	if l.of.Pace != nil {
		if err := l.of.Pace(l.ctx, len(b)); err != nil {
			return 0, err
		}
	}
	n, err := l.to.Write(b)
	if l.of.Sent != nil {
		l.of.Sent(n)
	}
	return n, err
}

// handOver lets the other cluster take over.
func (sd *Sender) handOver(ctx context.Context, id uuid.UUID) error {
	state, err := sd.Record.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	if r == nil || r.Role != cluster.RelationYields || r.At == "" {
		return ErrOvertaken
	}
	there, err := sd.Other.TakeOver(ctx, id, r.Term+1)
	if err != nil {
		return err
	}
	return sd.follow(ctx, id, there)
}

// follow notes that the other cluster has taken over from volumes that yield. After a failover it may lack the last
// writes of hosts here: then a snapshot keeps them.
func (sd *Sender) follow(ctx context.Context, id uuid.UUID, there *Standing) error {
	whole := false
	_, _, err := sd.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		last := momentOf(state, r, cluster.Point{Name: r.At})
		whole = there.has(last)
		if r.Role != cluster.RelationYields || r.Term >= there.Term || !whole {
			return nil, nil
		}
		x := turned(state, r, cluster.RelationReceives, there.Term)
		say(x, cluster.Warning, "replicate-turned", "volumes %s have gone over to cluster %s, and are copies from now "+
			"on", NameOf(state, r), state.OtherCluster(r))
		return x, nil
	})
	if err != nil || whole {
		return err
	}
	_, err = sd.surrender(ctx, id, there.Term, func(r *Relation) bool { return r.Role == cluster.RelationYields })
	return err
}
