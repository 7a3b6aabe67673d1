package alert

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

const (
	// LookEvery is how often a Teller looks at the cluster.
	LookEvery = 5 * time.Second
	// alone is how long no data node leads before another one tells.
	alone = time.Minute
	// recordMax is how long the attempt to record a report may take.
	recordMax = 3 * time.Second
	// retryFirst and retryMax are the pauses between attempts that fail. Each is twice as long as the one before.
	retryFirst, retryMax = 30 * time.Second, 30 * time.Minute
)

// Cluster is the node's member of the cluster. The changes are those of administrators; see cluster.Changes.
type Cluster interface {
	Self() replication.NodeID
	// Leader is the node that leads the quorum; 0: none is known.
	Leader() replication.NodeID
	// Sync returns a state with every change that was decided before the call.
	Sync(ctx context.Context) (*cluster.State, error)
	// LastState is the newest state that this node knows, also one from before its start.
	LastState() *cluster.State
	AddAlertReceiver(ctx context.Context, r cluster.AlertReceiver, secret string) (*cluster.AlertReceiver, error)
	SetAlertReceiver(ctx context.Context, r cluster.AlertReceiver, secret string) (*cluster.AlertReceiver, error)
	RemoveAlertReceiver(ctx context.Context, name string) error
	AlertSecret(r *cluster.AlertReceiver) (string, error)
	ReportAlerts(ctx context.Context, r cluster.AlertReport) error
}

// Teller sends alerts to their receivers, while this node leads the quorum or, without a quorum, is the first data node
// that answers.
type Teller struct {
	cluster Cluster
	status  func(context.Context) (*status.Status, error)
	log     *slog.Logger
	now     func() time.Time

	// These two belong to the goroutine that calls Look.
	watch *Watch    // nil: another node tells
	ledAt time.Time // when a data node led last

	mu    sync.Mutex
	lines map[string]*line // by the name of the receiver
	group sync.WaitGroup   // messages under way
}

// line is the state of one receiver that is not in the cluster's record.
type line struct {
	created time.Time // of the receiver
	busy    bool      // a message is under way
	pause   time.Duration
	next    time.Time             // of the next attempt
	reports []cluster.AlertReport // that the cluster does not have yet
}

// NewTeller returns the Teller of a node. status is the picture of the whole cluster.
func NewTeller(c Cluster, status func(context.Context) (*status.Status, error), log *slog.Logger) *Teller {
	return &Teller{cluster: c, status: status, log: log, now: time.Now, lines: map[string]*line{}}
}

// Look begins to tell the receivers what they are to know now. It does not wait for them. One goroutine calls it every
// LookEvery, until ctx ends.
func (t *Teller) Look(ctx context.Context) {
	state, now := t.cluster.LastState(), t.now()
	leader := state.Node(t.cluster.Leader())
	led := leader != nil && leader.Role == cluster.RoleData
	if led || t.ledAt.IsZero() {
		t.ledAt = now
	}
	tells := led && leader.ID == t.cluster.Self() || !led && now.Sub(t.ledAt) >= alone
	var s *status.Status
	if tells && len(state.AlertReceivers) > 0 {
		var err error
		s, err = t.status(ctx)
		tells = err == nil && (led || t.first(s))
	}
	if !tells || s == nil {
		t.watch = nil
		t.each(ctx, state, nil)
		return
	}
	if t.watch == nil {
		t.watch = new(Watch)
	}
	t.watch.Look(now, s.Problems)
	t.each(ctx, state, t.watch)
}

// first returns whether this node is the first of the data nodes that answer. That one tells while no data node leads.
func (t *Teller) first(s *status.Status) bool {
	for _, n := range s.Nodes {
		if n.Role == status.Data && n.State != status.NodeDown {
			return n.ID == t.cluster.Self()
		}
	}
	return false
}

// each begins the work for each receiver. Without a watch the only work is to record earlier reports.
func (t *Teller) each(ctx context.Context, state *cluster.State, w *Watch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, l := range t.lines {
		if r := state.AlertReceiver(name); !l.busy && (r == nil || !r.Created.Equal(l.created)) {
			delete(t.lines, name)
		}
	}
	for _, r := range state.AlertReceivers {
		l := t.lines[r.Name]
		if l == nil {
			l = &line{created: r.Created}
			t.lines[r.Name] = l
		}
		if l.busy {
			continue
		}
		for i := range l.reports {
			r = r.After(&l.reports[i])
		}
		var items []Item
		if w != nil && (r.Trouble == "" || !t.now().Before(l.next)) {
			items = w.Due(r)
		}
		if len(items) == 0 && (len(l.reports) == 0 || t.cluster.Leader() == 0) {
			continue
		}
		l.busy = true
		t.group.Go(func() { t.serve(ctx, state, r, l, items) })
	}
}

