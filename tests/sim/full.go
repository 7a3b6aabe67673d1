package sim

import (
	"fmt"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// The pool of one node may be full although those of the others have room: it is smaller, or other volumes are in it.
// Then a replica there cannot follow the stream, and no resync can fill it. An owner never finds its own pool full in
// this way: it refuses writes before they have a number.

// crowding knows which pools are full, and who ordered the operations of an epoch.
type crowding struct {
	mu     sync.Mutex
	full   [maxNodes + 1]int // by node: open faults
	tight  bool              // a full pool refuses all that grows, and not only half of it
	owners map[reign]replication.NodeID
}

type reign struct {
	volume vol.ID
	epoch  vol.Epoch
}

// owned notes the owner of a new epoch.
func (c *crowding) owned(rec *replication.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.owners == nil {
		c.owners = map[reign]replication.NodeID{}
	}
	c.owners[reign{rec.Volume, rec.Epoch}] = rec.Owner
}

// crowd fills the pool of a node for a while.
func (w *world) crowd() (func(), time.Duration) {
	return w.exhaust(w.anyNode()), w.span(10 * time.Second)
}

// exhaust makes the pool of a node full, until free is called.
func (w *world) exhaust(id replication.NodeID) (free func()) {
	add := func(n int) {
		w.crowding.mu.Lock()
		w.crowding.full[id] += n
		w.crowding.mu.Unlock()
	}
	w.note("full", uint64(id))
	add(1)
	return func() {
		add(-1)
		w.touch(time.Now(), id)
	}
}

// room returns an error if the pool is full and op finds no room in it.
func (s *store) room(op *lsfs.Op) error {
	c := &s.w.crowding
	c.mu.Lock()
	owner, known := c.owners[reign{op.Volume, op.ID.Epoch}]
	full := c.full[s.p.id] > 0 && (op.Kind == lsfs.OpCopy || op.Kind == lsfs.OpReclone || known && owner != s.p.id)
	tight := c.tight
	c.mu.Unlock()
	grows := op.Kind == lsfs.OpWrite || op.Kind == lsfs.OpCopy || op.Kind == lsfs.OpClone || op.Kind == lsfs.OpReclone
	if full && grows && (tight || s.w.fullRandom.chance(0.5)) {
		return fmt.Errorf("volume %d: %w", op.Volume, lsfs.ErrNoSpace)
	}
	return nil
}

// portion is how many of the waiting operations one commit takes. Where pools get full, a replica may hear from its
// owner between an operation without room and those behind it.
func (s *store) portion(waiting int) int {
	if !s.w.enabled["full"] || s.w.fullRandom.chance(0.5) {
		return waiting
	}
	return 1 + s.w.fullRandom.n(waiting)
}
