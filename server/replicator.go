package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/remote"
)

const (
	// replicatorEvery is how often a node looks which volumes are due.
	replicatorEvery = time.Second
	// replicationsAtOnce bounds the groups that one node sends at the same time. Groups that are sent for the first
	// time may take days, so they get firstAtOnce of these places at most. Groups that change their side need no place:
	// hosts wait for them.
	replicationsAtOnce, firstAtOnce = 4, 2
	// replicationRetry and replicationRetryMax are the pauses after failures. Each is twice as long as the one before.
	replicationRetry, replicationRetryMax = 5 * time.Second, time.Minute
	// unreadableRetryMax is the longest pause if this cluster has lost a part of what is to be sent. Each attempt sends
	// another snapshot, perhaps the whole content.
	unreadableRetryMax = time.Hour
	// quietMax is how long a node may be starting or changing before that is recorded as a failure.
	quietMax = time.Minute
)

// replicator sends groups of volumes to other clusters. This node sends a group while it owns the first volume of the
// group; when it dies, the next owner goes on.
type replicator struct {
	cluster *cluster.Cluster
	remotes *Remotes
	here    remote.Here
	log     *slog.Logger
	group   sync.WaitGroup

	mu    sync.Mutex
	tasks map[uuid.UUID]*sendTask
	paces map[uuid.UUID]*remote.Pace // by the UUID of the other cluster
}

// sendTask is a node's own state of a group, which is not recorded. turn has one element; the goroutine that sends
// holds it.
type sendTask struct {
	turn  chan struct{}
	sent  atomic.Uint64 // bytes of the present or last run
	next  time.Time     // no run before this time; it belongs to the holder of turn, like pause
	pause time.Duration
	since time.Time // the first failure since the last success; zero: there was none

	// stop ends the run that is under way; nil: there is none. replicator.mu guards it, and paused: the relation was
	// paused when the run began, so an administrator wants the run nevertheless.
	stop   context.CancelCauseFunc
	paused bool
}

// recovered forgets earlier failures. The caller holds turn.
func (t *sendTask) recovered() { t.pause, t.next, t.since = 0, time.Time{}, time.Time{} }

var errPaused = fmt.Errorf("%w: the replication was paused or removed meanwhile", ErrRefused)

func newReplicator(c *cluster.Cluster, remotes *Remotes, here remote.Here, log *slog.Logger) *replicator {
	return &replicator{cluster: c, remotes: remotes, here: here, log: log, tasks: map[uuid.UUID]*sendTask{},
		paces: map[uuid.UUID]*remote.Pace{}}
}

func (rp *replicator) task(id uuid.UUID) *sendTask {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	t := rp.tasks[id]
	if t == nil {
		t = &sendTask{turn: make(chan struct{}, 1)}
		rp.tasks[id] = t
	}
	return t
}

func (rp *replicator) sent(id uuid.UUID) uint64 {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	if t := rp.tasks[id]; t != nil {
		return t.sent.Load()
	}
	return 0
}

// look begins the runs that are due. One goroutine calls it every replicatorEvery until ctx ends.
func (rp *replicator) look(ctx context.Context) {
	state, now := rp.cluster.State(), time.Now()
	var busy places
	rp.mu.Lock()
	for id, t := range rp.tasks {
		r := state.Relation(id)
		if r == nil && len(t.turn) == 0 {
			delete(rp.tasks, id)
		}
		if t.stop != nil && (r == nil || r.Paused && !t.paused) {
			t.stop(errPaused)
		}
		if r != nil && len(t.turn) > 0 {
			busy.take(r)
		}
	}
	rp.mu.Unlock()
	for _, r := range waiting(state, rp.cluster.Self(), now) {
		if !busy.free(r) {
			continue
		}
		t := rp.task(r.ID)
		select {
		case t.turn <- struct{}{}:
		default:
			continue
		}
		if now.Before(t.next) {
			<-t.turn
			continue
		}
		busy.take(r)
		rp.group.Go(func() {
			defer func() { <-t.turn }()
			rp.step(ctx, r, t)
		})
	}
}

// places counts the groups that a node sends.
type places struct{ all, first int }

func (p *places) free(r *cluster.Relation) bool {
	return !r.Open() || p.all < replicationsAtOnce && (len(r.Points) > 0 || p.first < firstAtOnce)
}

func (p *places) take(r *cluster.Relation) {
	if !r.Open() {
		return
	}
	if p.all++; len(r.Points) == 0 {
		p.first++
	}
}

// waiting returns the relations that wait for a node. The one whose copies are the oldest comes first: if there are
// more than the line can carry, each has its turn.
func waiting(state *cluster.State, self replication.NodeID, now time.Time) (list []*cluster.Relation) {
	for _, r := range state.Relations {
		if owned(state, r, self) && due(r, now) {
			list = append(list, r)
		}
	}
	slices.SortStableFunc(list, func(a, b *cluster.Relation) int {
		return a.Newest().Taken.Compare(b.Newest().Taken)
	})
	return list
}

// owned returns whether a node owns the first volume of a relation, and so has to see to it.
func owned(state *cluster.State, r *cluster.Relation, node replication.NodeID) bool {
	v := state.Volume(r.Members[0].Volume)
	return v != nil && v.Record.Owner == node
}

