package status

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/replication"
)

// Cut is a way between two nodes on which no new connection opens.
type Cut struct {
	From, To string
	Reason   string
	SyncOnly bool // votes pass, by the management network
}

// cutsOf lists the cuts that the nodes report. A node that is down is a problem of another kind.
func cutsOf(s *Status, replies map[replication.NodeID]reply) (cuts []Cut) {
	for _, n := range s.Nodes {
		if r := replies[n.ID].Report; r != nil {
			for _, c := range r.Cuts {
				if to := MemberNamed(s, c.To); to != nil && to.State != NodeDown {
					cuts = append(cuts, c)
				}
			}
		}
	}
	return cuts
}

// Decides says whether there is a quorum without some nodes: one of the other voters reaches a majority, and is reached
// by it.
func (s *Status) Decides(without ...string) bool {
	voters := slices.DeleteFunc(slices.Clone(s.Nodes), func(m Member) bool {
		return !m.Votes() || slices.Contains(without, m.Name)
	})
	return slices.ContainsFunc(voters, func(leader Member) bool {
		votes := 0
		for _, m := range voters {
			if !s.cut(leader.Name, m.Name) {
				votes++
			}
		}
		return votes > s.Voters/2
	})
}

// cut says whether votes between two nodes are cut off in any direction.
func (s *Status) cut(a, b string) bool {
	return slices.ContainsFunc(s.Cuts, func(c Cut) bool {
		return !c.SyncOnly && (c.From == a && c.To == b || c.From == b && c.To == a)
	})
}

func cutProblems(s *Status) (list []Problem) {
	for _, c := range s.Cuts {
		risk := s.Risk.Text
		if c.SyncOnly {
			risk = fmt.Sprintf("node %s needs that way for copies, and for the commands of hosts", c.From)
		}
		list = append(list, Problem{Degraded, "node-unreachable", fmt.Sprintf("node %s, from node %s", c.To, c.From),
			fmt.Sprintf("node %s runs, and node %s cannot connect to it (%s)", c.To, c.From, c.Reason),
			risk, "look at firewalls, routes and MTU between them; on " + c.From + ": twinsan doctor"})
	}
	return list
}
