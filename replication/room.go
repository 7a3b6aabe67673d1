package replication

import (
	"math"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
)

// freeRoom returns how many bytes of new data this node's pool can still take, for a beacon.
func (n *Node) freeRoom() uint64 {
	r := n.pool.Room()
	if n.overdrawn(&r) {
		return wire.RoomOverdrawn
	}
	return uint64(max(r.Usable-r.Live-r.Kept, 0))
}

// Overdrawn says whether a node has come back with too little room for its copies, as after the loss of a disk. Its
// return must not stop hosts. So it sets no limit for writes, and its replicas are struck when they cannot follow. It
// should own no volume, because as an owner it would refuse writes. For another node the answer is that of its last
// beacon.
func (n *Node) Overdrawn(id NodeID) bool {
	if id == n.self {
		r := n.pool.Room()
		return n.overdrawn(&r)
	}
	p := (*n.peers.Load())[id]
	return p != nil && p.overdrawn.Load()
}

// overdrawnPercent is the fill from which a pool that lacks data is overdrawn. It leaves time to move the volumes.
const overdrawnPercent = 95

func (n *Node) overdrawn(r *lsfs.Room) bool {
	return (!n.start.whole.Load() || r.Missing > 0) && r.Usable/100*overdrawnPercent <= r.Live+r.Kept
}

// noteWhole notes when all copies of this node are in sync for the first time since its start.
func (n *Node) noteWhole() {
	if n.start.whole.Load() {
		return
	}
	for _, v := range *n.volumes.Load() {
		if c := v.copy.replica.Load(); v.policy.placedOn(n.self) && (c == nil || !v.policy.counts(c.Meta().Replica)) {
			return
		}
	}
	n.start.whole.Store(true)
}

// Refusals returns how many requests this node has refused, as owner, because some pool had no room.
func (n *Node) Refusals() int64 { return n.refusals.Load() }

// Peer returns whether another node's link is up, and how many bytes of new data its pool can take: its
// last answer to a beacon, less the data sent since. known is false before its first answer.
// It costs two atomic loads.
func (n *Node) Peer(id NodeID) (linked bool, room uint64, known bool) {
	p := (*n.peers.Load())[id]
	if p == nil {
		return false, 0, false
	}
	free := p.room.Load()
	return p.link.Load() != nil, uint64(max(free, 0)), free != math.MaxInt64
}
