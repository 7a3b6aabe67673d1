package status

import (
	"fmt"
	"slices"
	"strings"
)

// Risk says what the next failure of a single node would do, by the present status.
type Risk struct {
	Survives bool   // whichever node fails, all I/O goes on
	Text     string // in a sentence
	// Stops lists the nodes whose failure would stop I/O, and what would stop.
	Stops []Stop
}

// Stop is what the failure of one node stops.
type Stop struct {
	Node    string
	Volumes []string // that no node could serve any more
	Quorum  bool     // no quorum is left: volumes that would have to move, or to go on without a copy, stop too
}

// RiskOf finds out for each node that is up what its failure would stop.
func RiskOf(s *Status) Risk {
	r := Risk{Survives: true}
	switch {
	case s.Outlook == Starting:
		return Risk{Text: fmt.Sprintf("not known yet: node %s is starting", s.AnsweredBy)}
	case !s.Quorum:
		return Risk{Text: "there is no quorum: whatever fails next, its volumes stop"}
	}
	var deciders []string // nodes whose loss takes the quorum and stops no volume yet
	for _, n := range s.Nodes {
		if n.State == NodeDown || n.Mode == ModeMaintenance && n.State != NodeUp {
			continue
		}
		stop := Stop{Node: n.Name, Quorum: n.Votes() && !s.Decides(n.Name)}
		for i := range s.Volumes {
			v := &s.Volumes[i]
			if v.State != VolumeDeleting && v.State != VolumeOffline && stops(s, v, n.Name, stop.Quorum) {
				stop.Volumes = append(stop.Volumes, v.Name)
			}
		}
		if len(stop.Volumes) > 0 {
			r.Survives = false
			r.Stops = append(r.Stops, stop)
		} else if stop.Quorum {
			deciders = append(deciders, n.Name)
		}
	}
	stopped := slices.ContainsFunc(s.Volumes, func(v Volume) bool { return v.State == VolumeOffline })
	data := 0
	for _, n := range s.Nodes {
		if n.Role == Data {
			data++
		}
	}
	lacks := slices.IndexFunc(s.Nodes, func(n Member) bool { return n.Missing > 0 })
	switch {
	case data < 2:
		r.Survives, r.Text = false, "the failure of the only node stops all I/O"
	case r.Survives && stopped:
		r.Survives, r.Text = false, "what is served survives the loss of any one node; some volumes are not"
	case r.Survives && lacks >= 0:
		r.Survives, r.Text = false, fmt.Sprintf("node %s lacks the blocks of a lost device: their reads fail if the "+
			"other copies do", s.Nodes[lacks].Name)
	case r.Survives:
		r.Text = "survives the loss of any one node"
	default:
		var parts []string
		for _, x := range r.Stops {
			parts = append(parts, fmt.Sprintf("the failure of node %s stops I/O of %s", x.Node, some(x.Volumes)))
		}
		r.Text = strings.Join(parts, "; ")
	}
	if len(deciders) > 0 && data > 1 {
		r.Text += fmt.Sprintf("; without node %s there is no quorum", strings.Join(deciders, " or "))
	}
	return r
}

// stops returns whether a volume stops when a node fails. A change of the record (a take-over, or going on without a
// copy) needs a quorum; an owner that is in sync alone needs none (L4).
func stops(s *Status, v *Volume, node string, quorumLost bool) bool {
	inSync, others, member := 0, 0, false
	for _, r := range v.Replicas {
		if r.State != ReplicaInSync {
			continue
		}
		inSync++
		if r.Node == node {
			member = true
		} else if m := MemberNamed(s, r.Node); m != nil && m.State == NodeUp {
			others++
		}
	}
	switch {
	case inSync == 0 || !member:
		return false // the failure changes nothing for this volume
	case others == 0:
		return true
	}
	return quorumLost
}

// riskOfVolume says what the next failure does to one volume.
func riskOfVolume(s *Status, v *Volume) string {
	var nodes []string
	for _, x := range s.Risk.Stops {
		if slices.Contains(x.Volumes, v.Name) {
			nodes = append(nodes, x.Node)
		}
	}
	if !s.Quorum || s.Outlook != Current {
		return s.Risk.Text
	}
	if len(nodes) == 0 {
		return "none: it survives the loss of any one node"
	}
	return "the failure of node " + strings.Join(nodes, " or ") + " stops its I/O"
}

// coming returns whether a replica is new and being filled by an operation: the volume is as well protected as before.
func coming(s *Status, v *Volume, node string) bool {
	good := 0
	for _, r := range v.Replicas {
		if r.State == ReplicaInSync {
			good++
		}
	}
	return good > 1 && slices.ContainsFunc(s.Operations, func(o Operation) bool {
		return o.State == OperationRunning && o.Volume == v.Name && o.To == node
	})
}