// due returns whether a relation waits for this cluster.
func due(r *cluster.Relation, now time.Time) bool {
	switch r.Role {
	case cluster.RelationYields, cluster.RelationTakes:
		return true
	case cluster.RelationSends:
		age := now.Sub(r.Newest().Taken) // negative: the other cluster has taken it, and its clock is ahead
		return !r.Paused && (r.Next.Name != "" || age >= r.Every || age < 0)
	}
	return false
}

// step does what is due, and notes how it went.
func (rp *replicator) step(ctx context.Context, r *cluster.Relation, t *sendTask) {
	var err error
	if r.Role == cluster.RelationTakes {
		_, _, err = (&remote.Receiver{Here: rp.here}).Finish(ctx, r.ID)
	} else {
		err = rp.send(ctx, r.ID, t, func(ctx context.Context, s *remote.Sender) error {
			return s.Run(ctx, r.ID)
		})
	}
	if err == nil {
		t.recovered()
		return
	}
	if t.since.IsZero() {
		t.since = time.Now()
	}
	passes := errors.Is(err, replication.ErrConflict) || errors.Is(err, ErrNotReady) ||
		errors.Is(err, remote.ErrOvertaken)
	if ctx.Err() != nil || errors.Is(err, errPaused) || passes && time.Since(t.since) < quietMax ||
		!owned(rp.cluster.State(), r, rp.cluster.Self()) {
		t.next = time.Now().Add(replicatorEvery)
		return
	}
	most := replicationRetryMax
	if errors.Is(err, remote.ErrUnreadable) && r.Open() { // in a switch hosts wait
		most = unreadableRetryMax
	}
	t.pause = min(max(2*t.pause, replicationRetry), most)
	t.next = time.Now().Add(t.pause)
	rp.log.Warn("volumes do not reach the other cluster", "relation", r.ID, "cluster", r.ClusterName, "err", err,
		"again", t.pause)
	if err := rp.here.Note(ctx, r.ID, err); err != nil {
		rp.log.Debug("the failure was not recorded", "err", err)
	}
}

// run sends a group now, after what is under way.
func (rp *replicator) run(ctx context.Context, id uuid.UUID) error {
	return rp.alone(ctx, id, func(ctx context.Context, s *remote.Sender) error { return s.Run(ctx, id) })
}

// alone calls f while this node does nothing else with a relation.
func (rp *replicator) alone(ctx context.Context, id uuid.UUID, f sending) error {
	t, release, err := rp.hold(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	if err = rp.send(ctx, id, t, f); err == nil {
		t.recovered()
	}
	return err
}

// hold waits until this node does nothing with a relation, and keeps it so until release is called.
func (rp *replicator) hold(ctx context.Context, id uuid.UUID) (t *sendTask, release func(), err error) {
	t = rp.task(id)
	select {
	case t.turn <- struct{}{}:
		return t, func() { <-t.turn }, nil
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}

// sending does something with a Sender. Its context also ends when the relation is paused or removed.
type sending func(context.Context, *remote.Sender) error

// send calls f with a Sender that keeps to the rate of the other cluster.
func (rp *replicator) send(ctx context.Context, id uuid.UUID, t *sendTask, f sending) error {
	state, err := rp.cluster.Sync(ctx)
	if err != nil {
		return err
	}
	r := state.Relation(id)
	if r == nil {
		return nil // it was removed meanwhile
	}
	working, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rp.mu.Lock()
	t.stop, t.paused = cancel, r.Paused
	pace := rp.paces[r.Cluster]
	if pace == nil {
		pace = new(remote.Pace)
		rp.paces[r.Cluster] = pace
	}
	rp.mu.Unlock()
	defer func() {
		rp.mu.Lock()
		t.stop = nil
		rp.mu.Unlock()
	}()
	t.sent.Store(0)
	err = rp.remotes.call(ctx, state, r, func(line remote.Line) error {
		return f(working, &remote.Sender{Here: rp.here, Other: line, Now: time.Now,
			Sent: func(n int) { t.sent.Add(uint64(n)) },
			Pace: func(ctx context.Context, n int) error { return pace.Wait(ctx, n, rp.rate(r.Cluster)) }})
	})
	if err != nil && context.Cause(working) == errPaused {
		return errPaused
	}
	return err
}

// rate returns how many bytes a second this node may send to another cluster: its share, if several nodes send there.
func (rp *replicator) rate(other uuid.UUID) uint64 {
	state := rp.cluster.State()
	to := state.RemoteCluster(other)
	if to == nil {
		return 0
	}
	rate := to.RateAt(time.Now())
	owners := map[replication.NodeID]bool{}
	for _, r := range state.Relations {
		if v := state.Volume(r.Members[0].Volume); v != nil && r.Cluster == other && r.Sends() && !r.Paused {
			owners[v.Record.Owner] = true
		}
	}
	if rate == 0 {
		return 0
	}
	return max(1, rate/uint64(max(1, len(owners))))
}

// close waits for what is under way. The context of look has ended.
func (rp *replicator) close() { rp.group.Wait() }
