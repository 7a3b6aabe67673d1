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

	// Set when the cleaner has given up.
	data  int64 // Segments.Data at the first time
	pause time.Duration
	until time.Time
	seen  supply // at the beginning of the pause
}

// supply counts the free segments, and the segments that checkpoints alone will free.
type supply struct{ free, coming int32 }

const (
	// After roundsMax rounds without gain the pool counts as full. A few rounds may even lose space, because they write
	// the pages that moved blocks made dirty. While the cleaner finds work, or segments are on their way to be free,
	// roundsPatient times as many are allowed, unless the pool counts as full already.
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

// over says whether the rounds so far no longer count. Until the cleaner gives up, any operation is a reason. Later it
// takes a segment's worth of freed data, because operations that need no room go on in a full pool.
func (s *stall) over(ops, data, segmentBytes int64) bool {
	if s.gaveUp() {
		return data+segmentBytes <= s.data
	}
	return ops != s.ops
}

func (s *stall) gaveUp() bool { return s.pause > 0 }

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
	return s.fails >= roundsMax*roundsPatient || s.gaveUp() && s.fails >= roundsMax
}

// rest begins the pause after a hopeless round. It stays short while a reader holds a segment that could be freed.
func (s *stall) rest(now supply, data int64, detained bool) {
	if !s.gaveUp() {
		s.data = data
	}
	if detained {
		s.pause = 0
	}
	s.pause = min(max(2*s.pause, fullRest), fullRestMax)
	s.until, s.seen = time.Now().Add(s.pause), now
	s.best, s.fails = math.MinInt64, 0
}

// rests says whether the pause goes on. It ends early when a segment is taken or emptied: the cleaner has to win back
// the room that operations and checkpoints use.
func (s *stall) rests(now supply) bool {
	if now != s.seen {
		s.until = time.Time{}
	}
	return time.Now().Before(s.until)
}
