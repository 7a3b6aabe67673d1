package lsfs

import (
	"math"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// cleaner frees space: it chooses segments, has the mover empty them, and asks for the checkpoints that carry them
// through quarantine.
//
// It works ahead of need. It cleans at full speed while so few segments are free that operations are throttled
// (throttle.go), and at half speed until somewhat more are free (levels.goal). Beyond that it cleans for a part of each
// tick, when the store is idle or garbage comes near its bound (cleanAhead).
type cleaner struct {
	mover
	store      cleanStore
	doubts     *doubts
	shortage   *shortage
	garbageMax int64 // percent of the pool

	urgent []func() (more bool) // other work for the mover, done while enough segments are free
	timed  []func()             // work that is done at each tick

	mu    sync.Mutex
	halt  chan struct{}
	ended bool

	// Guarded by turn.
	choice  []victim // best first
	choices time.Time

	// Used by the cleaner's goroutine only.
	stall   stall
	ops     int64 // operations at the last tick
	ahead   time.Time
	dead    int32 // segments that only wait for checkpoints, at the last count
	held    bool  // some of them waited for readers too
	counted time.Time
	took    time.Duration // duration of a scan of all segments
}

// cleanStore is what choosing segments needs of the store.
type cleanStore interface {
	levels() levels
	roomToClean(n uint32) bool
	roomForBlocks(pages int64) bool
	movedPages(live int64) int64
	reclaimable() bool
	Room() Room
	checkpoints() (cuts, done uint64)
	askCheckpoint()
	checkpoint() error
	clock() uint64
	setFull(full bool) (news bool)
	wake()
}

// victim is a segment that is worth cleaning.
type victim struct {
	segment uint32
	score   float64
}

func (c *cleaner) stopNow() {
	c.mu.Lock()
	if !c.ended {
		close(c.halt)
	}
	c.ended = true
	c.mu.Unlock()
	c.shortage.raise()
}

func (c *cleaner) stopped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended
}

func (c *cleaner) loop() {
	tick := time.NewTicker(cleanTick)
	defer tick.Stop()
	defer c.free()
	for {
		ticked := false
		select {
		case <-c.shortage.signal:
		case <-tick.C:
			ticked = true
		}
		for c.may() && c.step() {
		}
		for _, f := range c.urgent {
			if c.may() && f() {
				c.shortage.raise()
				break
			}
		}
		if c.stopped() {
			return
		}
		if c.doubts.low.Load() {
			c.full(c.store.levels().short()) // operations fail instead of waiting
		}
		if ticked && c.may() {
			c.tryUnread()
			c.cleanAhead()
			for _, f := range c.timed {
				f()
			}
		}
	}
}

// may says whether the cleaner may work. It must not while reference counts are in doubt: no segment is freed then,
// and moves only take space.
func (c *cleaner) may() bool {
	return c.core.Failure() == nil && !c.stopped() && !c.doubts.low.Load()
}

// The cleaner tries segments again that a device could not read: after unreadAgain, and after unreadShare times as long
// as the failed reads took. It frees no space while it waits for them.
const unreadAgain, unreadShare = time.Minute, 20

// tryUnread allows the cleaning of segments that a device could not read a while ago: a cable may have been loose.
func (c *cleaner) tryUnread() {
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.unread.IsZero() || time.Now().Before(c.unread) {
		return
	}
	c.unread = time.Time{}
	var list []*disks.Segment
	for _, seg := range c.segs.Scan() {
		if seg.Unread() {
			list = append(list, seg)
		}
	}
	c.segs.Change(func() {
		for _, seg := range list {
			seg.Retry()
		}
	})
}

// coming is the number of segments that checkpoints alone will free. If counting takes long, it returns the previous
// count for a while.
func (c *cleaner) coming() int32 {
	start := time.Now()
	if start.Sub(c.counted) < 10*c.took {
		return c.dead
	}
	c.dead, c.held = 0, false
	for _, seg := range c.segs.Scan() {
		if seg.Returning() {
			c.dead++
			c.held = c.held || seg.Detained()
		}
	}
	c.counted = time.Now()
	c.took = c.counted.Sub(start)
	return c.dead
}

// step does the most urgent work for free space: it cleans the best segment, or has a checkpoint taken that frees
// cleaned ones. It says whether to go on.
func (c *cleaner) step() bool {
	l := c.store.levels()
	if !l.short() || l.ops != c.stall.ops {
		c.stall.begin(l.ops)
	}
	if !l.short() {
		c.full(false)
	}
	if l.free >= l.goal() {
		return false
	}
	coming := c.coming()
	if coming >= max(l.span/2, 1) {
		c.store.askCheckpoint() // clean on while it is written
	}
	if l.free+coming < l.goal() && c.stall.mayClean(coming) {
		if n, ok := c.victim(l.free < l.reserve+l.span/4); ok && c.store.roomToClean(n) {
			start := time.Now()
			c.empty(n, toClean)
			c.dead++ // an estimate until coming counts again
			c.stall.cleaned++
			if l.free > l.reserve+l.span {
				c.rest(time.Since(start))
			}
			return true
		}
	}
	if coming == 0 && !c.store.levels().short() {
		return false
	}
	// Only checkpoints can free space now.
	if c.store.checkpoint() != nil {
		return false
	}
	c.counted = time.Time{}
	c.store.wake()
	if l = c.store.levels(); c.stall.gained(l.spare) || !l.short() {
		c.full(false)
		return true
	}
	if c.stall.hopeless(c.store.reclaimable()) {
		c.full(true)
		return false
	}
	if c.held && c.stall.idle > tightRounds {
		c.rest(cleanTick) // a slow read outlasts any number of empty checkpoints
	}
	return true
}

