package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// Record is what this cluster has recorded. Its methods end with ctx.
type Record interface {
	// Sync returns a state with every change that was decided before the call.
	Sync(ctx context.Context) (*State, error)
	// ChangeRelation replaces a relation. It fails with replication.ErrConflict if that has changed since it was read.
	ChangeRelation(ctx context.Context, x *Change) error
	RemoveRelation(ctx context.Context, r *Relation) error
	// SnapshotsFailed gives up a group of pending snapshots. It fails with cluster.ErrRefused if they are ready.
	SnapshotsFailed(ctx context.Context, group vol.ID, reason string) error
}

// Volumes are the volumes of this cluster. All methods may be repeated, and end with ctx.
type Volumes interface {
	// Take takes snapshots of volumes at one moment, for their relation.
	Take(ctx context.Context, name string, volumes []vol.ID) error
	// Has returns whether every good copy of a volume has a snapshot.
	Has(ctx context.Context, s *cluster.Snapshot) (bool, error)
	// RollBack gives a volume the content of a snapshot; nil: it reads as zeros. It has no effect unless
	// Relation.MayRollBack is true while nothing else can reach the volume.
	RollBack(ctx context.Context, volume vol.ID, s *cluster.Snapshot, turn uint64) error
	// Fence returns when no write of an earlier Writer can take effect any more.
	Fence(ctx context.Context, volume vol.ID) error
	// Write returns a Writer, which works until the volume is fenced.
	Write(ctx context.Context, volume vol.ID) (Writer, error)
	// Read sends the content of a snapshot from an offset on, or only where it differs from an older one, if since is
	// not nil. Data is valid until send returns.
	Read(ctx context.Context, since, s *cluster.Snapshot, offset uint64, send func(Part) error) error
	// Settled returns when no node lets hosts use volumes that were taken away from them.
	Settled(ctx context.Context) error
}

// Part is a range of a volume: data or, if there is none, zeros.
type Part struct {
	Offset uint64
	Data   []byte
	Zeros  uint64
}

// Writer fills a volume; see transfer.Writer.
type Writer interface {
	Data(offset uint64, data []byte) error
	Zeros(offset, length uint64) error
	Copy(offset, from, length uint64) error
	// Flush waits for everything, and makes it durable.
	Flush() error
	Close()
}

// Here is this cluster.
type Here struct {
	Record  Record
	Volumes Volumes
}

// errGone is the error for a relation that was removed.
var errGone = fmt.Errorf("the volumes are not replicated any more: %w", cluster.ErrNotFound)

// ErrOvertaken is the error of a step after another node has begun to do the same.
var ErrOvertaken = fmt.Errorf("%w: another node goes on with these volumes", cluster.ErrRefused)

// changes bounds the attempts to change a relation that others change at the same time.
const changes = 8

// change replaces a relation by what edit makes of it. If somebody else changes it at the same moment, edit is called
// again with the new one. edit returns nil to leave it as it is. change returns the relation as it is afterwards.
func (h *Here) change(ctx context.Context, id uuid.UUID, edit func(*State, *Relation) (*Change, error)) (
	*State, *Relation, error) {
	for try := 0; ; try++ {
		state, err := h.Record.Sync(ctx)
		if err != nil {
			return nil, nil, err
		}
		r := state.Relation(id)
		if r == nil {
			return nil, nil, errGone
		}
		x, err := edit(state, r)
		if err != nil || x == nil {
			return state, r, err
		}
		if err := h.Record.ChangeRelation(ctx, x); err != nil {
			if errors.Is(err, replication.ErrConflict) && try < changes {
				continue
			}
			return nil, nil, err
		}
		if state, err = h.Record.Sync(ctx); err != nil {
			return nil, nil, err
		}
		if r = state.Relation(id); r == nil {
			return nil, nil, errGone
		}
		return state, r, nil
	}
}

// turn repeats a step for a waiting administrator while other nodes change the relation in between. It succeeds when
// the volumes have one of the wanted roles in this cluster, whichever node has done that. Before the step they have the
// role from.
func (h *Here) turn(ctx context.Context, id uuid.UUID, step func() error, from Role, wanted ...Role) error {
	for try := 0; ; try++ {
		err := step()
		state, unknown := h.Record.Sync(ctx)
		if unknown != nil {
			return errors.Join(err, unknown)
		}
		r := state.Relation(id)
		switch {
		case r == nil:
			return errGone
		case slices.Contains(wanted, r.Role):
			return nil
		case r.Role != from && r.Role != cluster.RelationTakes || err == nil && try >= changes:
			return sided(state, r)
		case err != nil && (!errors.Is(err, ErrOvertaken) || try >= changes):
			return err
		}
	}
}

// sided refuses a step because the volumes have changed their role in this cluster, and says which one they have.
func sided(state *State, r *Relation) error {
	name, other := NameOf(state, r), state.OtherCluster(r)
	switch r.Role {
	case cluster.RelationSends:
		return fmt.Errorf("%w: hosts may use volumes %s in this cluster", cluster.ErrRefused, name)
	case cluster.RelationYields:
		return fmt.Errorf("%w: volumes %s are going over to cluster %s", cluster.ErrRefused, name, other)
	}
	return fmt.Errorf("%w: volumes %s have gone over to cluster %s, and are copies here\n  to bring them back, there: "+
		"twinsan replicate switch %s", cluster.ErrRefused, name, other, r.Members[0].Theirs)
}

