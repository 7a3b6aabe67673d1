package lsfs

import (
	"sync/atomic"
	"time"
)

// gather lets a commit wait for the operations that will come in a moment, where a flush takes long.
//
// Hosts answer a finished write with the next one. So right after a commit of many operations, the first of the new
// ones arrives alone. If it is committed at once, all others wait for its flush, and each flush serves half of what the
// hosts have under way. With a flush of 2 ms, waiting some 0.2 ms for the others nearly doubles the rate.
//
// Fast flushes do not pay for this: the first operations are committed before the others have arrived. Writing the next
// commit while one is flushed was tried instead. It cost a fifth more processor time, and it made slow disks slower,
// because each flush then served a third. Commits of megabytes gained nothing by it either.
//
//	fast  -- flushes take slowFlush -->  slow: a commit waits for as many operations as were under way
//	fast  <-- they take fastFlush ----
//
// Guarded by queue.mu, except flush.
type gather struct {
	flush atomic.Int64 // moving mean of the time of a flush, ns
	slow  bool

	want  int // operations for which the next commit waits; 0: it does not wait
	had   int // queued when the wait began
	began time.Time
	most  time.Duration // the wait ends then
	timer *time.Timer

	skip  int // so many commits do not wait, because waiting did not pay
	skips int // the last value that skip began with
}

const (
	// slowFlush and fastFlush are the flush times at which commits begin and cease to wait.
	slowFlush, fastFlush = 500 * time.Microsecond, 300 * time.Microsecond
	// gatherMost bounds the wait. Hosts that are still there have answered by then.
	gatherMost = 2 * time.Millisecond
	// gatherBytes is what a commit may have without waiting for more: writing that takes as long as a flush.
	gatherBytes = 1 << 20
	// gatherSkips bounds the commits between two attempts.
	gatherSkips = 64
)

// flushed adds a flush to the mean. Only the flusher calls it, one flush at a time.
func (g *gather) flushed(took time.Duration) {
	mean := g.flush.Load()
	if mean == 0 {
		mean = int64(took)
	}
	g.flush.Store(mean + (int64(took)-mean)/8)
}

// answered begins the wait after a commit whose n operations are done, while others are queued already.
func (g *gather) answered(n, queued int) {
	flush := time.Duration(g.flush.Load())
	if g.slow && flush < fastFlush || !g.slow && slowFlush <= flush {
		g.slow = !g.slow
		g.skip, g.skips = 0, 0
	}
	if !g.slow || n <= inlineOps {
		return
	}
	if g.skip > 0 {
		g.skip--
		return
	}
	g.want, g.had, g.began, g.most = n+queued, queued, time.Now(), min(flush/2, gatherMost)
	g.timer.Reset(g.most)
}

// over ends the wait. queued is the number of operations in the queue now. Each operation that joined the commit late
// has saved about one flush. Waiting has paid if that is more time than all of them have waited.
func (g *gather) over(queued int) {
	if g.want == 0 {
		return
	}
	g.want = 0
	g.timer.Stop()
	if queued == 0 {
		return // nobody waited
	}
	saved := queued - max(g.had, 1)
	if int64(saved)*g.flush.Load() < int64(queued)*int64(time.Since(g.began)) {
		g.skips = min(2*g.skips+1, gatherSkips)
		g.skip = g.skips
	} else {
		g.skips = 0
	}
}

// gathering says whether the queued operations wait for others. Called with queue.mu.
func (s *Store) gathering() bool {
	q := &s.queue
	return q.n < q.gather.want && s.waiting.Load() < gatherBytes && !q.closed
}

// gathered is called when the time for waiting is over.
func (s *Store) gathered() {
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	// The timer may belong to a wait that has ended meanwhile.
	if q.gather.want > 0 && q.gather.most <= time.Since(q.gather.began) {
		q.gather.over(q.n)
		s.rouse()
	}
}
