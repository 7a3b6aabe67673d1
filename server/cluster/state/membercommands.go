package state

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/replication"
)

func (x *Init) apply(e *edit) Result {
	s := e.s
	if s.Cluster.Name != "" {
		return refuse(CodeExists, "the cluster %s is initialised already", s.Cluster.Name)
	}
	if !ValidName(x.Cluster.Name) || !ValidName(x.Node.Name) || x.Node.ID != 1 || x.Node.Role != RoleData ||
		len(x.Tokens) > maxTokens {
		return refuse(CodeInvalid, "malformed init command")
	}
	if err := CheckAddresses(x.Node.Addresses); err != nil {
		return refuse(CodeInvalid, "%s", err)
	}
	s.Cluster = x.Cluster
	n := x.Node
	s.Nodes = []*Node{&n}
	s.Tokens = slices.Clone(x.Tokens)
	s.nextNode, s.nextVolume = 2, 1
	e.event(Info, "cluster-created", "cluster %s created by node %s", s.Cluster.Name, n.Name)
	return Result{ID: 1}
}

// Init makes the cluster and its first node. It is the first command of every log.
type Init struct {
	Cluster ClusterInfo
	Node    Node // ID is 1
	Tokens  []JoinToken
}

func (*Init) Kind() kind { return kindInit }
func (x *Init) walk(c *codec) {
	x.Cluster.walk(c)
	x.Node.walk(c)
	c.list(&x.Tokens, func(c *codec, t *JoinToken) { t.walk(c) })
}

func (x *CreateToken) apply(e *edit) Result {
	if x.Token.Role != RoleData && x.Token.Role != RoleWitness {
		return refuse(CodeInvalid, "a token is for a data node or a witness")
	}
	if !x.Token.Expires.After(e.env.Now) {
		return refuse(CodeInvalid, "the token would have expired already")
	}
	if slices.ContainsFunc(e.s.Tokens, func(t JoinToken) bool { return t.Hash == x.Token.Hash }) {
		return refuse(CodeExists, "the token exists")
	}
	live := without(e.s.Tokens, func(t JoinToken) bool { return !t.Expires.After(e.env.Now) })
	if len(live) >= maxTokens {
		return refuse(CodeRefused, "there are %d unexpired join tokens; wait until some have expired", len(live))
	}
	t := x.Token
	t.UsedBy = 0
	e.s.Tokens = append(live, t)
	e.event(Info, "token-created", "join token for a %s node, valid until %s", t.Role,
		t.Expires.Format("2006-01-02 15:04:05Z"))
	return Result{}
}

// CreateToken admits one more node.
type CreateToken struct{ Token JoinToken }

func (*CreateToken) Kind() kind      { return kindCreateToken }
func (x *CreateToken) walk(c *codec) { x.Token.walk(c) }

// RemoveToken withdraws a join token, named by its id.
type RemoveToken struct{ ID string }

func (*RemoveToken) Kind() kind      { return kindRemoveToken }
func (x *RemoveToken) walk(c *codec) { c.text(&x.ID) }

func (x *RemoveToken) apply(e *edit) Result {
	i := slices.IndexFunc(e.s.Tokens, func(t JoinToken) bool { return t.ID() == x.ID })
	if i < 0 {
		return refuse(CodeNotFound, "there is no join token %s", x.ID)
	}
	t := e.s.Tokens[i]
	e.s.Tokens = slices.Delete(slices.Clone(e.s.Tokens), i, i+1)
	e.event(Info, "token-removed", "join token %s for a %s node was withdrawn", x.ID, t.Role)
	return Result{}
}

