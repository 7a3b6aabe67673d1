package replication

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/vol"
)

// membership is this node's part in a volume: its role, the lease that lets it serve, and the reads that
// wait for a proof that it still may (confirm.go). Events that may change the owner go through event, new grants
// through granted.
//
// mu is the mutex of the whole volume: it also guards the sequence and everything in flight. It is held
// for bookkeeping only, never across I/O.
type membership struct {
	active atomic.Bool  // role is Active
	lease  atomic.Int64 // Instant until which this node may serve (R1, L1)

	volume  vol.ID
	self    NodeID
	now     func() Instant
	timing  reign.Timing
	rules   *policy
	beacons *beacons
	out     messenger
	acts    performer

	mu      sync.Mutex
	still   *sync.Cond // on mu: signals that open fell to zero, or that the role changed
	g       *reign.Machine
	term    uint64 // rises each time everything in flight is dropped
	gone    error  // deleted or shut
	leaving bool   // about to move to another owner: no new requests are accepted (M6)
	doubts  doubts // reads that wait for confirmation (R3)
}

// performer carries out what the membership machine has decided. *Volume is one.
type performer interface {
	// perform is called with mu. It appends to after the functions that must run without it.
	perform(a reign.Action, after []func()) []func()
}

// messenger is what a membership needs of the node. *Node is one.
type messenger interface {
	// sendQueued sends what is queued for other nodes, and the beacons that doubts wait for.
	sendQueued()
	// answer completes a request with err, or passes it on if another node has to execute it.
	answer(r *Request, err error)
	// sendAnswers sends the answers of a batch of completed requests.
	sendAnswers()
}

// begin sets up the membership of a node that knows nothing of the volume yet.
func (m *membership) begin(n *Node, id vol.ID, rules *policy, acts performer) {
	m.volume, m.self, m.now, m.timing = id, n.self, n.cfg.Clock, n.timing
	m.rules, m.beacons, m.out, m.acts = rules, &n.beacons, n, acts
	m.still = sync.NewCond(&m.mu)
	m.g = reign.New(n.self, n.timing, n.now())
}

// event passes an event to the membership machine and has the resulting actions carried out.
func (m *membership) event(f func(g *reign.Machine)) {
	var after []func()
	m.mu.Lock()
	for actions := m.g.Step(f); len(actions) > 0; actions = m.g.Step(nil) {
		for _, a := range actions {
			after = m.acts.perform(a, after)
		}
	}
	m.publish()
	over := m.dispel()
	m.mu.Unlock()
	for _, f := range after {
		f()
	}
	m.endDoubts(over, nil)
}

// granted records that peer has granted the beacon made at sent.
func (m *membership) granted(now Instant, peer NodeID, sent Instant) {
	m.mu.Lock()
	m.g.Granted(now, peer, sent)
	m.publish()
	over := m.dispel()
	m.mu.Unlock()
	m.endDoubts(over, nil)
}

// publish updates the fields that are read without the mutex.
func (m *membership) publish() {
	active := m.serves()
	if m.active.Swap(active) != active {
		m.still.Broadcast()
	}
	m.lease.Store(int64(m.g.Lease()))
}

// serves returns true if this node accepts new operations: it is the owner, and is not about to give
// the volume away (M6). Called with mu.
func (m *membership) serves() bool {
	return m.g.Role() == Active && m.gone == nil && !m.leaving
}

// reigns returns the epoch, and whether this node is the recorded owner and asks for leases.
func (m *membership) reigns() (vol.Epoch, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.g.Record().Epoch, m.gone == nil && (m.g.Role() == Active || m.g.Role() == Activating)
}

// reignNow returns the current term, for vouch. Call it before reading.
func (m *membership) reignNow() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.term
}

// inSyncOthers lists the other members of the in-sync set; false when the reign of that epoch is over.
func (m *membership) inSyncOthers(epoch vol.Epoch) ([]NodeID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.g.Role() != Activating || m.g.Record().Epoch != epoch {
		return nil, false
	}
	return slices.DeleteFunc(slices.Clone(m.g.Record().InSync), func(n NodeID) bool { return n == m.self }), true
}

// cedes is Machine.Cedes.
func (m *membership) cedes() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.g.Cedes()
}

// turnTo passes the activation's progress to the machine (Machine.Asks), if the activation of that
// epoch is still running. next is this node while its own store is at work.
func (m *membership) turnTo(epoch vol.Epoch, next NodeID, well bool) {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.g.Role() == Activating && m.g.Record().Epoch == epoch {
		m.g.Asks(now, next, well)
	}
}
