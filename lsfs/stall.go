package lsfs

import (
	"math"
	"time"
)

// stall follows the cleaner's work while operations wait for room, and decides when the pool is full. The cleaner works
// in rounds then: it empties some segments, and waits for a checkpoint.
type stall struct {
	ops     int64 // levels.ops when the stall began
	best    int64 // the most spare bytes after a round
	fails   int   // rounds since best was reached, weighted (see roundsMax)
	cleaned int   // segments in this round
	idle    int   // rounds since the last one that emptied a segment

	// Of a rest.
	pause time.Duration
	until time.Time
	data  int64 // Segments.Data at its beginning
}

const (
	// After roundsMax rounds without gain the pool counts as full. A few rounds may even lose space, because they write
	// the pages that moved blocks made dirty. While the cleaner finds work, or segments are on their way to be free,
	// roundsPatient times as many are allowed.
	roundsMax, roundsPatient = 8, 8
	// roundSegments ends a round. Without it the cleaner of a full pool could move data for ever while operations
	// wait.
	roundSegments = 64
	// The pause between rounds in a full pool doubles from fullRest to fullRestMax while nothing is freed. Each
	// checkpoint wakes the cleaner, so it would write them as fast as the disks allow.
	fullRest, fullRestMax = time.Second, time.Minute
)

// begin forgets earlier rounds: operations got through, and may have used up the space that these freed. The levels
// may still lack the pages of the last operation, so the end of the next round gives the first measure.
func (s *stall) begin(ops int64) { *s = stall{ops: ops, best: math.MinInt64} }

// mayClean says whether the round goes on with another segment. After a round without gain the cleaner first waits for
// the segments that are coming. Cleaning on would keep them in use, and each round would have too little room for the
// segments that free the most.
func (s *stall) mayClean(coming int32) bool {
	return s.cleaned < roundSegments && (s.fails == 0 || s.cleaned > 0 || coming == 0)
}

// gained ends a round, and says whether it left more spare bytes than all rounds before.
func (s *stall) gained(spare int64) bool {
	if s.idle++; s.cleaned > 0 {
		s.idle = 0
	}
	s.cleaned = 0
	if spare <= s.best {
		return false
	}
	s.best, s.fails = spare, 0
	return true
}

// hopeless counts a round without gain, and says whether the pool is full.
func (s *stall) hopeless(reclaimable bool) bool {
	if s.fails++; !reclaimable && s.idle > tightRounds {
		s.fails += roundsPatient - 1
	}
	return s.fails >= roundsMax*roundsPatient
}

// rest begins the pause after a hopeless round. An operation ends it early, and so does a change of the pool's data.
// The pause stays short while a reader holds a segment that could be freed.
func (s *stall) rest(data int64, detained bool) {
	if detained || data != s.data {
		s.pause = 0
	}
	s.pause = min(max(2*s.pause, fullRest), fullRestMax)
	s.until, s.data = time.Now().Add(s.pause), data
}

func (s *stall) rests(data int64) bool { return data == s.data && time.Now().Before(s.until) }
