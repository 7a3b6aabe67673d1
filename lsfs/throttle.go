package lsfs

import (
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// throttle delays operations before free space runs out, so that they never have to stop. x is the free part of the
// span: 1 with reserve + span free segments, 0 when only the reserve is left. Each byte of an operation then costs
//
//	cost × (1-x) / x
//
// nanoseconds of waiting, where cost is the time that the cleaner has taken lately to gain a byte. At x = 1/2
// operations run as fast as the cleaner. Below that the cleaner gains, above it operations do, so the two find a
// balance without a sudden stop. Metadata pages that wait for a checkpoint throttle operations in the same way, and so
// does a lack of flash. While cleaner, checkpoints and demotion keep up, operations do not wait.
//
// Operations wait between batches and not inside one. The committing role is free meanwhile, so moves of the cleaner
// and the cuts of checkpoints go on.
type throttle struct {
	// These two belong to the committing role.
	debt  time.Duration // waiting time that is owed
	price float64       // ns that each byte of the last batch owed to the cleaner

	until   atomic.Int64 // monotonic ns before which no operation is taken; 0: none
	timer   *time.Timer
	started time.Time
	cost    cleanCost
}

const (
	// throttleLeast is the shortest wait: a timer alone takes some 0.1 ms.
	throttleLeast = time.Millisecond
	// cleanerStep is the longest wait that a batch should owe to the cleaner: batches get shorter instead. So hosts can
	// be slowed to any rate, and still see progress. If they outran the cleaner they would reach the reserve, where it
	// gains a fraction of its usual rate. cleanerMost bounds the wait of a batch that owes more all the same.
	cleanerStep, cleanerMost = 100 * time.Millisecond, 500 * time.Millisecond
	// cleanerShare: hosts keep one part in so many of the cleaner's rate. Repairs and drains may hold x near 0.
	cleanerShare = 16
	// pagesMost is the bound for pagesDebt. If that is not enough, operations stop (overloaded).
	pagesMost = 20 * time.Millisecond
	// flashStep is the bound for flashDebt: the largest batch then goes at 40 MiB/s. Holding hosts back further right
	// away was tried, and doubled their p99. But reads may leave demotion less than that rate, and the log would wait
	// behind them too. So in the last quarter of the span the bound grows, to flashSteps times as much.
	flashStep, flashSteps = 100 * time.Millisecond, 5
	// costUsual is the nanoseconds for a byte where nothing is measured: 200 MB/s. costMost is 1 MB/s.
	costUsual, costMost = 5, 1000
)

func (p *throttle) init(wake func()) {
	p.started = time.Now()
	p.cost.note(costUsual*1024, 1024)
	p.timer = time.AfterFunc(time.Hour, wake)
	p.timer.Stop()
}

// paused says whether operations wait to pay their debt.
func (r *room) paused() bool {
	until := r.throttle.until.Load()
	return until != 0 && time.Since(r.throttle.started) < time.Duration(until)
}

// charge adds the waiting time that a batch owes for its n bytes, and for the pages that it made dirty. When enough is
// owed, the wait begins.
func (r *room) charge(n int64, pages int64) {
	p := &r.throttle
	owed := r.cleanerDebt(n + pages*format.PageSize)
	p.price = float64(owed) / float64(n)
	p.debt += min(owed, cleanerMost) + r.pagesDebt(pages) + r.flashDebt(n)
	if p.debt < throttleLeast {
		p.debt -= p.debt / 8 // a debt too small to wait for fades
		return
	}
	wait := p.debt
	p.debt = 0
	r.stats.throttledNanos.Add(int64(wait))
	p.until.Store(int64(time.Since(p.started) + wait))
	p.timer.Reset(wait)
}

// affords returns how many of so many bytes the next batch should have.
func (p *throttle) affords(bytes int64) int64 {
	if p.price*float64(bytes) <= float64(cleanerStep) {
		return bytes
	}
	return int64(float64(cleanerStep) / p.price)
}

// cleanerDebt is the waiting time that n written bytes owe to the cleaner.
func (r *room) cleanerDebt(n int64) time.Duration {
	size := int64(r.state.segs.Bytes)
	free, span := r.freeBytes()-int64(r.reserve())*size, int64(r.span())*size
	if span <= free {
		return 0
	}
	return time.Duration(r.throttle.cost.of(n) * float64(span-free) / float64(max(free, span/cleanerShare)))
}

// pagesDebt is the waiting time that so many newly dirty pages owe to checkpoints.
func (r *room) pagesDebt(pages int64) time.Duration {
	dirty, start := r.state.pg.DirtyPages()+r.cut.Left(), r.dirtyLate
	if dirty <= start {
		return 0
	}
	left := max(r.dirtyHard-dirty, (r.dirtyHard-start)/64, 1)
	owed := costUsual * float64(pages*format.PageSize) * float64(dirty-start) / float64(left)
	return min(time.Duration(owed), pagesMost)
}

// flashShort says whether operations are throttled until demotion has made room on flash.
func (r *room) flashShort() bool {
	return r.state.segs.FreeOf(disks.Flash) < r.flashSpan.Load() && !r.state.doubts.low.Load()
}

// flashDebt is the waiting time that n bytes of log owe to demotion. Without it the log would go on to a capacity disk,
// where each commit takes a turn of the disk and keeps demotion from writing in order. The last quarter of the
// span is meant for the pages of checkpoints.
func (r *room) flashDebt(n int64) time.Duration {
	if !r.flashShort() {
		return 0
	}
	span, free := float64(max(r.flashSpan.Load(), 1)), float64(r.state.segs.FreeOf(disks.Flash))
	owed := costUsual * float64(n) * max(span-free, 0) / max(free-span/4, span/64)
	steps := max(1, min(span/4/free, flashSteps))
	return time.Duration(min(owed, steps*float64(flashStep)))
}

// cleanCost is the time that the cleaner takes to gain a byte, over its last segments. The times at which segments
// become free do not show it: checkpoints free them in bursts.
type cleanCost struct {
	nanos, bytes float64      // sums; only the cleaner's goroutine uses them
	perKiB       atomic.Int64 // ns
}

// costFading is the weight that earlier segments keep at each new one.
const costFading = 31.0 / 32

// note counts a segment: the time since the one before, and its garbage.
func (c *cleanCost) note(took time.Duration, gained int64) {
	c.nanos = c.nanos*costFading + float64(took)
	c.bytes = c.bytes*costFading + float64(gained)
	c.perKiB.Store(int64(1024 * min(max(c.nanos/c.bytes, 0.25), costMost)))
}

// of returns the nanoseconds for n bytes.
func (c *cleanCost) of(n int64) float64 { return float64(c.perKiB.Load()) / 1024 * float64(n) }