// rest leaves the devices and processors to operations for as long as the work took.
func (c *cleaner) rest(worked time.Duration) {
	t := time.NewTimer(min(worked, cleanTick))
	defer t.Stop()
	select {
	case <-t.C:
	case <-c.halt:
	}
}

// cleanAhead runs at each tick. It cleans for half of the tick when garbage comes near its bound, for nearly all of
// it when garbage is above the bound, and for a quarter when no operation came since the last tick.
func (c *cleaner) cleanAhead() {
	l := c.store.levels()
	idle, why := l.ops == c.ops, toClean
	if l.ops-c.ops > coldOps {
		why = toKeepUp
	}
	c.ops = l.ops
	// With millions of segments a scan takes a while, so it is done less often.
	if time.Since(c.ahead) < 20*c.took {
		return
	}
	c.ahead = time.Now()
	r := c.store.Room()
	bound := r.Size / 100 * c.garbageMax
	aim := bound - bound/8 // leaves room for the garbage that operations make meanwhile
	over := aim < r.Garbage
	ample := l.goal() + 2*l.span // free segments
	if !over && (!idle || l.free >= ample) {
		return
	}
	coming := c.coming()
	dead := r.Garbage - int64(coming)*int64(c.segs.Bytes)
	if !over && l.free+coming >= ample || over && dead < aim {
		return // checkpoints will free enough
	}
	part := cleanTick / 4
	switch {
	case bound < dead:
		part = cleanTick * 7 / 8
	case over:
		part = cleanTick / 2
	}
	for start := time.Now(); time.Since(start) < part; {
		n, ok := c.victim(false)
		if !ok || !c.may() || !c.store.roomToClean(n) {
			return
		}
		c.empty(n, why)
		c.dead++
		if over && c.store.Room().Garbage < aim {
			break
		}
	}
	if over && c.dead >= max(l.span/4, 1) {
		c.store.askCheckpoint() // clean segments count as garbage until two checkpoints are durable
	}
}

// full records whether the pool is full, that is, whether the cleaner finds nothing to free.
func (c *cleaner) full(full bool) {
	if c.store.setFull(full) && full {
		c.news.Warn("the pool is full: the cleaner finds no space to free")
		c.news.event(Event{Code: "no-space", Text: "the pool is full: writes of new data fail"})
	}
}

const (
	// victimsMax is how many victims one scan of all segments chooses.
	victimsMax = 16
	// victimsLast is how long a choice is valid: meanwhile other segments lose live blocks.
	victimsLast = time.Second
	// usedMax is the largest part of a segment that may be live for cleaning to pay; usedNeed is the same when space
	// is short.
	usedMax, usedNeed = 0.9, 0.98
)

// victim chooses a segment. With need, it is the one whose cleaning frees the most space after the cost of the moves.
// Otherwise it is the one with the best ratio of freed space, weighted by its age, to moved bytes: old data is not
// overwritten soon, so free space from it is worth more.
//
// The age counts by its fourth root. With its full weight, as log-structured file systems with one stream have it,
// uniform overwriting at 90 % moves twice the bytes, and skewed overwriting no fewer: the streams already keep old
// and young data apart. Counting the pages that moves change was tried and lost: the cleaner then moves more pages than
// it spares.
func (c *cleaner) victim(need bool) (n uint32, ok bool) {
	c.turn.Lock()
	defer c.turn.Unlock()
	_, done := c.store.checkpoints()
	if now := time.Now(); len(c.choice) == 0 || need || victimsLast < now.Sub(c.choices) {
		c.choose(need, done)
		c.choices = now
	}
	n = format.NoSegment
	c.segs.Inspect(func() {
		for len(c.choice) > 0 && !ok {
			first := c.choice[0].segment
			c.choice = c.choice[1:]
			if ok = c.segs.At(first).Cleanable(done); ok {
				n = first
			}
		}
	})
	return n, ok
}

// choose lists the best victims. While no block can be moved it lists only segments without blocks: cleaning those is
// the way to make that room.
func (c *cleaner) choose(need bool, done uint64) {
	if cap(c.choice) != victimsMax {
		c.choice = make([]victim, 0, victimsMax)
	}
	c.choice = c.choice[:0]
	size, clock := float64(c.segs.Bytes), float64(c.store.clock())
	blocks := c.store.roomForBlocks(0)
	for n, seg := range c.segs.Scan() {
		if !seg.Cleanable(done) || !blocks && seg.Live() > 0 {
			continue
		}
		used := c.moveCost(seg) / size
		if need && used > usedNeed || !need && used > usedMax {
			continue
		}
		score := 1 - used - float64(pageBytes(c.store.movedPages(int64(seg.Live()))))/size
		if !need {
			age := max(clock-float64(seg.Written()), 0) + 1
			score = (1 - used) / (1 + used) * math.Sqrt(math.Sqrt(age))
		}
		c.offer(victim{n, score})
	}
}

// moveCost is the number of bytes that the live content of a segment takes at its new place. Each commit of pages has a
// page for its header and one for parity, so moving a segment full of pages frees nothing.
func (c *cleaner) moveCost(seg *disks.Segment) float64 {
	together := float64(min(pagesPerCommit, c.segs.Bytes/format.PageSize-2))
	return float64(seg.Live()) + float64(seg.Pages())*(together+2)/together
}

// offer adds v to the list if it is among the best victims. The best comes first.
func (c *cleaner) offer(v victim) {
	at := len(c.choice)
	for at > 0 && c.choice[at-1].score < v.score {
		at--
	}
	if at == victimsMax {
		return
	}
	if len(c.choice) < victimsMax {
		c.choice = append(c.choice, victim{})
	}
	copy(c.choice[at+1:], c.choice[at:])
	c.choice[at] = v
}
