package cluster

import (
	"context"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/raftstore"
)

// Timing of raft. A leader that is cut off steps down after leaseTimeout; its
// followers elect another after heartbeatTimeout at the earliest. A witness waits
// twice as long, so that a data node wins (Q1). Measured on two busy cores, 500 ms
// gives no false elections and 300 ms some.
const (
	heartbeatTimeout = 500 * time.Millisecond
	leaseTimeout     = 400 * time.Millisecond
	// commitTimeout is also the leader's idle pace towards each follower: at 10 ms
	// an idle cluster burned 6 % of a core in TLS records alone.
	commitTimeout = 50 * time.Millisecond
	raftIOTimeout = 3 * time.Second
	// maxApplies bounds commands in flight at a leader. More wait.
	maxApplies = 256
	// abstainFor is the election timeout of a node that abstains (anew.go). It is longer than any abstention.
	abstainFor = 10 * 365 * 24 * time.Hour
)

// Config is how a member runs.
type Config struct {
	Dir    string // as given to Bootstrap or JoinCluster
	Logger *slog.Logger
	// Addresses replace the recorded ones if Sync is set: a node reports its addresses to the others at each start.
	Addresses Addresses
	Version   string // of the program, shown by node list

	// OnData gets each authorised data connection from another data node. It is called on a goroutine of its own, which
	// Close waits for, and may keep the connection after it has returned. Without OnData (a witness) such connections
	// are refused.
	OnData func(peer replication.NodeID, conn net.Conn)
	// OnEnded is called when all processes of the data node peer with an incarnation up to last have stopped serving
	// (L5).
	OnEnded func(peer replication.NodeID, last replication.Incarnation)
	// OnChange gets the newest state after a change. Calls come in the order of the log, on one goroutine of their own;
	// changes in quick succession share a call. The first call comes when the node is ready (see WaitReady), so it
	// never shows a state older than this start. It must not call Close.
	OnChange func(s *State)
	// Fatal is called once when the member cannot go on: its disk failed, its log has an entry that it cannot read, or
	// the node was removed. It should end the process. It may be called from within raft, so it must not call Close.
	Fatal func(err error)

	now          func() time.Time        // tests
	handshakeMax time.Duration           // tests
	storeFault   func(what string) error // tests: runs before each operation of raft's store
}

// Cluster is a running member. Its methods may be called concurrently. It
// implements replication.Control and replication.Transport.
//
//	Open -> starting -(start command committed and applied)-> ready -> Close
type Cluster struct {
	*Changes // what administrators decide
	*trust   // certificates and keys
	links    // to other nodes
	start
	progress
	flight

	cfg  Config
	log  *slog.Logger
	id   *Identity
	keys *keyring
	addr Addresses
	now  func() time.Time
	lost atomic.Pointer[[]replication.NodeID] // nodes that were declared lost (recover.go)

	lock       *os.File
	store      *raftstore.Store
	raft       *raft.Raft
	fsm        *fsm
	layer      *raftLayer
	trans      *promptTransport
	lis        *listener
	joins      joinGate
	remembered atomic.Pointer[State] // until the node is ready (remember.go)

	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // loops

	leaderChange broadcast

	observations chan raft.Observation
	over         atomic.Bool // raft's store has failed
	healed       string      // why raft's store was replaced by an empty one at this start, or ""
	fatalOnce    sync.Once
}

// start is what the quorum says to this start of the node.
type start struct {
	incarnation atomic.Uint64
	ready       chan struct{} // closed when incarnation is set
}

// progress is how far OnChange has come.
type progress struct {
	carried       atomic.Uint64 // index of the state for which OnChange has returned; 0: none yet
	carriedChange broadcast
}

var (
	_ replication.Control   = (*Cluster)(nil)
	_ replication.Transport = (*Cluster)(nil)
)

// broadcast wakes all goroutines that wait for a change.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

// wait returns a channel that the next wake closes. Check the condition after this call, or a wake may be missed.
func (b *broadcast) wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) wake() {
	b.mu.Lock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
	b.mu.Unlock()
}

// electionTimeout is how long this node hears from no leader before it stands for election.
func (c *Cluster) electionTimeout() time.Duration {
	if c.id.Role == RoleWitness {
		return 2 * heartbeatTimeout
	}
	return heartbeatTimeout
}

func (c *Cluster) fatal(err error) {
	c.fatalOnce.Do(func() {
		c.log.Error("this member of the cluster cannot go on", "err", err)
		if c.cfg.Fatal != nil {
			c.cfg.Fatal(err)
		}
	})
}

// storeFailed ends this member's part in raft at once, then reports the error as fatal: a vote or an entry that this
// node has not stored must not count for the others.
func (c *Cluster) storeFailed(err error) {
	c.over.Store(true)
	if c.layer != nil {
		c.layer.cut()
	}
	c.fatal(err)
}

// Stalled says whether a write of this member's log hangs. Meanwhile the member neither votes nor leads.
func (c *Cluster) Stalled() bool { return c.store.Stalled() != nil }

// Identity returns the identity of this node.
func (c *Cluster) Identity() Identity { return *c.id }

// Self is this node's id.
func (c *Cluster) Self() replication.NodeID { return c.id.Node }

// State is the newest state that this node has applied. It may be behind the
// leader's; Sync catches up. Before the node is ready it may be empty.
func (c *Cluster) State() *State { return c.fsm.state.Load() }

// Incarnation is the number of this start, handed out by the quorum; 0 until the
// node is ready.
func (c *Cluster) Incarnation() replication.Incarnation {
	return replication.Incarnation(c.incarnation.Load())
}

// WaitReady waits until a quorum has raised this node's incarnation and this node has applied the log up to that
// command. Then State is at least as new as this start.
func (c *Cluster) WaitReady(ctx context.Context) error {
	select {
	case <-c.ready:
		return nil
	case <-ctx.Done():
		return errorf(ErrNoQuorum, "wait for a quorum: %v", ctx.Err())
	case <-c.ctx.Done():
		return ErrClosed
	}
}

// Leader is the leader as this node sees it, or 0.
func (c *Cluster) Leader() replication.NodeID {
	_, id := c.raft.LeaderWithID()
	return nodeOf(id)
}

// Quorum says whether this node sees a working quorum: it leads under a lease, or
// has heard of a leader within the election timeout. It is for display; no
// decision about data may rest on it.
func (c *Cluster) Quorum() bool { return c.Leader() != 0 }

// Voters returns the nodes that vote, as far as this node knows. Other nodes follow without a vote: the second data
// node while there is no witness, and a node that has just joined.
func (c *Cluster) Voters() []replication.NodeID {
	var ids []replication.NodeID
	for _, s := range c.servers() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, nodeOf(s.ID))
		}
	}
	return ids
}

func (c *Cluster) servers() []raft.Server {
	f := c.raft.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

func (c *Cluster) inRaft(n replication.NodeID) bool { return c.raftAddressOf(n) != "" }

// raftAddressOf is the address of a node in the raft configuration, or "".
func (c *Cluster) raftAddressOf(n replication.NodeID) string {
	for _, s := range c.servers() {
		if s.ID == raftID(n) {
			if _, addr, err := splitRaftAddress(s.Address); err == nil {
				return addr
			}
		}
	}
	return ""
}
