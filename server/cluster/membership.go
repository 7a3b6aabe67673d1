package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/replication"
)

const (
	// governEvery is how often a leader compares the raft configuration with the members, in addition to each change.
	governEvery = 250 * time.Millisecond
	// changeMax bounds the wait until raft takes a change of its configuration.
	changeMax = 2 * time.Second
)

// stepKind is one change of the raft configuration.
type stepKind int

const (
	stepNone     stepKind = iota
	stepHandOver          // give leadership to a data node
	stepAdd               // add without a vote, or correct the address
	stepRemove
	stepPromote // give a vote
	stepDemote  // take a vote away
)

type step struct {
	kind stepKind
	node replication.NodeID
}

// wantVoters says which nodes should vote (Q1, Q3).
//
//	one data node              it alone; a witness waits without a vote
//	two data nodes             both and the witness; without a witness only one of
//	                           them, the preferred node, so that the cluster survives
//	                           the loss of the other
//	three and more data nodes  all, and the witness when their number is even
//
// Instead, an administrator may choose one preferred node, or the data nodes alone (QuorumMode).
func wantVoters(nodes []*Node, q *Settings, voters []replication.NodeID, self replication.NodeID) []replication.NodeID {
	var data, witness []replication.NodeID
	for _, n := range nodes {
		if n.Role == RoleData {
			data = append(data, n.ID)
		} else {
			witness = append(witness, n.ID)
		}
	}
	switch {
	case q.Quorum == QuorumPreferred && slices.Contains(data, q.Preferred):
		return []replication.NodeID{q.Preferred}
	case q.Quorum == QuorumMajority && len(data) != 2:
		return data
	case len(data) == 2 && len(witness) == 0:
		preferred := data[0]
		if !slices.Contains(voters, preferred) && slices.Contains(voters, data[1]) || data[1] == self {
			preferred = data[1]
		}
		return []replication.NodeID{preferred}
	case len(data)%2 == 0:
		return append(data, witness...)
	}
	return data
}

// nextStep compares the raft configuration with the members and returns the one change to make now. ready says whether
// a node answers and has caught up; it is called only when a step depends on it. A vote is given or taken only when a
// majority of the resulting voters is ready, so that the change itself commits and the cluster goes on after it.
func nextStep(nodes []*Node, q *Settings, servers []raft.Server, self replication.NodeID,
	ready func(replication.NodeID) bool) step {
	m := &electorate{nodes: nodes, self: self, ready: ready}
	for _, s := range servers {
		id := nodeOf(s.ID)
		m.all = append(m.all, id)
		if s.Suffrage == raft.Voter {
			m.voters = append(m.voters, id)
		}
	}
	m.want = wantVoters(nodes, q, m.voters, self)
	if next, decided := m.resign(); decided {
		return next
	}
	for _, n := range nodes {
		i := slices.Index(m.all, n.ID)
		if i < 0 || servers[i].Address != raftAddressFor(n) {
			return step{stepAdd, n.ID}
		}
	}
	for _, id := range m.all {
		if m.member(id) == nil && id != self && (!slices.Contains(m.voters, id) || m.safe(id)) {
			return step{stepRemove, id}
		}
	}
	return m.vote()
}

// electorate is who votes, and who is to vote.
type electorate struct {
	nodes             []*Node // the members
	all, voters, want []replication.NodeID
	self              replication.NodeID // which leads
	ready             func(replication.NodeID) bool
}

func (m *electorate) member(id replication.NodeID) *Node {
	i := slices.IndexFunc(m.nodes, func(n *Node) bool { return n.ID == id })
	if i < 0 {
		return nil
	}
	return m.nodes[i]
}

// resign returns the step by which this node gives leadership away, if it must not lead. decided is false if another
// step is to be chosen.
func (m *electorate) resign() (next step, decided bool) {
	// A witness must not lead, nor a node that is to lose its vote or its membership.
	me := m.member(m.self)
	if me != nil && me.Role != RoleWitness && slices.Contains(m.want, m.self) {
		return step{}, false
	}
	// Prefer a successor that keeps its vote. A data node waits for such a successor; others take any.
	for _, keeps := range []bool{true, false} {
		for _, v := range m.voters {
			n := m.member(v)
			if v == m.self || n == nil || n.Role != RoleData || slices.Contains(m.want, v) != keeps {
				continue
			}
			if (keeps || me == nil || me.Role == RoleWitness) && m.ready(v) {
				return step{stepHandOver, v}, true
			}
		}
	}
	if me == nil && len(m.voters) == 1 {
		// The leader was removed and is the only voter: first give a vote to a node that stays.
		for _, id := range m.want {
			if slices.Contains(m.all, id) && m.ready(id) {
				return step{stepPromote, id}, true
			}
		}
	}
	return step{}, me == nil || me.Role == RoleWitness && !slices.Contains(m.want, m.self)
}

// safe says whether a majority of the voters without drop is ready.
func (m *electorate) safe(drop replication.NodeID) bool {
	total, up := 0, 0
	for _, v := range m.voters {
		if v == drop {
			continue
		}
		total++
		if v == m.self || m.ready(v) {
			up++
		}
	}
	return up > total/2
}

