package replication

import (
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// A resync that fails (the replica's pool is full, its disk damaged, the link breaks under load) is repeated for ever:
// the first few times at once, then with pauses that double (Y12).
const (
	retryFirst = 500 * time.Millisecond
	retryMax   = 16 * time.Second
	retrySoon  = 4 // attempts before the operator is told
)

// vainWork is a snapshot whose forging has failed. Each attempt begins it anew, which may take hours and fill the
// replica's pool. So from retrySoon failures on, a pause is vainShare times as long as the forging took, unless it
// was the first forging to fail.
type vainWork struct {
	snapshot vol.ID
	took     time.Duration
	room     uint64 // of the replica's pool before
}

const vainShare = 20

// Reasons for the end of an attempt.
var (
	errNoStream   = errors.New("it does not receive new writes")
	errLinkBreaks = errors.New("the connection to it breaks")
	errNoLease    = errors.New("it grants no lease: without the quorum it may not know who owns the volume")
)

// setback says why an attempt ended with err. It returns nil if the replica is not the reason: the reign is over, or
// this node ends. Called with mu of the volume, before the attempt is cancelled.
func (s *resync) setback(err error) error {
	switch {
	case s.broke:
		return errNoStream
	case s.v.node.ctx.Err() != nil:
		return nil
	case s.link.Over().Load():
		return errLinkBreaks
	case s.ctx.Err() != nil:
		return nil
	}
	return err
}

// failed counts a failed attempt and returns the pause before the next one. After retrySoon failures it
// reports the reason.
func (s *resync) failed(err error) time.Duration {
	v := s.v
	v.mu.Lock()
	f := v.owner.failing[s.peer]
	if !f.with(s.link) {
		f = failing{}
	}
	f.times, f.link, f.reason = f.times+1, s.link, err
	if s.vain.snapshot != 0 {
		f.forgings++
	}
	v.owner.failing[s.peer] = f
	v.mu.Unlock()
	if f.times < retrySoon {
		return retryFirst
	}
	if f.times == retrySoon {
		v.node.cfg.Event(levelWarn, "resync-failing",
			fmt.Sprintf("volume %d: node %d does not come in sync, and is tried again: %v", v.id, s.peer, err))
	}
	again := min(retryFirst<<min(f.times-retrySoon+1, 8), retryMax)
	if f.forgings <= 1 {
		return again // the cause may have gone, and a long pause is a long time with too few copies
	}
	return max(again, vainShare*s.vain.took)
}

// mayFit returns true if the snapshot at which the attempt has failed is deleted, or if the replica has gained more
// than an eighth of its room.
func (s *resync) mayFit() bool {
	n, w := s.v.node, s.vain
	_, room, known := n.Peer(s.peer)
	return w.snapshot != 0 && (n.pool.Snapshot(w.snapshot) == nil || known && w.room+w.room/8+roomMargin < room)
}

// news returns true if the start of this attempt is worth an event: it is the first one over its link, and the replica
// is not known to fail.
func (s *resync) news() bool {
	s.v.mu.Lock()
	defer s.v.mu.Unlock()
	f := s.v.owner.failing[s.peer]
	return !f.with(s.link) || f.link != s.link && f.times < retrySoon
}

// awaitRetry pauses after an attempt that ended with err, for the reason that setback has given. A new link ends the
// pause, because the fault may have gone with the old one. If hosts have waited for the attempt, only a new process
// does.
func (s *resync) awaitRetry(err, setback error) {
	v, n := s.v, s.v.node
	again := retryFirst
	switch {
	case errors.Is(err, ErrMedium) && setback != errNoStream:
		again = lostAgain
		v.owner.mender.givenUp.tellBlocked(fmt.Sprintf("volume %d: node %d cannot come in sync: %v", v.id, s.peer, err))
	case setback != nil:
		again = s.failed(setback)
	}
	for until := n.now().After(again); pause(n.ctx, retryFirst) && n.now() < until; {
		l := n.linkTo(s.peer)
		if s.mayFit() || l != s.link && (setback != errNoStream || l != nil && l.Incarnation != s.link.Incarnation) {
			return
		}
	}
}
