package replication

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// forecast says how long the running and the waiting resyncs of a node take together (Y6). resyncQueue.mu guards it,
// except for the counters.
type forecast struct {
	running    progress      // the sum of the resyncs that run
	waiting    atomic.Int64  // bytes of the resyncs that wait, as far as they are estimated
	left       time.Duration // 0: not known
	estimating bool          // a goroutine looks at the resyncs that wait
	next       Instant       // when it may do so again
}

// Estimates read the versions of all volumes that wait. So they are made at most once in estimateEvery, and take one
// part in estimateShare of the time.
const (
	estimateEvery = Instant(2 * time.Second)
	estimateShare = 20
)

// forecastResyncs updates the forecast. It is called with each tick.
func (n *Node) forecastResyncs(now Instant) {
	q := &n.resyncs
	q.mu.Lock()
	defer q.mu.Unlock()
	f := &q.forecast
	if f.left = 0; len(q.waiting) == 0 && q.active.Load() == 0 {
		f.running.pause()
	} else {
		f.running.measure(now)
	}
	if len(q.waiting) == 0 {
		f.next = now + estimateEvery // most queues are over by then
	} else if !f.estimating && f.next <= now {
		f.estimating = true
		waiting := slices.Clone(q.waiting)
		n.spawn(func() { q.estimate(waiting, n.now) })
	}
	bytes, known := int64(0), true
	for _, t := range q.waiting {
		estimated := t.bytes.Load()
		bytes, known = bytes+estimated, known && estimated > 0
	}
	f.waiting.Store(bytes)
	if known {
		f.left = f.running.leftWith(bytes)
	}
}

// backlog returns the work of all resyncs since t was added: the part that is done, and all of it, with that of the
// resyncs that wait. It takes no lock.
func (q *resyncQueue) backlog(t *turn) (done, total int64) {
	f := &q.forecast
	return f.running.done.Load() - t.doneThen, f.running.total.Load() + f.waiting.Load() - t.doneThen
}

// estimate finds out how much resyncs have to do.
func (q *resyncQueue) estimate(turns []*turn, now func() Instant) {
	began := now()
	for _, t := range turns {
		if bytes, err := t.estimate(); err == nil {
			t.bytes.Store(max(bytes, 1))
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.forecast.estimating, q.forecast.next = false, began+max(estimateEvery, estimateShare*(now()-began))
}

// leftOf returns the time left of a resync; 0: not known. For a waiting resync it is the time until all resyncs are
// done. A running resync ends no later, because it gets faster when others end. So its own speed says too little until
// that of all is known. Called with mu of the volume.
func (q *resyncQueue) leftOf(p *progress) time.Duration {
	q.mu.Lock()
	all, measured := q.forecast.left, q.forecast.running.speed > 0
	q.mu.Unlock()
	if !measured {
		return 0
	}
	if own := p.left(); p.total.Load() > 0 && (all == 0 || own < all) {
		return own
	}
	return all
}

// estimate returns the total that the resync would have if it began now, with a replica that stands at from.
func (s *resync) estimate(from vol.Seq) (int64, error) {
	v := s.v
	c := v.localCopy()
	if c == nil {
		return 0, ErrDeleted
	}
	chunks, err := v.changedSince(s.ctx, c, from)
	d := difference{chunks: chunks}
	v.mu.Lock()
	a := v.missed.away[s.peer]
	listed := s.covers(a, from)
	v.mu.Unlock()
	if listed {
		d.narrowByList(&v.mu, &a.changed, c.Blocks())
	}
	holes := s.takeHoles(&d, c)
	clones := s.takeClones(&d, from, nil)
	return d.work(holes, clones) + s.missedWork(c, from).sum(), err
}
