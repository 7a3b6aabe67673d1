package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// Problems lists what is wrong, worst first, each with cause, risk and remedy.
func Problems(s *Status) []Problem {
	list := outlookProblems(s)
	for i := range s.Nodes {
		list = append(list, nodeProblems(s, &s.Nodes[i])...)
	}
	list = append(list, cutProblems(s)...)
	for i := range s.Volumes {
		list = append(list, volumeProblems(s, &s.Volumes[i])...)
	}
	if s.Outlook == Current {
		list = append(list, adviceOnNodes(s)...)
	}
	slices.SortStableFunc(list, func(a, b Problem) int { return rank(b.Severity) - rank(a.Severity) })
	return list
}

// outlookProblems says what the node that was asked cannot know, and which nodes can tell.
func outlookProblems(s *Status) []Problem {
	majority := s.VotersUp > s.Voters/2
	heard := fmt.Sprintf("%d of %d voters answer it", s.VotersUp, s.Voters)
	elsewhere := "start the nodes that do not run: twinsan node list"
	if others := s.otherNodes(); len(others) > 0 {
		elsewhere = fmt.Sprintf("run twinsan status on node %s, which may be serving; start the nodes that do not run",
			strings.Join(others, " or "))
	}
	switch {
	case s.Outlook == Starting && majority:
		return []Problem{{Degraded, "node-starting", "node " + s.AnsweredBy,
			fmt.Sprintf("node %s is starting, and shows what it knew when it stopped", s.AnsweredBy),
			"none: it follows the cluster in a moment", "wait a moment, or " + elsewhere}}
	case s.Outlook == Starting:
		return []Problem{{Unavailable, "quorum-lost", "",
			fmt.Sprintf("node %s is starting and waits for a majority: %s. It shows what it knew when it stopped",
				s.AnsweredBy, heard),
			"it serves nothing yet, and does not know whether other nodes do", elsewhere}}
	case !s.Quorum && majority:
		return []Problem{{Degraded, "leader-election", "",
			fmt.Sprintf("the cluster elects a leader: %d of %d voters answer", s.VotersUp, s.Voters),
			"until then nothing can be changed, and the volumes of a failed node wait",
			"wait a moment: twinsan status"}}
	case !s.Quorum:
		return []Problem{{Unavailable, "quorum-lost", "",
			fmt.Sprintf("node %s is cut off, or there is no quorum: %s", s.AnsweredBy, heard),
			"it can change nothing, and does not know the state of other nodes", elsewhere +
				`. When they are lost for good: docs/failures.md, "The quorum is lost for good"`}}
	}
	return nil
}

// otherNodes returns the data nodes other than the one that was asked.
func (s *Status) otherNodes() []string {
	var names []string
	for _, n := range s.Nodes {
		if n.Role == Data && n.Name != s.AnsweredBy {
			names = append(names, n.Name)
		}
	}
	return names
}

func nodeProblems(s *Status, n *Member) []Problem {
	var list []Problem
	add := func(severity Health, code, cause, risk, remedy string) {
		list = append(list, Problem{severity, code, "node " + n.Name, cause, risk, remedy})
	}
	start := "on " + n.Name + ": systemctl start twinsan; if it runs, look at its network"
	switch {
	case n.Mode == ModeMaintenance:
		do := "twinsan node maintenance " + n.Name + " leave"
		if n.State == NodeDown {
			do = "on " + n.Name + ": systemctl start twinsan; then: " + do
		}
		add(Healthy, "node-maintenance", fmt.Sprintf("node %s is in maintenance, and %s", n.Name, n.State),
			"until it is back, "+s.Risk.Text, do)
	case n.Silent:
		add(Degraded, "api-unreachable",
			fmt.Sprintf("node %s runs, and its API at %s does not answer node %s: it is about to stop, or the port "+
				"is blocked", n.Name, n.API, s.AnsweredBy),
			"its state is unknown, and commands that need it are refused",
			"if it stays so, let all nodes reach each other on that port; then: twinsan node show "+n.Name)
	case n.State == NodeDown && n.Failure != "":
		do := "correct the cause named there, and look at its log; then on " + n.Name + ": systemctl start twinsan"
		if n.FailedDisk {
			do = "replace that disk of node " + n.Name + ": docs/failures.md, A device fails"
		}
		add(Degraded, "node-failed", n.Failure, "until it is back, "+s.Risk.Text, do)
	case n.State == NodeDown && n.Role == Witness:
		add(Degraded, "witness-down", fmt.Sprintf("witness %s does not answer", n.Name),
			"until it is back, "+s.Risk.Text, start)
	case n.State == NodeDown:
		add(Degraded, "node-down", fmt.Sprintf("node %s does not answer", n.Name),
			"its copies grow stale; until it is back, "+s.Risk.Text, start)
	case n.State == NodeStarting && (n.Name != s.AnsweredBy || s.Outlook == Current):
		add(Degraded, "node-starting", fmt.Sprintf("node %s is starting", n.Name),
			"it does not serve yet", "twinsan node show "+n.Name)
	}
	if n.Detour {
		add(Degraded, "management-unreachable",
			fmt.Sprintf("node %s does not answer at its management address %s, as seen from node %s", n.Name,
				n.Management, s.AnsweredBy),
			"the sync network carries everything: when it fails too, the node is cut off",
			"look at that network, then: twinsan node show "+n.Name)
	}
	if n.Mode == ModeEvacuating {
		do := "twinsan op list"
		if n.Replicas == 0 {
			do = "twinsan node remove " + n.Name
		}
		add(Healthy, "node-evacuating", fmt.Sprintf("node %s is evacuated: %d replicas are left", n.Name, n.Replicas),
			"none", do)
	}
	if n.Draining && n.Mode != ModeMaintenance {
		add(Healthy, "node-draining", fmt.Sprintf("node %s is drained, and owns %d volumes", n.Name, n.Owns),
			"the failure of the other node stops I/O until this one takes over", "twinsan node resume "+n.Name)
	}
	list = append(list, scrubProblems(n)...)
	return slices.Concat(list, dataDirProblems(n), poolProblems(n))
}

