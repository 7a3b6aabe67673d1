package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// SetSettings sets some of the settings.
type SetSettings struct {
	Balance  bool // set BalanceOff and BalanceAfter
	Quorum   bool // set Quorum and Preferred
	Resync   bool // set ResyncRate
	Rebuild  bool // set RebuildOff and RebuildAfter
	Trash    bool // set TrashOff and TrashFor
	Latency  bool // set ResyncLatency
	Settings Settings
}

func (*SetSettings) Kind() kind { return kindSettings }
func (x *SetSettings) walk(c *codec) {
	c.flag(&x.Balance)
	c.flag(&x.Quorum)
	if c.version >= 4 {
		c.flag(&x.Resync)
	}
	if c.version >= 6 {
		c.flag(&x.Rebuild)
	}
	if c.version >= 10 {
		c.flag(&x.Trash)
	}
	if c.version >= 11 {
		c.flag(&x.Latency)
	}
	x.Settings.walk(c)
}

func (x *SetSettings) apply(e *edit) Result {
	now := e.s.Settings
	if x.Balance {
		if time.Duration(x.Settings.BalanceAfter)*time.Second > MaxBalanceAfter {
			return refuse(CodeInvalid, "volumes move back after at most %s", MaxBalanceAfter)
		}
		now.BalanceOff, now.BalanceAfter = x.Settings.BalanceOff, x.Settings.BalanceAfter
	}
	if x.Quorum {
		if r := e.mayVote(&x.Settings); r.Code != CodeOK {
			return r
		}
		now.Quorum, now.Preferred = x.Settings.Quorum, x.Settings.Preferred
	}
	if x.Resync {
		if r := x.Settings.ResyncRate; r != 0 && (r < minResyncRate || maxResyncRate < r) {
			return refuse(CodeInvalid, "resyncs send %d to %d MiB a second, or as much as there is", minResyncRate,
				maxResyncRate)
		}
		now.ResyncRate = x.Settings.ResyncRate
	}
	if x.Rebuild {
		if time.Duration(x.Settings.RebuildAfter)*time.Second > MaxRebuildAfter {
			return refuse(CodeInvalid, "copies of a lost node are made anew after at most %s", MaxRebuildAfter)
		}
		now.RebuildOff, now.RebuildAfter = x.Settings.RebuildOff, x.Settings.RebuildAfter
	}
	if x.Trash {
		if time.Duration(x.Settings.TrashFor)*time.Second > MaxTrash {
			return refuse(CodeInvalid, "deleted volumes can be restored for %d days at most", MaxTrash/(24*time.Hour))
		}
		now.TrashOff, now.TrashFor = x.Settings.TrashOff, x.Settings.TrashFor
	}
	if x.Latency {
		if x.Settings.ResyncWait() > MaxResyncWait {
			return refuse(CodeInvalid, "resyncs may slow reads and writes down to %s at most", MaxResyncWait)
		}
		now.ResyncLatency = x.Settings.ResyncLatency
	}
	if now == e.s.Settings {
		return Result{}
	}
	if now.BalanceOff != e.s.Settings.BalanceOff {
		e.event(Info, "balance-set", "volumes %s",
			map[bool]string{true: "stay where they are", false: "go back to their nodes"}[now.BalanceOff])
	}
	if now.RebuildOff != e.s.Settings.RebuildOff {
		e.event(Info, "rebuild-set", "copies on a node that is lost %s",
			map[bool]string{true: "are not made anew by themselves", false: "are made anew on others"}[now.RebuildOff])
	}
	e.sayTrash(&now)
	if now.ResyncRate != e.s.Settings.ResyncRate {
		rate := "as much as there is"
		if now.ResyncRate != 0 {
			rate = fmt.Sprintf("%d MiB a second at most", now.ResyncRate)
		}
		e.event(Info, "resync-rate-set", "resyncs from one node send %s", rate)
	}
	if now.ResyncLatency != e.s.Settings.ResyncLatency {
		e.event(Info, "resync-latency-set", "while a volume has one good copy, reads and writes may take %s because "+
			"of its resync", now.ResyncWait())
	}
	if now.Quorum != e.s.Settings.Quorum || now.Preferred != e.s.Settings.Preferred {
		words := map[QuorumMode]string{QuorumAuto: "all data nodes, and the witness when their number is even",
			QuorumWitness:   "the data nodes and the witness",
			QuorumPreferred: "node " + e.s.NodeName(now.Preferred) + " alone", QuorumMajority: "the data nodes"}
		e.event(Warning, "quorum-set", "the quorum is that of %s", words[now.Quorum])
	}
	e.s.Settings = now
	return Result{}
}

