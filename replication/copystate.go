package replication

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// copyState is this node's copy of the volume, and what an owner sends to it.
type copyState struct {
	replica atomic.Pointer[copyRef]
	placing placing
	// Full while the copy gets a new size and the size is noted. Taken before mu, held across I/O.
	sizing    chan struct{}
	regrowing atomic.Uint64 // blocks that the copy gets back after a rollback; 0: regrow is not at work
	fallbacks fallbacks
	parent    atomic.Pointer[cloneRun] // see noteParent

	filling filling

	// Volume.mu guards the rest.
	ackTo   *link.Link // the link on which the owner's operations arrive
	refused *link.Link // the link on which this replica refused the stream (C4)
	blocked []*work    // received in order, waiting for contents or for a change of state
	early   early      // the newest operation of the stream, if it came behind a gap
	frozen  bool       // appending is suspended
	partial bool       // being filled: it skips snapshots of the stream (Y7)
}

// early is an operation that came on a link while the replica expected a lower number (W3).
type early struct {
	on            *link.Link
	seq, expected vol.Seq
}

type copyRef struct{ Copy }

// placing is the state of creating the local copy, which may have to wait for room in the pool, or
// until an older copy of the same name is freed.
type placing struct {
	mu sync.Mutex // held while the copy follows the record; before Volume.mu

	again atomic.Int64 // Instant of the next attempt; 0: none is needed
	tried int          // under mu

	// lost is the newest epoch for which the loss of the copy was reported (B4); 0: the copy is not
	// lost.
	lost atomic.Uint64
}

// placeEvery is the pause between attempts.
const placeEvery = 500 * time.Millisecond

// failed records a failed attempt and returns the level at which to log it.
func (p *placing) failed(now Instant) slog.Level {
	p.tried++
	p.again.Store(int64(now.After(placeEvery)))
	if p.tried%120 == 20 { // ten seconds, and then each minute
		return levelError
	}
	return slog.LevelDebug
}

func (p *placing) done() {
	p.tried = 0
	p.again.Store(0)
	p.lost.Store(0)
}