func (x *Join) apply(e *edit) Result {
	s := e.s
	i := slices.IndexFunc(s.Tokens, func(t JoinToken) bool { return t.Hash == x.Token })
	if i < 0 {
		return refuse(CodeToken, "the join token is not known to this cluster: create one with: twinsan cluster "+
			"token create")
	}
	t := s.Tokens[i]
	if !t.Expires.After(e.env.Now) {
		return refuse(CodeToken, "the join token expired at %s: create one with: twinsan cluster token create",
			t.Expires.Format("2006-01-02 15:04:05Z"))
	}
	if t.UsedBy != 0 {
		// The answer to the first attempt may have been lost; the key tells whether
		// this is the same node.
		if n := s.Node(t.UsedBy); n != nil && n.KeyPrint == x.KeyPrint && n.Name == x.Name {
			return Result{ID: uint64(n.ID)}
		}
		return refuse(CodeToken, "the join token was used by %s: create one with: twinsan cluster token create",
			s.NodeName(t.UsedBy))
	}
	if t.Role != x.Role {
		return refuse(CodeToken, "the join token is for a %s node, not for a %s node", t.Role, x.Role)
	}
	if !ValidName(x.Name) {
		return refuse(CodeInvalid, "%q is not a node name: %s", x.Name, NameRule)
	}
	if err := CheckAddresses(x.Addresses); err != nil {
		return refuse(CodeInvalid, "%s", err)
	}
	if len(s.Nodes) >= maxNodes || s.nextNode > 0xffff {
		return refuse(CodeRefused, "the cluster has %d nodes, the most that is supported", len(s.Nodes))
	}
	for _, n := range s.Nodes {
		switch {
		case n.Name == x.Name:
			return refuse(CodeExists, "there is a node %s already", x.Name)
		case n.shares(&x.Addresses) != "":
			return refuse(CodeExists, "node %s has the address %s already", n.Name, n.shares(&x.Addresses))
		case n.KeyPrint == x.KeyPrint:
			return refuse(CodeExists, "node %s has the same key", n.Name)
		case n.Role == RoleWitness && x.Role == RoleWitness:
			return refuse(CodeRefused, "the cluster has a witness already: %s", n.Name)
		}
	}
	id := s.nextNode
	s.nextNode++
	s.Tokens = slices.Clone(s.Tokens)
	s.Tokens[i].UsedBy = id
	e.setNode(&Node{ID: id, Name: x.Name, Role: x.Role, Addresses: e.announced(x.Role, x.Addresses),
		KeyPrint: x.KeyPrint, Joined: e.env.Now})
	e.event(Info, "node-joined", "%s node %s joined at %s", x.Role, x.Name, x.Addresses.Sync)
	if x.Role == RoleData {
		e.mirrorOnto(id)
	}
	return Result{ID: uint64(id)}
}

// Join admits a node with a join token.
type Join struct {
	Token     [32]byte // hash of the secret
	Name      string
	Role      Role
	Addresses Addresses
	KeyPrint  [32]byte
}

func (*Join) Kind() kind { return kindJoin }
func (x *Join) walk(c *codec) {
	c.raw(x.Token[:])
	c.text(&x.Name)
	c.u8(&x.Role)
	x.Addresses.walk(c)
	c.raw(x.KeyPrint[:])
	x.Addresses.walkManagement(c)
}

// mirrorOnto gives every volume with one replica a second one on node id, except volumes that are to have a single
// copy. So volumes that were created while there was one data node become mirrored when the second one joins. The
// replica is not in sync; the owner fills it (M4). The epoch stays, because neither owner nor in-sync set changes.
func (e *edit) mirrorOnto(id replication.NodeID) {
	for _, v := range e.s.Volumes {
		r := &v.Record
		if r.Deleted || v.Single || len(r.Replicas) != 1 || r.Replicas[0].Node == id {
			continue
		}
		w := *v
		w.Record.Replicas = append(slices.Clone(r.Replicas), replication.Replica{Node: id, ID: replicaID(v.UUID, id)})
		e.setVolume(&w)
		e.event(Info, "replica-added", "volume %s gets a replica on %s", v.Name, e.s.NodeName(id))
	}
}

func (x *Start) apply(e *edit) Result {
	old := e.s.Node(x.Node)
	if old == nil {
		return refuse(CodeNotFound, "node %d is not a member of the cluster", x.Node)
	}
	if err := CheckAddresses(x.Addresses); err != nil {
		return refuse(CodeInvalid, "%s", err)
	}
	for _, n := range e.s.Nodes {
		if taken := n.shares(&x.Addresses); n.ID != x.Node && taken != "" {
			return refuse(CodeExists, "node %s has the address %s already", n.Name, taken)
		}
	}
	n := *old
	n.Incarnation++
	n.Addresses = e.announced(n.Role, x.Addresses)
	n.Version = x.Version
	n.Started = e.env.Now
	e.setNode(&n)
	e.event(Info, EventNodeStarted, "node %s started (incarnation %d)", n.Name, n.Incarnation)
	return Result{ID: uint64(n.Incarnation)}
}

// Start raises the incarnation of a node and records its present addresses.
type Start struct {
	Node      replication.NodeID
	Addresses Addresses
	Version   string
}

