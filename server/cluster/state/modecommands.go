package state

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// DrainNode says that initiators and volumes leave a node, or may come back.
type DrainNode struct {
	Node  replication.NodeID
	Drain bool
}

func (*DrainNode) Kind() kind { return kindDrainNode }
func (x *DrainNode) walk(c *codec) {
	c.u32(&x.Node)
	c.flag(&x.Drain)
}

// apply refuses to drain a node whose volumes would have nowhere to go: each of
// them needs another in-sync copy, on a node that stays.
func (x *DrainNode) apply(e *edit) Result {
	old := e.s.Node(x.Node)
	switch {
	case old == nil:
		return refuse(CodeNotFound, "node %d is not a member of the cluster", x.Node)
	case old.Role != RoleData:
		return refuse(CodeInvalid, "%s is a witness: it has neither volumes nor portals to drain", old.Name)
	case old.Draining == x.Drain:
		return Result{}
	}
	if x.Drain {
		if r := e.mayDrain(old); r.Code != CodeOK {
			return r
		}
	}
	n := *old
	n.Draining = x.Drain
	e.setNode(&n)
	if x.Drain {
		e.event(Warning, "node-draining",
			"node %s is drained: its volumes move away, and initiators are sent to other nodes", n.Name)
	} else {
		e.event(Info, "node-resumed", "node %s serves initiators again", n.Name)
	}
	return Result{}
}

func (e *edit) mayDrain(n *Node) Result {
	stays := func(id replication.NodeID) bool {
		m := e.s.Node(id)
		return id != n.ID && m != nil && m.Stays()
	}
	if !slices.ContainsFunc(e.s.DataNodes(), stays) {
		return refuse(CodeRefused, "no other data node would be left to serve what %s serves", n.Name)
	}
	for _, v := range e.s.Volumes {
		r := &v.Record
		if r.Deleted || !r.Has(n.ID) || slices.ContainsFunc(r.InSync, stays) {
			continue
		}
		others := "it has no other copy"
		for _, p := range r.Replicas {
			if p.Node != n.ID && !stays(p.Node) {
				others = e.s.NodeName(p.Node) + " is drained as well"
			} else if p.Node != n.ID {
				others = "the copy on " + e.s.NodeName(p.Node) + " is not in sync"
			}
		}
		return refuse(CodeRefused, "volume %s would have nowhere to go: %s\n  wait until it is: twinsan volume show %s",
			v.Name, others, v.Name)
	}
	return Result{}
}

// SetMode sets the mode of a node.
type SetMode struct {
	Node replication.NodeID
	Mode NodeMode
	// Force enters maintenance even if volumes have no other good copy.
	Force bool
	// To is the node that takes the replicas of an evacuated node; 0: any.
	To replication.NodeID
}

func (*SetMode) Kind() kind { return kindNodeMode }
func (x *SetMode) walk(c *codec) {
	c.u32(&x.Node)
	c.u8(&x.Mode)
	c.flag(&x.Force)
	c.u32(&x.To)
}

func (x *SetMode) apply(e *edit) Result {
	old := e.s.Node(x.Node)
	if old == nil {
		return refuse(CodeNotFound, "node %d is not a member of the cluster", x.Node)
	}
	n := *old
	n.Mode, n.EvacuateTo, n.ModeSince = x.Mode, x.To, e.env.Now
	data := old.Role == RoleData
	switch x.Mode {
	case ModeServing:
		if old.Mode == ModeServing {
			return Result{}
		}
		n.EvacuateTo, n.ModeSince = 0, time.Time{}
		if old.Mode == ModeMaintenance {
			n.Draining = false
		}
		e.setNode(&n)
		e.event(Info, "node-serving", "node %s is %s no more", n.Name, old.Away())
		return Result{}
	case ModeMaintenance:
		if data && !x.Force && !old.Draining {
			if r := e.mayDrain(old); r.Code != CodeOK {
				return r
			}
		}
		n.EvacuateTo, n.Draining = 0, data
		e.setNode(&n)
		forced := ""
		if x.Force {
			forced = ", by force"
		}
		e.event(Warning, "node-maintenance", "node %s is in maintenance%s", n.Name, forced)
		return Result{}
	case ModeEvacuating:
		to := e.s.Node(x.To)
		switch {
		case !data:
			return refuse(CodeInvalid, "%s is a witness: it stores nothing that could move", n.Name)
		case x.To != 0 && (to == nil || to.Role != RoleData || x.To == x.Node):
			return refuse(CodeInvalid, "%s cannot take the replicas of %s", e.s.NodeName(x.To), n.Name)
		case x.To != 0 && !to.Stays():
			return refuse(CodeRefused, "node %s is %s: it takes no replicas", to.Name, to.Away())
		case len(e.s.DataNodes()) < 2:
			return refuse(CodeRefused, "no other data node is there to take the replicas of %s", n.Name)
		}
		e.setNode(&n)
		where := "other nodes"
		if to != nil {
			where = to.Name
		}
		e.event(Warning, "node-evacuating", "the replicas of node %s move to %s", n.Name, where)
		return Result{}
	}
	return refuse(CodeInvalid, "there is no mode %d of a node", x.Mode)
}

// MayEvacuate returns the error with which the command would be refused.
func (s *State) MayEvacuate(node, to replication.NodeID) error {
	next := *s
	next.Events = slices.Clip(s.Events) // apply appends events, which must not reach the shared list
	r := (&SetMode{Node: node, Mode: ModeEvacuating, To: to}).apply(&edit{s: &next})
	return r.Err()
}
