package server

import (
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/remote"
	"github.com/twinsan/twinsan/server/status"
)

// Replication is a group of volumes of which another cluster has a copy.
type Replication struct {
	ID      string
	Volumes []string
	Remote  string // the other cluster, as it is known here, else as it calls itself
	Role    ReplicationRole
	Since   time.Time // of the role
	Every   time.Duration
	Keep    int
	Paused  bool
	// Newest is the moment of the newest content that both clusters have as a whole; zero: there is none.
	Newest         time.Time
	NewestSnapshot string
	Snapshots      int
	Lag            time.Duration // its age; negative: the clock of the other cluster is ahead
	Sending        time.Time     // the moment that is on its way; zero: none is
	Sent           uint64        // bytes that went over the line for it, from this node
	Trouble        string        // why the last attempt has failed
	TroubleSince   time.Time
	Split          bool // hosts may use the volumes in both clusters
}

// ReplicationRole says what the volumes are in this cluster; see cluster.RelationRole.
type ReplicationRole string

// The roles.
const (
	ReplicationSends    ReplicationRole = "sends"
	ReplicationYields   ReplicationRole = "yields"
	ReplicationReceives ReplicationRole = "receives"
	ReplicationTakes    ReplicationRole = "takes"
)

var replicationRoles = map[cluster.RelationRole]ReplicationRole{
	cluster.RelationSends: ReplicationSends, cluster.RelationYields: ReplicationYields,
	cluster.RelationReceives: ReplicationReceives, cluster.RelationTakes: ReplicationTakes,
}

// ReplicationTurn is a change of the cluster whose hosts use the volumes.
type ReplicationTurn string

// The turns.
const (
	TurnSwitch   ReplicationTurn = "switch"    // the other cluster takes over, and nothing is lost
	TurnStay     ReplicationTurn = "stay"      // ends a switch that has not happened yet
	TurnFailOver ReplicationTurn = "fail_over" // this cluster takes over with what has arrived
	TurnReverse  ReplicationTurn = "reverse"   // the other cluster gets copies of these volumes
)

// ReplicationSpec describes a new replication, or changes to one: fields that are zero keep their values.
type ReplicationSpec struct {
	Volumes []string
	Remote  string
	Every   time.Duration
	Keep    int
	Paused  *bool
}

// runTries is how often a command sends volumes again after another node has done so at the same time.
const runTries = 8

// greetMax is how long a command waits for another cluster that need not answer.
const greetMax = 5 * time.Second

// DefaultReplicationKeep is how many snapshots stay in the other cluster.
const DefaultReplicationKeep = 12

// Replications replicates volumes to other clusters, and answers other clusters that replicate volumes to this one.
type Replications struct {
	find    finder
	route   *router
	cluster *cluster.Cluster
	remotes *Remotes
	here    remote.Here
	runs    *replicator
}

// Copies answers other clusters that have volumes replicated to this one.
func (rp *Replications) Copies() remote.Other { return &remote.Receiver{Here: rp.here} }

// Replications lists all groups.
func (rp *Replications) Replications(ctx context.Context) ([]Replication, error) {
	state, err := rp.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	var out []Replication
	for _, r := range state.Relations {
		out = append(out, rp.describe(state, r))
	}
	return out, nil
}

func (rp *Replications) describe(state *cluster.State, r *cluster.Relation) Replication {
	out := Replication{ID: r.ID.String(), Remote: state.OtherCluster(r), Role: replicationRoles[r.Role], Since: r.Since,
		Every: r.Every, Keep: int(r.Keep), Paused: r.Paused, Trouble: r.Trouble, TroubleSince: r.TroubleSince,
		Split:     r.Split,
		Snapshots: len(r.Points), Sending: r.Next.Taken, Sent: rp.runs.sent(r.ID)}
	for _, m := range r.Members {
		name := m.Theirs
		if v := state.Volume(m.Volume); v != nil {
			name = v.Name
		}
		out.Volumes = append(out.Volumes, name)
	}
	if p := r.Newest(); p.Name != "" {
		out.Newest, out.NewestSnapshot, out.Lag = p.Taken, p.Name, time.Since(p.Taken)
		if out.Lag < 0 && out.Lag > -status.ClockTolerance {
			out.Lag = 0
		}
	}
	return out
}