func (*Start) Kind() kind { return kindStart }
func (x *Start) walk(c *codec) {
	c.u32(&x.Node)
	x.Addresses.walk(c)
	c.text(&x.Version)
	x.Addresses.walkManagement(c)
}

// announced returns the addresses of a node that are recorded. A witness serves no initiators: its portals would send
// them to a machine that is not trusted with data.
func (e *edit) announced(role Role, a Addresses) Addresses {
	if role == RoleWitness && e.level() >= LevelTrust {
		a.Portals = nil
	}
	return a
}

func (x *RemoveNode) apply(e *edit) Result {
	s := e.s
	n := s.Node(x.Node)
	if n == nil {
		return refuse(CodeNotFound, "node %d is not a member of the cluster", x.Node)
	}
	if n.Role == RoleData && len(s.DataNodes()) == 1 {
		return refuse(CodeRefused, "%s is the last node with data", n.Name)
	}
	for _, v := range s.Volumes {
		r := &v.Record
		if r.Deleted {
			continue
		}
		if r.Has(n.ID) || r.Owner == n.ID {
			return refuse(CodeRefused, "%s holds an in-sync copy of volume %s: stop the node first and wait until "+
				"the volume goes on without it", n.Name, v.Name)
		}
	}
	if r := e.leaveTrash(n); r.Code != CodeOK {
		return r
	}
	for _, v := range s.Volumes {
		if slices.ContainsFunc(v.Record.Replicas, func(p replication.Replica) bool { return p.Node == n.ID }) {
			e.dropReplica(v, n.ID)
		}
	}
	e.forgetNode(n)
	s.Nodes = without(s.Nodes, func(m *Node) bool { return m.ID == n.ID })
	e.event(Warning, "node-removed", "node %s was removed from the cluster", n.Name)
	e.rotateWithoutMember(n)
	return Result{}
}

// RemoveNode takes a node out of the cluster.
type RemoveNode struct{ Node replication.NodeID }

func (*RemoveNode) Kind() kind      { return kindRemoveNode }
func (x *RemoveNode) walk(c *codec) { c.u32(&x.Node) }

// forgetNode removes all references to a node that is removed.
func (e *edit) forgetNode(n *Node) {
	e.endOperations(func(o *Operation) bool {
		return o.To == n.ID
	}, OperationFailed, fmt.Sprintf("node %s was removed", n.Name))
	e.endOperations(func(o *Operation) bool { return o.From == n.ID }, OperationDone, "")
	for _, v := range e.s.Volumes {
		if v.Preferred == n.ID {
			w := *v
			w.Preferred = 0
			e.setVolume(&w)
		}
	}
	for _, m := range e.s.Nodes {
		if m.EvacuateTo == n.ID {
			w := *m
			w.EvacuateTo = 0
			e.setNode(&w)
		}
	}
	if e.s.Settings.Preferred == n.ID {
		e.s.Settings.Quorum, e.s.Settings.Preferred = QuorumAuto, 0
	}
}

// dropReplica removes a replica that is not in sync from a volume. A deleted volume leaves the state with its last
// replica.
func (e *edit) dropReplica(v *Volume, n replication.NodeID) {
	w := *v
	w.Record.Replicas = without(v.Record.Replicas, func(p replication.Replica) bool { return p.Node == n })
	w.Left = without(v.Left, func(l Left) bool { return l.Node == n })
	if w.Record.Deleted && len(w.Record.Replicas) == 0 {
		e.s.Volumes = without(e.s.Volumes, func(u *Volume) bool { return u.ID == v.ID })
		return
	}
	e.setVolume(&w)
}

// DeclareLost records which nodes were declared lost when the quorum was recovered.
type DeclareLost struct{ Nodes []replication.NodeID }

func (*DeclareLost) Kind() kind      { return kindDeclareLost }
func (x *DeclareLost) walk(c *codec) { c.list(&x.Nodes, (*codec).u32) }

func (x *DeclareLost) apply(e *edit) Result {
	for _, id := range x.Nodes {
		if old := e.s.Node(id); old != nil && !old.Lost {
			n := *old
			n.Lost = true
			e.setNode(&n)
			e.event(Warning, "node-declared-lost",
				"node %s was declared lost when the quorum was recovered: no node talks to it any more", n.Name)
			e.rotateWithoutMember(&n)
		}
	}
	return Result{}
}