// vote returns the step that gives a vote to a member or takes one away.
func (m *electorate) vote() step {
	var up []replication.NodeID
	for _, id := range m.want {
		if !slices.Contains(m.voters, id) && m.ready(id) {
			up = append(up, id)
		}
	}
	// The way from one voter to three passes two voters, of which none may fail. To keep that moment short, it begins
	// only when both new voters are ready.
	if len(up) > 0 && (len(m.voters) > 1 || len(m.want) < 3 || len(up) >= 2) {
		return step{stepPromote, up[0]}
	}
	if !slices.Contains(m.want, m.self) {
		return step{} // it hands over leadership before it takes any vote away
	}
	// Without one of three voters two are left, of which none may fail. So a vote is taken from an odd number of voters
	// only when every node that is to vote does: it may take long until a node that has joined runs.
	missing := slices.ContainsFunc(m.want, func(id replication.NodeID) bool { return !slices.Contains(m.voters, id) })
	if missing && len(m.voters)%2 == 1 {
		return step{}
	}
	for _, id := range m.voters {
		if !slices.Contains(m.want, id) && id != m.self && m.safe(id) {
			return step{stepDemote, id}
		}
	}
	return step{}
}

// govern keeps the raft configuration equal to the members while this node
// leads: one change at a time, the next one when the last is committed.
func (c *Cluster) govern() {
	tick := time.NewTicker(governEvery)
	defer tick.Stop()
	for {
		leader, state := c.leaderChange.wait(), c.fsm.watch()
		if c.raft.State() == raft.Leader && c.State().Cluster.Name != "" {
			// A leader that has not applied its predecessors' entries yet would judge by an
			// old list of members.
			ctx, cancel := context.WithTimeout(c.ctx, proposeMax)
			for c.ctx.Err() == nil && c.takeStep(ctx) {
			}
			cancel()
		}
		select {
		case <-tick.C:
		case <-leader:
		case <-state:
		case <-c.ctx.Done():
			return
		}
	}
}

// takeStep makes the next change and says whether it did.
func (c *Cluster) takeStep(ctx context.Context) bool {
	asked := make(map[replication.NodeID]bool)
	servers := c.servers()
	ready := func(n replication.NodeID) bool {
		ok, known := asked[n]
		if !known {
			ok = c.caughtUp(ctx, n)
			asked[n] = ok
		}
		return ok
	}
	now := c.State()
	if nextStep(c.members(now), &now.Settings, servers, c.id.Node, ready).kind == stepNone {
		return false
	}
	// A change seems due, so a round through the quorum is worth its cost: it proves that the list of members is the
	// newest. It also adds an entry to the log, which shows whose disks work now.
	if _, err := c.readIndexHere(ctx); err != nil {
		return false
	}
	clear(asked)
	now = c.State()
	nodes := c.members(now)
	st := nextStep(nodes, &now.Settings, servers, c.id.Node, ready)
	if st.kind == stepNone {
		return false
	}
	if !c.begin() {
		return false
	}
	defer c.applies.Done()
	id := raftID(st.node)
	var f raft.Future
	var what string
	switch st.kind {
	case stepHandOver:
		return c.transfer(st.node) == nil
	case stepAdd:
		what = "added without a vote"
		f = c.raft.AddNonvoter(id, c.addressFor(nodes, st.node), 0, changeMax)
	case stepRemove:
		what = "removed"
		f = c.raft.RemoveServer(id, 0, changeMax)
	case stepPromote:
		what = "given a vote"
		f = c.raft.AddVoter(id, c.addressFor(nodes, st.node), 0, changeMax)
	case stepDemote:
		what = "without a vote from now on"
		f = c.raft.DemoteVoter(id, 0, changeMax)
	}
	if err := f.Error(); err != nil {
		c.log.Info("raft configuration was not changed", "peer", uint32(st.node), "change", what, "err", err)
		return false
	}
	c.log.Info("raft configuration changed", "peer", uint32(st.node), "change", what)
	c.lis.dropStrangers()
	return true
}

func (c *Cluster) addressFor(nodes []*Node, id replication.NodeID) raft.ServerAddress {
	for _, n := range nodes {
		if n.ID == id {
			return raftAddressFor(n)
		}
	}
	return ""
}

// caughtUp says whether a node answers, and applies within pingMax all that this leader has committed. Nearly all is
// not enough: a node whose disk hangs lacks only a few entries for a long time. raft takes no command while it tries to
// hand over to such a node, and each attempt takes seconds.
func (c *Cluster) caughtUp(ctx context.Context, n replication.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, pingMax)
	defer cancel()
	again := time.NewTicker(commitTimeout / 2) // a follower learns of a commit with the leader's next message
	defer again.Stop()
	for commit := c.raft.CommitIndex(); ; {
		if p, err := c.Ping(ctx, n); err != nil || commit <= p.Applied {
			return err == nil
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return false
		}
	}
}

// transfer gives leadership to a voter. The caller has called begin.
func (c *Cluster) transfer(to replication.NodeID) error {
	addr := c.raftAddressOf(to)
	if addr == "" {
		return fmt.Errorf("hand leadership over: node %d is not in the raft configuration", to)
	}
	if err := c.raft.LeadershipTransferToServer(raftID(to), raftAddress(to, addr)).Error(); err != nil {
		c.log.Info("leadership was not handed over", "peer", uint32(to), "err", err)
		return err
	}
	c.log.Info("leadership handed over", "peer", uint32(to))
	return nil
}

// handOver gives leadership to any data node that votes and is up to date.
func (c *Cluster) handOver(ctx context.Context) error {
	if !c.begin() {
		return ErrClosed
	}
	defer c.applies.Done()
	s := c.State()
	for _, v := range c.Voters() {
		if n := s.Node(v); v != c.id.Node && n != nil && n.Role == RoleData && c.caughtUp(ctx, v) {
			return c.transfer(v)
		}
	}
	return errors.New("no other data node can lead now")
}

// raftAddressFor returns the address of a node for the raft configuration.
func raftAddressFor(n *Node) raft.ServerAddress { return raftAddress(n.ID, n.Control()) }

// members returns the nodes that belong in raft's configuration: all except those that were declared lost.
func (c *Cluster) members(s *State) []*Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return n.Lost || c.isLost(n.ID) })
}