// serve sends the items, if there are any, and records what the receiver knows.
func (t *Teller) serve(ctx context.Context, state *cluster.State, r *cluster.AlertReceiver, l *line, items []Item) {
	reports := l.reports // nobody else changes them while l is busy
	next, pause := l.next, l.pause
	if len(items) > 0 {
		_, err := t.send(ctx, state, r, items)
		stopping := err != nil && ctx.Err() != nil
		if pause = 0; err != nil {
			pause = min(max(2*l.pause, retryFirst), retryMax)
			t.log.Warn("an alert was not delivered", "receiver", r.Name, "err", err, "again", pause)
		}
		next = t.now().Add(pause)
		if x := report(r, items, t.now(), err); !stopping && (err == nil || len(x.Told) > 0 || x.Trouble != r.Trouble) {
			reports = append(reports, x)
		}
	}
	// Delivered alerts are recorded even if the node stops now, so that the next node does not send them again.
	record, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordMax)
	defer cancel()
	for len(reports) > 0 {
		if err := t.cluster.ReportAlerts(record, reports[0]); err != nil {
			break // Look tries again
		}
		reports = reports[1:]
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	l.busy, l.reports, l.next, l.pause = false, reports, next, pause
}

// send sends one message; without items it is a test.
func (t *Teller) send(ctx context.Context, state *cluster.State, r *cluster.AlertReceiver, items []Item) (
	string, error) {
	secret, err := t.cluster.AlertSecret(r)
	if err != nil {
		return "", err
	}
	send, err := senderOf(r, secret)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, sendMax)
	defer cancel()
	return send(ctx, newMessage(state.Cluster.Name, state.NodeName(t.cluster.Self()), t.now(), items))
}

// Close waits for the messages under way. The context of Look has ended.
func (t *Teller) Close() { t.group.Wait() }

// AlertReceivers lists the receivers.
func (t *Teller) AlertReceivers(ctx context.Context) ([]Receiver, error) {
	state, err := t.cluster.Sync(ctx)
	if err != nil {
		return nil, err
	}
	var out []Receiver
	for _, r := range state.AlertReceivers {
		out = append(out, receiverOf(r))
	}
	return out, nil
}

// AddAlertReceiver adds a receiver. secret is the password of a mail server, or the URL of a webhook.
func (t *Teller) AddAlertReceiver(ctx context.Context, r Receiver, secret string) (*Receiver, error) {
	x, err := r.recorded(secret)
	if err != nil {
		return nil, err
	}
	if t.cluster.LastState().AlertReceiver(r.Name) != nil {
		return nil, fmt.Errorf("receiver of alerts %s: %w\n  to change it: twinsan alert set %[1]s", r.Name,
			cluster.ErrExists)
	}
	made, err := t.cluster.AddAlertReceiver(ctx, *x, secret)
	if err != nil {
		return nil, err
	}
	out := receiverOf(made)
	return &out, nil
}

// SetAlertReceiver changes a receiver.
func (t *Teller) SetAlertReceiver(ctx context.Context, x Change) (*Receiver, error) {
	_, old, err := t.named(ctx, x.Name)
	if err != nil {
		return nil, err
	}
	secret, err := t.cluster.AlertSecret(old)
	if err != nil {
		return nil, err
	}
	next, fresh, err := changed(old, secret, &x)
	if err != nil {
		return nil, err
	}
	if next, err = t.cluster.SetAlertReceiver(ctx, *next, fresh); err != nil {
		return nil, err
	}
	out := receiverOf(next)
	return &out, nil
}

// named finds a receiver in the newest state of the cluster.
func (t *Teller) named(ctx context.Context, name string) (*cluster.State, *cluster.AlertReceiver, error) {
	state, err := t.cluster.Sync(ctx)
	if err != nil {
		return nil, nil, err
	}
	r := state.AlertReceiver(name)
	if r == nil {
		return nil, nil, fmt.Errorf("receiver of alerts %q: %w\n  see: twinsan alert list", name, cluster.ErrNotFound)
	}
	return state, r, nil
}

// RemoveAlertReceiver removes a receiver.
func (t *Teller) RemoveAlertReceiver(ctx context.Context, name string) error {
	return t.cluster.RemoveAlertReceiver(ctx, name)
}

// Delivery says what became of a test.
type Delivery struct {
	Node    string // that has sent it
	Arrived bool
	Answer  string // what the server said, or why it could not be asked
	Next    string // what to do if it did not arrive
}

// TestAlertReceiver sends a test from this node and waits for the answer.
func (t *Teller) TestAlertReceiver(ctx context.Context, name string) (*Delivery, error) {
	state, r, err := t.named(ctx, name)
	if err != nil {
		return nil, err
	}
	out := &Delivery{Node: state.NodeName(t.cluster.Self())}
	out.Answer, err = t.send(ctx, state, r, nil)
	switch {
	case errors.Is(err, cluster.ErrRefused): // this node is a witness
		return nil, err
	case err != nil:
		out.Answer, out.Next = said(err.Error()), advice(err)
		return out, nil
	}
	out.Arrived = true
	if r.Trouble != "" { // the next alert need not wait for the end of the pause
		err = t.cluster.ReportAlerts(ctx, cluster.AlertReport{Receiver: r.Name, Created: r.Created})
	}
	return out, err
}