// sayTrash reports a change of how long deleted volumes can be restored.
func (e *edit) sayTrash(now *Settings) {
	old := &e.s.Settings
	if now.TrashOff == old.TrashOff && now.TrashFor == old.TrashFor {
		return
	}
	next := State{Cluster: e.s.Cluster, Settings: *now}
	if keep := next.TrashTime(); keep > 0 {
		e.event(Info, "trash-set", "volumes that are deleted from now on can be restored for %s", keep)
	} else {
		e.event(Warning, "trash-set", "volumes that are deleted from now on cannot be restored")
	}
}

// mayVote refuses a quorum mode that does not suit the members.
func (e *edit) mayVote(s *Settings) Result {
	data, witnesses := len(e.s.DataNodes()), 0
	for _, n := range e.s.Nodes {
		if n.Role == RoleWitness {
			witnesses++
		}
	}
	preferred := e.s.Node(s.Preferred)
	switch s.Quorum {
	case QuorumAuto, QuorumWitness, QuorumMajority:
		if s.Preferred != 0 {
			return refuse(CodeInvalid, "only the mode preferred-node names a node")
		}
	}
	switch s.Quorum {
	case QuorumAuto:
	case QuorumWitness:
		if witnesses == 0 {
			return refuse(CodeRefused, "the cluster has no witness\n  let one join first: twinsan cluster token "+
				"create --witness")
		}
		if data%2 != 0 {
			return refuse(CodeRefused, "%d data nodes have a majority of their own, a witness would take it away: "+
				"use majority", data)
		}
	case QuorumMajority:
		if data < 3 || data%2 == 0 {
			return refuse(CodeRefused, "of %d data nodes alone no majority survives the loss of half: use witness or "+
				"preferred-node", data)
		}
	case QuorumPreferred:
		if preferred == nil || preferred.Role != RoleData {
			return refuse(CodeInvalid, "the preferred node must be a data node")
		}
	default:
		return refuse(CodeInvalid, "there is no quorum mode %d", s.Quorum)
	}
	return Result{}
}

// Asked is a node that knows the level, and the incarnation that said so.
type Asked struct {
	Node        replication.NodeID
	Incarnation replication.Incarnation
}

// RaiseLevel raises the feature level.
type RaiseLevel struct {
	Level uint32
	Asked []Asked
}

func (*RaiseLevel) Kind() kind { return kindRaiseLevel }
func (x *RaiseLevel) walk(c *codec) {
	c.u32(&x.Level)
	c.list(&x.Asked, func(c *codec, a *Asked) {
		c.u32(&a.Node)
		c.u64(&a.Incarnation)
	})
}

// apply does the same in every program. A program that does not know the new level stops afterwards (fsm.applyOne).
func (x *RaiseLevel) apply(e *edit) Result {
	s := e.s
	if x.Level <= s.Cluster.FeatureLevel {
		return Result{}
	}
	if r := x.unasked(s); r.Code != CodeOK {
		return r
	}
	if s.Cluster.FeatureLevel < LevelTrust && x.Level >= LevelTrust {
		s.Administrators.UnlistedUntil = e.env.Now.Add(AdminLife)
	}
	s.Cluster.FeatureLevel = x.Level
	e.event(Warning, "level-raised",
		"the feature level of the cluster is %d; versions that do not know it cannot run any more", x.Level)
	return Result{}
}

// unasked refuses if a member was started or joined after the question: it may run another program.
func (x *RaiseLevel) unasked(s *State) Result {
	for _, n := range s.Nodes {
		if !slices.Contains(x.Asked, Asked{n.ID, n.Incarnation}) {
			return refuse(CodeRefused, "node %s was started or joined meanwhile: ask again", n.Name)
		}
	}
	return Result{}
}

func (x *AddEvent) apply(e *edit) Result {
	if x.Severity < Info || x.Severity > Error || !ValidName(x.Code) {
		return refuse(CodeInvalid, "an event has a severity and a code")
	}
	e.event(x.Severity, x.Code, "%s", x.Text)
	return Result{ID: e.s.nextEvent}
}

// AddEvent records an event from outside the state machine.
type AddEvent struct {
	Severity Severity
	Code     string
	Text     string
}

func (*AddEvent) Kind() kind { return kindAddEvent }
func (x *AddEvent) walk(c *codec) {
	c.u8(&x.Severity)
	c.text(&x.Code)
	c.text(&x.Text)
}