// named finds the relation of a volume in the newest state.
func (rp *Replications) named(ctx context.Context, volume string) (*cluster.State, *cluster.Relation, error) {
	state, v, err := rp.find.volumeNamed(ctx, volume)
	if err != nil {
		return nil, nil, err
	}
	r := state.RelationOf(v.ID)
	if r == nil {
		return nil, nil, fmt.Errorf("volume %s is not replicated: %w\n  begin: twinsan replicate add %[1]s --to "+
			"CLUSTER", v.Name, ErrNotFound)
	}
	return state, r, nil
}

func (rp *Replications) now(ctx context.Context, id uuid.UUID) (*Replication, error) {
	state, err := rp.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	r := state.Relation(id)
	if r == nil {
		return nil, fmt.Errorf("the volumes are not replicated any more: %w", ErrNotFound)
	}
	out := rp.describe(state, r)
	return &out, nil
}

// AddReplication begins to replicate volumes, all with one snapshot moment. The other cluster makes the copies before
// it returns, or refuses. If it does not answer, it is asked again later.
func (rp *Replications) AddReplication(ctx context.Context, spec ReplicationSpec) (*Replication, error) {
	if len(spec.Volumes) == 0 {
		return nil, fmt.Errorf("%w: no volume is named", ErrInvalid)
	}
	state, err := rp.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	to := state.Remote(spec.Remote)
	if to == nil {
		return nil, fmt.Errorf("other cluster %s: %w\n  see: twinsan remote list", spec.Remote, ErrNotFound)
	}
	if spec.Keep == 0 {
		spec.Keep = DefaultReplicationKeep
	}
	r := cluster.Relation{ID: uuid.New(), Cluster: to.Cluster, ClusterName: to.ClusterName, Role: cluster.RelationSends,
		Term: 1, Every: spec.Every, Keep: uint32(min(max(spec.Keep, 0), 1<<20))}
	for _, name := range spec.Volumes {
		_, v, err := rp.find.volumeNamed(ctx, name)
		if err != nil {
			return nil, err
		}
		r.Members = append(r.Members, cluster.RelationMember{Volume: v.ID, Theirs: v.Name})
	}
	x := &cluster.RelationChange{Relation: r, Severity: cluster.Info, Code: "replicate-added",
		Text: fmt.Sprintf("volumes %s are replicated to %s every %s", remote.NameOf(state, &r), to.Name, r.Every)}
	if err := rp.cluster.ChangeRelation(ctx, x); err != nil {
		return nil, err
	}
	err = rp.greet(ctx, r.ID)
	if err != nil && !errors.Is(err, ErrRefused) && !errors.Is(err, ErrExists) && !errors.Is(err, ErrInvalid) {
		// The other cluster may be away for a while, or its answer was lost: this goes on by itself.
		err = rp.here.Note(ctx, r.ID, err)
	}
	if err != nil {
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeMax)
		defer cancel()
		return nil, errors.Join(err, rp.remove(after, r.ID))
	}
	return rp.now(ctx, r.ID)
}

// remove ends a relation, even if others change it at the same time.
func (rp *Replications) remove(ctx context.Context, id uuid.UUID) error {
	for {
		state, err := rp.cluster.Sync(ctx)
		if err != nil {
			return err
		}
		r := state.Relation(id)
		if r == nil {
			return nil
		}
		if err := rp.cluster.RemoveRelation(ctx, r); !errors.Is(err, replication.ErrConflict) {
			return err
		}
	}
}

// greet tells the other cluster of a relation as it is now.
func (rp *Replications) greet(ctx context.Context, id uuid.UUID) error {
	return rp.sending(ctx, id, func(s *remote.Sender) error { return s.Greet(ctx, id) })
}

// sending calls f with a Sender for a relation.
func (rp *Replications) sending(ctx context.Context, id uuid.UUID, f func(*remote.Sender) error) error {
	state, err := rp.cluster.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	if r == nil {
		return fmt.Errorf("the volumes are not replicated any more: %w", ErrNotFound)
	}
	return rp.remotes.call(ctx, state, r, func(line remote.Line) error {
		return f(&remote.Sender{Here: rp.here, Other: line, Now: time.Now})
	})
}

