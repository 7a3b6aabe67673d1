package status

import (
	"slices"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Merge completes a status made from the recorded state with the reports of the nodes, and judges it. It is pure.
func Merge(s *Status, replies map[replication.NodeID]reply) {
	byName := map[string]*Member{}
	for i := range s.Nodes {
		n := &s.Nodes[i]
		byName[n.Name] = n
		r := replies[n.ID]
		n.Detour = n.Detour || r.detour
		switch {
		case r.Report == nil:
			n.State, n.Silent = NodeDown, r.Runs
			if r.Err != nil {
				n.Error = r.Err.Error()
			}
			continue
		case !r.Report.Ready:
			n.State = NodeStarting
		default:
			n.State = NodeUp
		}
		n.Version, n.Started, n.Pool, n.Scrub = r.Report.Version, r.Report.Started, r.Report.Pool, r.Report.Scrub
		n.DataDir, n.Stalled = r.Report.DataDir, r.Report.Stalled
		n.Missing = missingBytes(r.Report.Devices)
		n.Sessions = len(r.Report.Sessions)
		for _, v := range r.Report.Volumes {
			n.Traffic.add(v.Traffic)
		}
	}
	s.VotersUp = 0
	for _, n := range s.Nodes {
		if n.Votes() {
			s.VotersUp++
		}
	}
	for i := range s.Volumes {
		mergeVolume(&s.Volumes[i], s.Nodes, byName, replies)
	}
	mergeOperations(s)
	s.Cuts = cutsOf(s, replies)
	s.Risk = RiskOf(s)
	var devices []Device
	for _, n := range s.Nodes {
		if r := replies[n.ID].Report; r != nil {
			devices = append(devices, r.Devices...)
		}
	}
	s.Problems = append(Problems(s), deviceProblems(devices)...)
	for _, n := range s.Nodes {
		if r := replies[n.ID].Report; r != nil {
			s.Problems = append(s.Problems, addressProblems(n.Name, r.Closed)...)
		}
	}
	slices.SortStableFunc(s.Problems, func(a, b Problem) int { return rank(b.Severity) - rank(a.Severity) })
	s.Health = Healthy
	for _, p := range s.Problems {
		if rank(p.Severity) > rank(s.Health) {
			s.Health = p.Severity
		}
	}
}

// mergeVolume takes a volume whose replicas have their recorded state (ReplicaInSync or ReplicaStale), and corrects it
// by the reports of the nodes.
func mergeVolume(v *Volume, nodes []Member, byName map[string]*Member, replies map[replication.NodeID]reply) {
	var owner *VolumeReport
	recorded := v.Epoch
	v.ServedBy = nil
	for _, n := range nodes {
		r := replies[n.ID].Report
		if r == nil {
			continue
		}
		for j := range r.Volumes {
			local := &r.Volumes[j]
			if local.ID != v.ID {
				continue
			}
			v.Traffic.add(local.Traffic)
			v.Load.Add(&local.Load)
			v.Counts = addCounts(v.Counts, local.Counts)
			if v.Reservations == nil {
				v.Reservations = local.Reservations
			}
			if local.Served && n.State == NodeUp {
				v.ServedBy = append(v.ServedBy, n.Name)
			}
			if local.Owner && (n.Name == v.Owner || uint64(local.Epoch) > v.Epoch) {
				// A node that is late in following the record still reports an older owner.
				owner, v.Owner, v.Epoch = local, n.Name, uint64(local.Epoch)
			}
			v.Mapped = max(v.Mapped, local.Mapped)
		}
	}
	if owner != nil {
		v.Room, v.Reservations = owner.Room, owner.Reservations // the owner's picture is the newest
		if recorded < uint64(owner.Epoch) {
			markStruck(v, owner)
		}
	}
	mergePaths(v, replies, byName)
	healthy := mergeReplicas(v, owner, byName, replies)
	switch {
	case v.State == VolumeDeleting:
	case owner == nil || len(v.ServedBy) == 0:
		// With the owner's node up or some other in-sync node left, service comes back by itself: a node is about to
		// own the volume.
		v.State = VolumeOffline
		for _, r := range v.Replicas {
			if r.State == ReplicaInSync {
				v.State = VolumeStarting
			}
		}
	case healthy:
		v.State = VolumeOnline
	default:
		v.State = VolumeDegraded
	}
}

// markStruck marks the replicas as stale that an owner of a later epoch than the record's reports as out of sync. The
// record of a node that has just started is as old as its last stop, and may still count that node's copy.
func markStruck(v *Volume, owner *VolumeReport) {
	for i := range v.Replicas {
		r := &v.Replicas[i]
		if o := owner.replica(r.Node); o != nil && o.State != ReplicaInSync {
			r.State = ReplicaStale
		}
	}
}

// mergeReplicas corrects the states of a volume's replicas, and counts them at their nodes. It returns true if all are
// in sync. owner is the owner's report, or nil.
func mergeReplicas(v *Volume, owner *VolumeReport, byName map[string]*Member,
	replies map[replication.NodeID]reply) (healthy bool) {
	healthy = true
	for i := range v.Replicas {
		r := &v.Replicas[i]
		n := byName[r.Node]
		r.Owner = r.Node == v.Owner
		if n != nil {
			n.Replicas++
			if r.Owner {
				n.Owns++
			}
		}
		if n == nil || n.State == NodeDown {
			r.State, healthy = ReplicaDown, false
			continue
		}
		if r.State == ReplicaInSync && v.Epoch > 1 && CopyLost(replies[n.ID].Report, v.ID) {
			r.State, r.Lost = ReplicaStale, true
		}
		if r.State == ReplicaInSync {
			n.InSync++
			continue
		}
		healthy = false
		switch o := owner.replica(r.Node); {
		case o == nil:
		case o.State == ReplicaSyncing:
			r.State = ReplicaSyncing
			r.ResyncDone, r.ResyncTotal, r.ResyncSent, r.ResyncLeft = o.ResyncDone, o.ResyncTotal, o.ResyncSent,
				o.ResyncLeft
		case n.State == NodeUp: // a node that starts has no links yet
			r.Obstacle, r.Unlinked = o.Obstacle, o.Unlinked
		}
	}
	return healthy
}

// CopyLost returns whether a node that serves has lost its copy of a volume that once began, has an older one than
// before, or had to give up parts of it. Such a copy does not count, even if it is recorded as in sync (B4).
func CopyLost(r *Report, id vol.ID) bool {
	v := r.Volume(id)
	if v == nil || !r.Ready {
		return false
	}
	// In any other role the copy is being made equal.
	idle := v.Role == replication.Unknown.String() || v.Role == replication.Stale.String()
	return v.Standing == nil || v.Standing.Forgot || !v.Standing.Consistent && idle
}

// Volume returns what a node reports of a volume; nil: nothing, or the node did not answer.
func (r *Report) Volume(id vol.ID) *VolumeReport {
	if r == nil {
		return nil
	}
	for i := range r.Volumes {
		if r.Volumes[i].ID == id {
			return &r.Volumes[i]
		}
	}
	return nil
}

// replica returns what an owner reports of a node's copy; nil: nothing, or there is no owner.
func (v *VolumeReport) replica(node string) *Replica {
	if v == nil {
		return nil
	}
	for i := range v.Replicas {
		if v.Replicas[i].Node == node {
			return &v.Replicas[i]
		}
	}
	return nil
}

// mergePaths marks the recorded paths that do not work, and counts the sessions that use each path.
func mergePaths(v *Volume, replies map[replication.NodeID]reply, byName map[string]*Member) {
	for i := range v.Paths {
		p := &v.Paths[i]
		if !slices.Contains(v.ServedBy, p.Node) {
			p.State = PathUnavailable
		}
		p.Sessions = 0
		node := byName[p.Node]
		if node == nil || replies[node.ID].Report == nil {
			continue
		}
		for _, s := range replies[node.ID].Report.Sessions {
			if v.AnyHost || s.Host != "" && slices.Contains(v.Hosts, s.Host) {
				p.Sessions++
			}
		}
	}
}

func rank(h Health) int {
	switch h {
	case Unavailable:
		return 2
	case Degraded:
		return 1
	}
	return 0
}
