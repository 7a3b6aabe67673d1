package replication

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// CheckResult is the result of comparing a volume's replicas.
type CheckResult struct {
	Owner    NodeID
	Chunks   int      // compared; the others are holes in all copies
	Digest   [32]byte // over the digests of those chunks at the owner
	Replicas []CheckReplica
}

// CheckReplica is the result for one of the other in-sync replicas.
type CheckReplica struct {
	Node      NodeID
	Equal     bool
	Different []uint32 // chunks, at most 64 of them
	State     bool     // the ordered state (C2) differs
	Snapshots []vol.ID // snapshots that differ, or that only one of the two nodes has
	Err       error
}

// Status is the state of a volume on this node, for operators.
type Status struct {
	Volume   vol.ID
	Role     Role
	Epoch    vol.Epoch
	Owner    NodeID
	InSync   []NodeID
	Replicas []ReplicaStatus
	Serving  bool // owner with a valid lease
	Sequence vol.Seq
	Held     int // commands waiting for an owner
	InFlight int
}

// ReplicaStatus is one replica as this node sees it. Only the owner fills in Lag, Syncing, Done, Total,
// SentBytes, Left and Obstacle.
type ReplicaStatus struct {
	Node       NodeID
	InSync     bool
	Linked     bool
	Lag        uint64 // operations not acknowledged yet
	Syncing    bool
	Done       int64 // bytes
	Total      int64
	SentBytes  int64
	Left       time.Duration // while it waits for its turn: of all resyncs of this node; 0: not known
	Consistent bool          // of the local replica
	Obstacle   error         // why it does not come in sync; nil: nothing is known against it
}

// Status reports the volume's state as this node sees it.
func (v *Volume) Status() Status {
	serving := v.Serving()
	v.mu.Lock()
	defer v.mu.Unlock()
	s := Status{
		Volume: v.id, Role: v.g.Role(), Epoch: v.g.Record().Epoch, Owner: v.g.Record().Owner,
		InSync:  slices.Clone(v.g.Record().InSync),
		Serving: serving, Held: len(v.door.held), InFlight: v.owner.flight.len(),
	}
	if v.next > 0 {
		s.Sequence = v.next - 1
	}
	for _, r := range v.g.Record().Replicas {
		rs := ReplicaStatus{Node: r.Node, InSync: v.g.Record().Has(r.Node), Linked: r.Node == v.node.self ||
			v.node.linkTo(r.Node) != nil}
		if r.Node == v.node.self {
			rs.Consistent = v.g.Fit()
		}
		if f := v.owner.follower(r.Node); f != nil && v.next > f.acked+1 {
			rs.Lag = uint64(v.next - 1 - f.acked)
		}
		if sy := v.owner.syncing[r.Node]; sy != nil {
			rs.Syncing, rs.Done, rs.Total = true, sy.done.Load(), sy.total.Load()
			rs.SentBytes, rs.Left = sy.sent.Load(), v.node.resyncs.leftOf(&sy.progress)
		}
		if !rs.InSync && s.Role == Active {
			rs.Obstacle = v.obstacle(r.Node)
		}
		s.Replicas = append(s.Replicas, rs)
	}
	return s
}

// obstacle returns why there is no link to a replica, or why its resyncs fail unless one gets on now. Called with mu.
func (v *Volume) obstacle(replica NodeID) error {
	p := (*v.node.peers.Load())[replica]
	if p == nil {
		return nil
	}
	if err := p.trouble.Load(); err != nil {
		return *err
	}
	f, s := v.owner.failing[replica], v.owner.syncing[replica]
	if f.times < retrySoon || f.link.Incarnation != Incarnation(p.inc.Load()) ||
		s != nil && s.ctx.Err() == nil && s.done.Load() > 0 {
		return nil
	}
	return f.reason
}
