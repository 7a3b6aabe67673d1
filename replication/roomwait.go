package replication

import (
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// Y15: a new copy may need more room than the owner's, until the replica has merged and packed it. The replica delays
// its answers to comparisons meanwhile, so that the owner sends no faster than room is gained.

// rangeLocked is the data part of a SyncCompare for whose answer hosts may wait.
var rangeLocked = []byte{1}

// roomPoll is how often a call that waits for room looks again.
const roomPoll = 50 * time.Millisecond

// mayWait returns true for a call that should wait for room. A consistent copy never waits: it gets these calls in M3,
// while hosts wait. A new copy or a forging always does, because a full pool would make the other copies stale. A copy
// that catches up waits only after it has found no room, because overwrites fit even into a full pool.
func (f *filling) mayWait(c Copy, method wire.Method, data []byte) bool {
	switch method {
	case wire.SnapCompare, wire.SnapMissedCompare:
		return c.Meta().Inconsistent
	case wire.SyncCompare, wire.MissedCompare:
		m := c.Meta()
		return m.Inconsistent && len(data) == 0 && (m.SyncFrom == vol.OpID{} || f.outgrown.Load())
	}
	return false
}

// awaitRoom returns when the pool has room, or will gain none, or the caller is gone.
func (f *filling) awaitRoom(l *link.Link, attempt uint64) {
	for f.pool.SeekRoom() && f.attempt.Load() == attempt && !l.Over().Load() && pause(f.ctx, roomPoll) {
	}
}
