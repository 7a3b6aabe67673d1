package lsfs

import (
	"sync/atomic"
	"time"
)

// gather lets a commit wait for the operations that will come in a moment.
//
// Hosts answer a finished write with the next one. So right after a commit, the first of the new writes arrives alone.
// If it is committed at once, all others wait for its flush, and each flush serves half of what the hosts have under
// way. With a flush of 2 ms, waiting some 0.2 ms for the others nearly doubles the rate.
//
// Writing the next commit while one is flushed was tried instead. It cost a fifth more processor time, and it made slow
// disks slower, because each flush then served a third. Commits of megabytes gained nothing by it either.
//
//	idle  -- expect -->  expecting  -- holds -->  waiting  -- over -->  idle
//
// Guarded by queue.mu, except flush.
type gather struct {
	flush atomic.Int64 // moving mean of the time of a flush, ns

	want   int           // operations that the next commit should have; 0: idle
	had    int           // queued when the wait began; 0: it has not begun
	since  time.Time     // the last change of state
	limit  time.Duration // of the wait
	timer  *time.Timer
	profit profit
}

const (
	// With flushes below fastFlush no commit waits: one late timer would cost the gain of dozens.
	fastFlush = 50 * time.Microsecond
	// From slowFlush on, waking another goroutine costs a write little.
	slowFlush = 500 * time.Microsecond
	// commitWork is the processor time of a commit of one block, with its wake-ups and acknowledgements.
	commitWork = 100 * time.Microsecond
	// gatherMost bounds the wait. Hosts that are still there have answered by then.
	gatherMost = 2 * time.Millisecond
	// timerLate is how late a timer may fire: an idle Go runtime sleeps whole milliseconds.
	timerLate = time.Millisecond
	// gatherBytes is the length from which on a commit does not wait for more.
	gatherBytes = 1 << 20
	// byteTime is about what a byte takes from its host to the disk. With 3 ns, 32 writes of 8 KiB lose up to 5 %.
	byteTime = 5 * time.Nanosecond
)

// flushed adds a flush to the mean. Only the flusher calls it, one flush at a time.
func (g *gather) flushed(took time.Duration) {
	mean := g.flush.Load()
	if mean == 0 {
		mean = int64(took)
	}
	g.flush.Store(mean + (int64(took)-mean)/8)
}

func (g *gather) mean() time.Duration { return time.Duration(g.flush.Load()) }

func (g *gather) slow() bool { return slowFlush <= g.mean() }

// cost is the time that an operation saves if it need not wait for another commit.
func (g *gather) cost() time.Duration { return g.mean() + min(g.mean(), commitWork) }

// expect is called after a flush, with the operations and stored bytes of that commit and of the queue.
func (g *gather) expect(ops int, bytes int64) {
	if shortCommit < bytes && g.mean() < time.Duration(bytes)*byteTime {
		return // so much is faster in turns: one part is transferred while the other is stored
	}
	if ops > 1 && fastFlush <= g.mean() && g.profit.allows(g.cost()) {
		g.want, g.since = ops, time.Now()
	}
}

// holds says whether so many queued operations, with so many stored bytes, wait for others. The first yes begins the
// wait. So the way to the hosts and back may take longer than the limit, if their answers come close together.
func (g *gather) holds(queued int, bytes int64) bool {
	if g.want <= queued || gatherBytes <= bytes {
		return false
	}
	if g.had > 0 {
		return true
	}
	now := time.Now()
	if gatherMost < now.Sub(g.since) {
		return false // it is no answer to the last commit
	}
	// The limit is shorter than a commit: the missing hosts may wait for a commit of the other node.
	g.had, g.since, g.limit = queued, now, min(g.cost()*3/4, gatherMost)
	g.timer.Reset(g.limit)
	return true
}

// expired says whether a wait has reached its limit.
func (g *gather) expired() bool { return g.had > 0 && g.limit <= time.Since(g.since) }

// over ends the wait, with so many operations in the queue. Those that came late have saved a commit, and all are
// committed later by the length of the wait.
func (g *gather) over(queued int) {
	if g.had > 0 {
		g.timer.Stop()
		cost := max(g.cost(), fastFlush)
		waited := min(time.Since(g.since), g.limit+timerLate) // the rest has other causes
		gain := float64(queued-g.had)/float64(queued) - float64(waited)/float64(cost)
		if queued < g.want && g.limit <= waited {
			gain -= expiryLoss
		}
		g.profit.add(gain, cost)
	}
	g.want, g.had = 0, 0
}

// profit keeps commits from waiting for hosts that do not answer at once. It judges a run of waits, because the first
// ones only bring hosts and mirrors into step.
type profit struct {
	balance float64       // time that the run has saved each host, in commits
	pause   int           // commits that do not wait after the last run
	rest    time.Duration // of the pause, as the cost of commits: it ends sooner if flushes become slower
}

const (
	// expiryLoss is charged for a wait that reaches its limit. Hosts that write at random moments would else seem to
	// lose nothing, and be waited for again and again.
	expiryLoss = 0.5
	// A run ends when it has lost lossMost. It keeps at most gainMost for later losses.
	lossMost, gainMost = 2, 4
	// pauseMost bounds the commits between two runs. Runs in vain then cost about 1 % of the time.
	pauseMost = 256
)

// allows counts a commit of this cost, and says whether it may wait.
func (p *profit) allows(cost time.Duration) bool {
	p.rest = max(p.rest-cost, 0)
	return p.rest == 0
}

// add records the gain of a wait, in commits of this cost. A loss is negative.
func (p *profit) add(gain float64, cost time.Duration) {
	switch p.balance += gain; {
	case gainMost <= p.balance:
		*p = profit{balance: gainMost}
	case p.balance < -lossMost:
		pause := min(4*(p.pause+1), pauseMost)
		*p = profit{pause: pause, rest: time.Duration(pause) * cost}
	}
}

// expectAnswers is called before the operations of a batch are completed. Afterwards the queue may have the next
// writes of their hosts, and these would count twice.
func (s *Store) expectAnswers(b *batch) {
	if b.n == 0 || b.relaxed {
		return // nothing was flushed
	}
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	q.gather.expect(len(b.ops)+q.n, b.bytes+s.waiting.Load())
}

// gathering says whether the queued operations wait for others. Called with queue.mu, while there are some.
func (s *Store) gathering() bool {
	q := &s.queue
	return !q.closed && q.gather.holds(q.n, s.waiting.Load())
}

// gathered is called by the timer, which may belong to a wait that has ended meanwhile.
func (s *Store) gathered() {
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.gather.expired() {
		q.gather.over(q.n)
		s.rouse()
	}
}