// SetReplication changes a replication.
func (rp *Replications) SetReplication(ctx context.Context, volume string, spec ReplicationSpec) (*Replication, error) {
	for {
		r, err := rp.set(ctx, volume, spec)
		if errors.Is(err, replication.ErrConflict) {
			continue // a node has noted at this moment what it has sent
		}
		if err != nil {
			return nil, err
		}
		if r.Paused { // so that the other cluster does not wait; it may be away
			short, cancel := context.WithTimeout(ctx, greetMax)
			defer cancel()
			_ = rp.greet(short, r.ID)
		}
		return rp.now(ctx, r.ID)
	}
}

func (rp *Replications) set(ctx context.Context, volume string, spec ReplicationSpec) (*cluster.Relation, error) {
	state, r, err := rp.named(ctx, volume)
	if err != nil {
		return nil, err
	}
	if r.Role == cluster.RelationYields {
		return nil, switching(state, r)
	}
	if !r.Open() {
		return nil, fmt.Errorf("%w: volumes %s come from cluster %s: change it there", ErrRefused,
			remote.NameOf(state, r), state.OtherCluster(r))
	}
	next := r.Edit()
	if spec.Every != 0 {
		next.Every = spec.Every
	}
	if spec.Keep != 0 {
		next.Keep = uint32(min(max(spec.Keep, 0), 1<<20))
	}
	if spec.Paused != nil {
		next.Paused = *spec.Paused
	}
	words := fmt.Sprintf("every %s, %d snapshots", next.Every, next.Keep)
	if next.Paused {
		words += ", paused"
	}
	return next, rp.cluster.ChangeRelation(ctx, &cluster.RelationChange{Relation: *next, Severity: cluster.Info,
		Code: "replicate-changed", Text: fmt.Sprintf("volumes %s are replicated to %s: %s", remote.NameOf(state, r),
			state.OtherCluster(r), words)})
}

// switching refuses a change that has to wait for the end of a planned switch.
func switching(state *cluster.State, r *cluster.Relation) error {
	name := remote.NameOf(state, r)
	return fmt.Errorf("%w: volumes %s are being switched to cluster %s\n  end that first: twinsan replicate switch %s "+
		"--cancel", ErrRefused, name, state.OtherCluster(r), state.Volume(r.Members[0].Volume).Name)
}

// RunReplication sends the present content, and returns when the other cluster has it. The node that owns the first
// volume does it.
func (rp *Replications) RunReplication(ctx context.Context, volume string, ownerOnly bool) (*Replication, error) {
	state, r, err := rp.named(ctx, volume)
	if err != nil {
		return nil, err
	}
	if !r.Sends() {
		return nil, fmt.Errorf("%w: volumes %s come from cluster %s\n  there: twinsan replicate run %s", ErrRefused,
			remote.NameOf(state, r), state.OtherCluster(r), r.Members[0].Theirs)
	}
	if _, err := rp.route.owned(state, state.Volume(r.Members[0].Volume), ownerOnly); err != nil {
		return nil, err
	}
	for began, failures := time.Now(), 0; ; {
		err := rp.runs.run(ctx, r.ID)
		now := rp.cluster.State().Relation(r.ID)
		switch {
		case errors.Is(err, remote.ErrOvertaken) && failures < runTries && now != nil && now.Sends():
			failures++ // the owner before this node was still at it
		case err != nil:
			return nil, err
		// An earlier moment may have been on its way. After a switch there is no later one.
		case now == nil || !now.Sends() || !now.Newest().Taken.Before(began):
			return rp.now(ctx, r.ID)
		}
	}
}

// TurnReplication changes the cluster whose hosts use the volumes. With dryRun it only describes what would be turned.
func (rp *Replications) TurnReplication(ctx context.Context, volume string, turn ReplicationTurn, dryRun,
	ownerOnly bool) (*Replication, error) {
	state, r, err := rp.named(ctx, volume)
	if err != nil {
		return nil, err
	}
	if err := rp.mayTurn(state, r, turn); err != nil {
		return nil, err
	}
	if dryRun {
		out := rp.describe(state, r)
		return &out, nil
	}
	if _, err := rp.route.owned(state, state.Volume(r.Members[0].Volume), ownerOnly); err != nil {
		return nil, err
	}
	switch turn {
	case TurnSwitch:
		// Both steps in one turn: a scheduled run in between would hand over first, and leave nothing to run here.
		err = rp.runs.alone(ctx, r.ID, func(ctx context.Context, s *remote.Sender) error {
			return s.Switch(ctx, r.ID)
		})
	case TurnStay:
		err = rp.sending(ctx, r.ID, func(s *remote.Sender) error { return s.Stay(ctx, r.ID) })
	case TurnFailOver:
		if r.Role == cluster.RelationYields {
			err = rp.here.Insist(ctx, r.ID)
		} else {
			err = rp.failOver(ctx, r.ID)
		}
	case TurnReverse:
		err = rp.sending(ctx, r.ID, func(s *remote.Sender) error { return s.Reverse(ctx, r.ID) })
	}
	if err != nil {
		return nil, err
	}
	return rp.now(ctx, r.ID)
}

