package replication

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// forecast says how long the running and the waiting resyncs of a node take together (Y6). resyncQueue.mu guards it.
type forecast struct {
	running    progress      // the sum of the resyncs that run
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
	if f.left = 0; len(q.waiting) == 0 {
		f.running.pause()
		f.next = now + estimateEvery // most queues are over by then
		return
	}
	f.running.measure(now)
	if !f.estimating && f.next <= now {
		f.estimating = true
		waiting := slices.Clone(q.waiting)
		n.spawn(func() { q.estimate(waiting, n.now) })
	}
	var bytes int64
	for _, t := range q.waiting {
		if t.bytes.Load() == 0 {
			return
		}
		bytes += t.bytes.Load()
	}
	f.left = f.running.leftWith(bytes)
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

// left returns how long all resyncs take; 0: that is not known, or none waits.
func (q *resyncQueue) left() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.forecast.left
}

// estimate returns the total that the resync would have if it began now, with a replica that stands at from.
func (s *resync) estimate(from vol.Seq) (int64, error) {
	v := s.v
	c := v.localCopy()
	if c == nil {
		return 0, ErrDeleted
	}
	chunks, err := c.ChangedChunks(s.ctx, from)
	d := difference{chunks: chunks}
	v.mu.Lock()
	a := v.missed.away[s.peer]
	listed := s.covers(a, from)
	v.mu.Unlock()
	if listed {
		d.narrowByList(&v.mu, &a.changed, c.Blocks())
	}
	holes := s.takeHoles(&d, c)
	return int64(d.blocks()+len(holes)) * blockSize, err
}
