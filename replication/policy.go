package replication

import (
	"slices"
	"sync/atomic"
)

// policy has settings from the volume's record, for readers without mu.
type policy struct {
	dup      atomic.Bool
	compress atomic.Bool
	ram      atomic.Bool               // mirrored-ram (W6)
	strict   atomic.Bool               // reads do not rely on the lease (R3)
	replicas atomic.Pointer[[]Replica] // as recorded
	members  atomic.Pointer[[]NodeID]  // the in-sync set, as recorded
	mirrors  atomic.Int32              // replicas that are being filled
}

// shares returns true if duplicate blocks are sent by reference. While a replica is being filled they
// are not: it lacks much of our content and would ask for it block by block. The stores still find
// duplicates when they commit.
func (p *policy) shares() bool { return p.dup.Load() && p.mirrors.Load() == 0 }

// placedOn returns true if the record names a copy on the node.
func (p *policy) placedOn(node NodeID) bool {
	return slices.ContainsFunc(*p.replicas.Load(), func(r Replica) bool { return r.Node == node })
}

// names returns true if the record has a replica.
func (p *policy) names(id ReplicaID) bool {
	return slices.ContainsFunc(*p.replicas.Load(), func(r Replica) bool { return r.ID == id })
}

// inSync returns true if the copy on a node is in sync, as the record says.
func (p *policy) inSync(node NodeID) bool { return slices.Contains(*p.members.Load(), node) }

// counts returns true if a replica is in sync, as the record says.
func (p *policy) counts(id ReplicaID) bool {
	return slices.ContainsFunc(*p.replicas.Load(), func(r Replica) bool { return r.ID == id && p.inSync(r.Node) })
}