// failOver lets hosts use copies here. A scheduled run would finish that as well, so this node does nothing else
// meanwhile.
func (rp *Replications) failOver(ctx context.Context, id uuid.UUID) error {
	_, release, err := rp.runs.hold(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	return (&remote.Receiver{Here: rp.here}).FailOver(ctx, id)
}

// mayTurn refuses a turn that the present role does not allow, and names the one that it does.
func (rp *Replications) mayTurn(state *cluster.State, r *cluster.Relation, turn ReplicationTurn) error {
	name, first := remote.NameOf(state, r), state.Volume(r.Members[0].Volume)
	switch {
	case turn == TurnSwitch && r.Open():
		for _, m := range r.Members {
			if v := state.Volume(m.Volume); v != nil && (v.AnyHost || len(v.Hosts) > 0) {
				return fmt.Errorf("%w: hosts see volume %s\n  stop what uses it, then: twinsan volume hosts %[2]s "+
					"--none", ErrRefused, v.Name)
			}
		}
	case turn == TurnFailOver && r.Role == cluster.RelationReceives && r.Newest().Name == "":
		return fmt.Errorf("%w: no complete content of volumes %s has arrived yet: there is nothing to go on with",
			ErrRefused, name)
	case turn == TurnSwitch && r.Role == cluster.RelationYields, turn == TurnStay && r.Role == cluster.RelationYields,
		turn == TurnReverse && r.Open(), turn == TurnFailOver && !r.Open():
	case turn == TurnReverse && r.Role == cluster.RelationYields:
		return switching(state, r)
	case turn == TurnSwitch:
		return fmt.Errorf("%w: volumes %s are copies\n  switch in cluster %s, whose hosts use them; if that is lost: "+
			"twinsan replicate failover %s", ErrRefused, name, state.OtherCluster(r), first.Name)
	case turn == TurnFailOver:
		return fmt.Errorf("%w: hosts may use volumes %s here already", ErrRefused, name)
	case turn == TurnReverse:
		return fmt.Errorf("%w: volumes %s are copies\n  the cluster with the right content reverses: %s", ErrRefused,
			name, state.OtherCluster(r))
	case turn == TurnStay && r.Open():
		return fmt.Errorf("%w: volumes %s are not being switched: hosts may use them here", ErrRefused, name)
	case turn == TurnStay:
		return fmt.Errorf("%w: volumes %s are copies of those in cluster %s, and are not being switched\n  to bring "+
			"them back, there: twinsan replicate switch %s", ErrRefused, name, state.OtherCluster(r),
			r.Members[0].Theirs)
	default:
		return fmt.Errorf("%w: turn %q", ErrInvalid, turn)
	}
	return nil
}

// RemoveReplication ends a replication in this cluster, and returns what it was. Copies become ordinary volumes with
// their last complete content; the node that owns the first one does that.
func (rp *Replications) RemoveReplication(ctx context.Context, volume string, dryRun, ownerOnly bool) (*Replication,
	error) {
	state, r, err := rp.named(ctx, volume)
	if err != nil {
		return nil, err
	}
	out := rp.describe(state, r)
	if r.Role == cluster.RelationYields {
		return nil, switching(state, r)
	}
	if dryRun {
		return &out, nil
	}
	if !r.Open() && len(r.Points) > 0 {
		if _, err := rp.route.owned(state, state.Volume(r.Members[0].Volume), ownerOnly); err != nil {
			return nil, err
		}
		if err := rp.failOver(ctx, r.ID); err != nil {
			return nil, err
		}
	}
	return &out, rp.remove(ctx, r.ID)
}