// surrender turns volumes into copies of those in the other cluster, with a later term. A snapshot keeps what they have
// here, and surrender returns its name. may returns whether a relation is still to be turned; if not, there is no name.
func (h *Here) surrender(ctx context.Context, id uuid.UUID, term uint64, may func(*Relation) bool) (string, error) {
	if err := h.Volumes.Settled(ctx); err != nil {
		return "", err
	}
	for range changes {
		state, err := h.Record.Sync(ctx)
		if err != nil {
			return "", err
		}
		r := state.Relation(id)
		if r == nil {
			return "", errGone
		}
		if !may(r) || r.Term >= term {
			return "", nil
		}
		// Each attempt takes a new snapshot: hosts may have written after an earlier one.
		kept := freeName(state, r, fmt.Sprintf("before-term-%d", term), nil)
		if err := h.Volumes.Take(ctx, kept, volumesOf(r)); errors.Is(err, cluster.ErrExists) {
			continue // another node does the same
		} else if err != nil {
			return "", fmt.Errorf("keep the present content of volumes %s: %w", NameOf(state, r), err)
		}
		dropped, turns := false, false
		if _, _, err = h.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
			// The relation does not name the snapshot, so any other change at this moment drops it.
			dropped = snapshotsOf(state, r, kept) == nil
			if turns = !dropped && may(r) && r.Term < term; !turns {
				return nil, nil
			}
			x := turned(state, r, cluster.RelationReceives, term)
			// This snapshot becomes an ordinary one, and so does that of an unfinished moment.
			x.Release = true
			say(x, cluster.Warning, "replicate-turned", "volumes %s are copies of those in cluster %s from now on; "+
				"snapshot %s has what they had", NameOf(state, r), state.OtherCluster(r), kept)
			return x, nil
		}); err != nil {
			return "", err
		}
		if turns {
			return kept, nil
		}
		if !dropped {
			return "", nil
		}
	}
	return "", fmt.Errorf("%w: the replication is being changed all the time; try again", cluster.ErrRefused)
}

// say adds an event to a change.
func say(x *Change, severity cluster.Severity, code, format string, args ...any) {
	x.Severity, x.Code, x.Text = severity, code, fmt.Sprintf(format, args...)
}

// whole returns whether the volumes still have some snapshots. A copy that was promoted by force may lack them.
func (h *Here) whole(ctx context.Context, list []*cluster.Snapshot) (bool, error) {
	for _, s := range list {
		if has, err := h.Volumes.Has(ctx, s); err != nil || !has {
			return false, err
		}
	}
	return true, nil
}

// Insist ends a planned switch like Sender.Stay, but does not ask the other cluster, which may have taken over.
func (h *Here) Insist(ctx context.Context, id uuid.UUID) error {
	return h.turn(ctx, id, func() error {
		state, err := h.Record.Sync(ctx)
		if err != nil {
			return err
		}
		r := state.Relation(id)
		if r == nil {
			return errGone
		}
		return h.stay(ctx, id, r.Term, r.Term+2)
	}, cluster.RelationYields, cluster.RelationSends)
}

// stay lets hosts use volumes again that were to go over to the other cluster.
func (h *Here) stay(ctx context.Context, id uuid.UUID, from, term uint64) error {
	state, err := h.Record.Sync(ctx)
	if err != nil {
		return err
	}
	older := false // the volumes may be older than their copies in the other cluster
	if r := state.Relation(id); r != nil && r.At != "" {
		list := snapshotsOf(state, r, r.At)
		whole, unknown := h.whole(ctx, list)
		older = list == nil || !whole || unknown != nil
	}
	_, _, err = h.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if r.Role != cluster.RelationYields || r.Term != from {
			return nil, ErrOvertaken
		}
		next := r.Edit()
		next.Role, next.Term, next.At = cluster.RelationSends, term, ""
		x := &Change{Relation: *next}
		say(x, cluster.Warning, "replicate-stays", "volumes %s stay in this cluster", NameOf(state, r))
		if older { // the next snapshots would push the newer ones out of the other cluster
			x.Relation.Paused = true
			say(x, cluster.Warning, "replicate-held", "volumes %s stay in this cluster, and may be older than their "+
				"copies: cluster %s has snapshot %s. Their replication is paused. To go on with the content here: "+
				"twinsan replicate resume %[4]s. To use the copies, there: twinsan replicate failover %[4]s",
				NameOf(state, r), state.OtherCluster(r), r.At, firstOf(nil, state, r))
		}
		return x, nil
	})
	return err
}

// Note records why a run has failed, and says it once.
func (h *Here) Note(ctx context.Context, id uuid.UUID, failure error) error {
	text := failure.Error()
	text = strings.ToValidUTF8(text[:min(len(text), troubleMax)], "")
	_, _, err := h.change(ctx, id, func(state *State, r *Relation) (*Change, error) {
		if r.Trouble == text {
			return nil, nil
		}
		next := r.Edit()
		next.Trouble = text
		x := &Change{Relation: *next}
		if r.Trouble == "" {
			cause, _, _ := strings.Cut(text, "\n")
			what := "reach"
			if !r.Sends() {
				what = "take over from"
			}
			say(x, cluster.Warning, "replicate-failed", "volumes %s do not %s cluster %s: %s", NameOf(state, r), what,
				state.OtherCluster(r), cause)
		}
		return x, nil
	})
	return err
}

// troubleMax is how many bytes of a failure are recorded.
const troubleMax = 600
