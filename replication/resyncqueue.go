package replication

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/vol"
)

// resyncsAtOnce bounds the long resyncs that one node runs at the same time: more of them would only make
// each one longer, and a volume is safe again when its own has ended.
const resyncsAtOnce = 2

// A short resync has little to copy. Its time goes into a dozen commits and round trips, one after the other, which
// many resyncs can share. So more of them run at once, also beside long ones. shortWork is 64 MiB of small writes:
// beside long queues of hosts, round trips are still a large part of such a resync.
const (
	shortWork   = 16 << 10
	shortAtOnce = 64
)

// loneWork is shortWork for a volume with one good copy: 1 GiB of small writes. While its resync waits, hosts write
// faster than usual and leave it more to do. Side by side, the last of such volumes is safe a quarter sooner.
const loneWork = 256 << 10

// resyncQueue decides which resyncs run: first the one of the volume with the fewest good copies, then
// the one with the least to do, so that most volumes are safe soonest.
type resyncQueue struct {
	active atomic.Int32
	lone   atomic.Int32 // resyncs that run for a volume with only one good copy

	scheduled, unscheduled chunkGate // for the resyncs with a schedule, and for the others

	mu       sync.Mutex
	waiting  []*turn
	turns    map[replicaOf]*turn // waiting and running ones
	ticked   Instant
	forecast forecast
}

// turn is a resync that waits in the queue or runs. Once it is added, copies and runs change by resyncQueue.change.
type turn struct {
	copies int           // copies in sync
	work   uint64        // estimated work: missing operations, or blocks
	start  chan struct{} // closed when it may run; nil: it is not in the queue
	runs   bool          // between enter and leave

	of     replicaOf
	from   vol.Seq     // where the replica stands
	origin *originWait // nil: it waits for no other resync

	// For the forecast.
	estimate func() (bytes int64, err error) // may do I/O
	bytes    atomic.Int64                    // its newest result, 1 at least; 0: none yet
	doneThen int64                           // by all resyncs of the node, when it was added
}

// replicaOf names the copy of a volume on a node.
type replicaOf struct {
	volume vol.ID
	node   NodeID
}

// originWait makes the first copy of a clone wait for the resync that brings its origin (C8), or else its parent (Y17).
type originWait struct {
	of     replicaOf
	point  vol.Seq // the operation that took the origin
	policy *policy // of the origin's volume
	seen   Instant // when that resync was last in the queue, or the wait began
}

// originPatience is how long a clone waits if its origin's resync is not in the queue. That covers a late start and the
// first pauses after a failure (Y12). A blocked resync pauses longer, so it does not hold the clones back for ever.
const originPatience = 3 * retryFirst

// awaitsOrigin returns true if another resync brings the origin of t's volume and is no less urgent, or if one is
// expected. Called with mu.
func (q *resyncQueue) awaitsOrigin(t *turn) bool {
	w := t.origin
	if w == nil {
		return false
	}
	if o := q.turns[w.of]; o != nil {
		return o.from < w.point && o.copies <= t.copies
	}
	return q.ticked < w.seen.After(originPatience) && !w.policy.inSync(w.of.node)
}

// mayJoin returns true if t may begin while so many resyncs run.
func (t *turn) mayJoin(running int32) bool {
	short := t.work <= shortWork || t.copies <= 1 && t.work <= loneWork
	return running < resyncsAtOnce || running < shortAtOnce && short
}

// before returns true if t is more urgent than o.
func (t *turn) before(o *turn) bool {
	return t.copies < o.copies || t.copies == o.copies && t.work < o.work
}

// lone returns true if t runs for a volume with only one good copy.
func (t *turn) lone() bool { return t.runs && t.copies <= 1 }

// leave ends the turn, if it has not ended yet.
func (t *turn) leave(q *resyncQueue) {
	if t.runs {
		q.change(t, func() {
			t.runs, t.start = false, nil
			delete(q.turns, t.of)
		})
		q.leave()
	}
}

// change calls f, which changes t, and keeps the count of lone resyncs right.
func (q *resyncQueue) change(t *turn, f func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	was := t.lone()
	f()
	switch is := t.lone(); {
	case is && !was:
		q.lone.Add(1)
	case was && !is:
		q.lone.Add(-1)
	}
}

// add puts t into the queue, for the next dispatch. enter must follow.
func (q *resyncQueue) add(t *turn) {
	t.start, t.doneThen = make(chan struct{}), q.forecast.running.done.Load()
	q.mu.Lock()
	if q.turns == nil {
		q.turns = map[replicaOf]*turn{}
	}
	q.waiting, q.turns[t.of] = append(q.waiting, t), t
	q.mu.Unlock()
}

// enter waits until t may run, and adds it if that has not been done. It fails when ctx ends before that. leave ends
// the turn.
func (q *resyncQueue) enter(ctx context.Context, t *turn) error {
	if t.start == nil {
		q.add(t)
	}
	select {
	case <-t.start:
		q.change(t, func() { t.runs = true })
		return nil
	case <-ctx.Done():
	}
	q.mu.Lock()
	delete(q.turns, t.of)
	at := slices.Index(q.waiting, t)
	if at >= 0 {
		q.waiting = slices.Delete(q.waiting, at, at+1)
	}
	q.mu.Unlock()
	if at < 0 {
		q.leave() // it was started at the same moment
	}
	return ctx.Err()
}

func (q *resyncQueue) leave() {
	q.active.Add(-1)
	q.dispatch()
}

// tick notes which resyncs of origins are in the queue, and dispatches.
func (q *resyncQueue) tick(now Instant) {
	q.mu.Lock()
	q.ticked = now
	for _, t := range q.waiting {
		if t.origin != nil && q.turns[t.origin.of] != nil {
			t.origin.seen = now
		}
	}
	q.mu.Unlock()
	q.dispatch()
}

// dispatch starts as many waiting resyncs as may run. It is called after all volumes have queued theirs, so
// that it can choose among them.
func (q *resyncQueue) dispatch() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		best, running := -1, q.active.Load()
		for i, t := range q.waiting {
			if t.mayJoin(running) && (best < 0 || t.before(q.waiting[best])) && !q.awaitsOrigin(t) {
				best = i
			}
		}
		if best < 0 {
			return
		}
		t := q.waiting[best]
		q.waiting = slices.Delete(q.waiting, best, best+1)
		q.active.Add(1)
		close(t.start)
	}
}

// share returns the part of an allowance that each of the running resyncs gets. Up to few of them get all of it. More
// get as much together as these would, or else one each (BOUNDED).
func share(allowance, few int, running int32) int {
	return max(1, allowance*few/max(int(running), few))
}
