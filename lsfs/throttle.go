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
// nanoseconds of waiting, where cost is the time that freeing a byte has taken lately. At x = 1/2 operations run as
// fast as the cleaner. Below that the cleaner gains, above it operations do, so the two find a balance without a sudden
// stop. Metadata pages that wait for a checkpoint throttle operations in the same way. While cleaner and checkpoints
// keep up, operations do not wait.
//
// Operations wait between batches and not inside one. The committing role is free meanwhile, so moves of the cleaner
// and the cuts of checkpoints go on.
type throttle struct {
	debt    time.Duration // waiting time that is owed; belongs to the committing role
	until   atomic.Int64  // monotonic ns before which no operation is taken; 0: none
	timer   *time.Timer
	cost    atomic.Int64 // ns that freeing a KiB takes
	freed   int64        // bytes that were freed after since
	since   time.Time
	started time.Time
}

const (
	// throttleLeast is the shortest wait: a timer alone takes some 0.1 ms.
	throttleLeast = time.Millisecond
	// throttleMost bounds the wait of one batch for the cleaner and for checkpoints.
	throttleMost = 20 * time.Millisecond
	// flashMost is the bound for flashDebt: the largest batch then goes at 40 MiB/s, slower than any capacity disk.
	flashMost = 100 * time.Millisecond
	// costFirst is the cost before anything was measured: 200 MB/s. costMost is 4 MB/s.
	costFirst, costMost = 5 * 1024, 256 * 1024
)

func (p *throttle) init(wake func()) {
	p.started = time.Now()
	p.cost.Store(costFirst)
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
	p.debt += r.cleanerDebt(n + pages*format.PageSize)
	dirty := r.state.pg.DirtyPages() + r.cut.Left()
	if start := r.dirtyLate; start < dirty {
		owed := float64(p.cost.Load()) / 1024 * float64(pages*format.PageSize) * float64(dirty-start) / float64(
			max(r.dirtyHard-dirty, (r.dirtyHard-start)/64))
		p.debt += time.Duration(owed)
	}
	flash := r.flashDebt(n)
	if p.debt += flash; p.debt < throttleLeast {
		p.debt -= p.debt / 8 // a debt too small to wait for fades
		return
	}
	wait := min(p.debt, max(throttleMost, flash))
	p.debt = 0
	r.stats.throttledNanos.Add(int64(wait))
	p.until.Store(int64(time.Since(p.started) + wait))
	p.timer.Reset(wait)
}

// cleanerDebt is the waiting time that n written bytes owe to the cleaner.
func (r *room) cleanerDebt(n int64) time.Duration {
	size := int64(r.state.segs.Bytes)
	free, span := r.freeBytes()-int64(r.reserve())*size, int64(r.span())*size
	if span <= free {
		return 0
	}
	cost := float64(r.throttle.cost.Load()) / 1024
	return time.Duration(cost * float64(n) * float64(span-free) / float64(max(free, span/64)))
}

// flashShort says whether operations are throttled until demotion has made room on flash.
func (r *room) flashShort() bool {
	return r.state.segs.FreeOf(disks.Flash) < r.flashSpan.Load() && !r.state.doubts.low.Load()
}

// flashDebt is the waiting time that n bytes of log owe to demotion. Without it the log would go on to a capacity disk,
// where each commit takes a turn of the disk and keeps demotion from writing in order. The last quarter of the
// span is kept for the pages of checkpoints.
func (r *room) flashDebt(n int64) time.Duration {
	if !r.flashShort() {
		return 0
	}
	span, free := float64(max(r.flashSpan.Load(), 1)), float64(r.state.segs.FreeOf(disks.Flash))
	return min(time.Duration(costFirst/1024*float64(n)*max(span-free, 0)/max(free-span/4, span/64)), flashMost)
}

// gave notes that segments became free, and updates the cost of a byte.
func (r *room) gave(segments int) {
	p := &r.throttle
	now := time.Now()
	p.freed += int64(segments) * int64(r.state.segs.Bytes)
	took := now.Sub(p.since)
	if p.freed == 0 || took < 10*time.Millisecond {
		return
	}
	if r.low() && took < 10*time.Second {
		// The time since the last call shows the speed of the cleaner only while the cleaner works.
		was, is := p.cost.Load(), took.Nanoseconds()*1024/p.freed
		p.cost.Store(min(max((3*was+is)/4, 256), costMost))
	}
	p.freed, p.since = 0, now
}