func volumeProblems(s *Status, v *Volume) []Problem {
	problem := func(severity Health, code, cause, risk, remedy string) []Problem {
		return []Problem{{severity, code, "volume " + v.Name, cause, risk, remedy}}
	}
	const waiting = "its hosts wait, and fail after their time limits"
	missing, good, expected := missingReplicas(s, v)
	switch {
	case (v.State == VolumeStarting || v.State == VolumeOffline) && !s.Quorum:
		if s.Outlook == Starting {
			return nil // outlookProblems says why
		}
		return problem(Unavailable, "volume-offline",
			fmt.Sprintf("node %s does not see volume %s served, and without a quorum it gets no other owner",
				s.AnsweredBy, v.Name),
			waiting, "as for the quorum")
	case v.State == VolumeStarting && s.Outlook == Starting:
		return nil
	case v.State == VolumeOffline:
		do := "twinsan volume show " + v.Name
		if len(good) > 0 {
			do = fmt.Sprintf("start node %s; when that is lost for good: twinsan volume promote %s --node NODE "+
				"--dry-run", strings.Join(good, " or "), v.Name)
		}
		if slices.ContainsFunc(v.Replicas, func(r Replica) bool {
			return r.Lost
		}) && !slices.ContainsFunc(v.Replicas, func(r Replica) bool { return r.State == ReplicaDown }) {
			do = fmt.Sprintf("take what is left: twinsan volume promote %s --node NODE --dry-run", v.Name)
		}
		return problem(Unavailable, "volume-offline", fmt.Sprintf("volume %s is not served: %s", v.Name,
			orNone(missing)), waiting, do)
	case v.State == VolumeStarting:
		return problem(Unavailable, "volume-starting", fmt.Sprintf("volume %s is changing its owner", v.Name),
			"its hosts wait a moment", "twinsan volume show "+v.Name)
	case v.State == VolumeDegraded:
		severity := Degraded
		if expected {
			severity = Healthy
		}
		return problem(severity, "replica-out-of-sync", fmt.Sprintf("volume %s: %s", v.Name, orNone(missing)),
			riskOfVolume(s, v), remedyOfDegraded(v))
	}
	return nil
}

// remedyOfDegraded is the next step for a volume with a copy that is not in sync.
func remedyOfDegraded(v *Volume) string {
	if slices.ContainsFunc(v.Replicas, func(r Replica) bool { return r.Unlinked }) {
		return "look at cables, firewalls and MTU of the sync network; on " + v.Owner + ": twinsan doctor"
	}
	return "twinsan volume show " + v.Name
}

// missingReplicas lists what is wrong with the copies of a volume. good has the nodes that are down with a good copy
// while no node serves the volume; expected says that every missing copy is missing on purpose.
func missingReplicas(s *Status, v *Volume) (missing, good []string, expected bool) {
	expected = true
	for _, r := range v.Replicas {
		if m := MemberNamed(s, r.Node); r.State != ReplicaInSync && (m == nil || m.Mode != ModeMaintenance) &&
			!coming(s, v, r.Node) {
			expected = false
		}
		switch {
		case r.Lost:
			missing = append(missing, r.Node+" has lost its copy or parts of it, or came back with an older one")
		case r.State == ReplicaDown && r.Good && v.State == VolumeOffline:
			missing, good = append(missing, r.Node+" is down, with a good copy"), append(good, r.Node)
		case r.State == ReplicaDown:
			missing = append(missing, r.Node+" is down")
		case r.Unlinked:
			missing = append(missing, fmt.Sprintf("%s is stale, because %s cannot reach it (%s)", r.Node, v.Owner,
				r.Obstacle))
		case r.Obstacle != "":
			missing = append(missing, fmt.Sprintf("%s is stale, because its resyncs fail (%s)", r.Node, r.Obstacle))
		case r.State == ReplicaStale:
			missing = append(missing, r.Node+" is stale")
		case r.State == ReplicaSyncing && r.ResyncTotal == 0:
			missing = append(missing, r.Node+" waits for its resync")
		case r.State == ReplicaSyncing:
			text := fmt.Sprintf("%s is resyncing, %s left", r.Node,
				vol.Size(r.ResyncTotal-min(r.ResyncDone, r.ResyncTotal)))
			if r.ResyncLeft > 0 {
				text += ", about " + r.ResyncLeft.Round(time.Second).String()
			}
			missing = append(missing, text)
		}
	}
	return missing, good, expected
}

func orNone(missing []string) string {
	if len(missing) == 0 {
		return "no owner"
	}
	return strings.Join(missing, ", ")
}

// adviceOnNodes says which machines a small cluster lacks.
func adviceOnNodes(s *Status) []Problem {
	data, witnesses := 0, 0
	for _, n := range s.Nodes {
		if n.Role == Witness {
			witnesses++
		} else {
			data++
		}
	}
	switch {
	case data == 1:
		return []Problem{{Healthy, "not-mirrored", "", "the cluster has one data node", "a failed disk loses data",
			"twinsan cluster token create, then twinsan join on a second node"}}
	case data == 2 && witnesses == 0:
		return []Problem{{Healthy, "no-witness", "", "two nodes and no witness",
			"the failure of the preferred node stops I/O",
			"twinsan cluster token create --witness, then twinsan join --witness on a third machine"}}
	}
	return nil
}
