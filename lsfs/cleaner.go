package lsfs

import (
	"fmt"
	"slices"
	"sync"
	"time"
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
	cost       *cleanCost
	garbageMax int64 // percent of the pool

	// Other work for the mover.
	demote func() (more bool) // keeps room for the log on flash, in turn with all other work
	drain  func() (more bool) // empties disks that leave
	tier   func() (more bool) // brings blocks back to flash, while drain has nothing to do
	tell   func()             // says why drains are stuck
	timed  []func()           // done at each tick

	mu    sync.Mutex
	halt  chan struct{}
	ended bool

	victims victims // guarded by turn

	// Used by the cleaner's goroutine only.
	crew  crew
	stall stall
	last  time.Time // when clean last returned, or catchUp began
	vain  int       // checkpoints since a segment was emptied or became free
	ops   int64     // operations at the last tick
	ahead time.Time // cleanAhead does nothing earlier
	taken []uint32  // segments that cleanAhead has emptied, until they are free or returning
}

// cleanStore is what the cleaner needs of the store.
type cleanStore interface {
	levels() levels
	roomToClean(n uint32) bool
	frees() bool
	reclaimable() bool
	Room() Room
	askCheckpoint()
	checkpoint() error
	setFull(full bool) (news bool)
	wake()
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

// cleanTick is how often the cleaner looks by itself.
const cleanTick = 200 * time.Millisecond

func (c *cleaner) loop() {
	tick := time.NewTicker(cleanTick)
	defer tick.Stop()
	defer c.crew.close()
	for {
		ticked := false
		select {
		case <-c.shortage.signal:
		case <-tick.C:
			ticked = true
		}
		c.catchUp()
		if c.may() && c.demote() {
			c.shortage.raise()
		}
		if c.may() && c.drain() || c.may() && c.tier() {
			c.shortage.raise()
		}
		if c.stopped() {
			return
		}
		c.tell()
		if c.doubts.low.Load() {
			c.full(c.store.levels().short()) // operations fail instead of waiting
		}
		if ticked && c.may() {
			c.cleanAhead()
			for _, f := range c.timed {
				f()
			}
		}
	}
}

// drainTurn is the number of the cleaner's steps for each step of a drain. In a full pool they free about two segments,
// so hosts keep half of that room.
const drainTurn = 8

// catchUp cleans until enough segments are free. Busy hosts may prevent that, so demotion and drains get turns.
func (c *cleaner) catchUp() {
	c.last = time.Now()
	for steps := 1; c.may() && c.step(); steps++ {
		if c.store.levels().short() {
			continue
		}
		if c.demote(); drainTurn <= steps {
			steps = 0
			c.drain()
		}
	}
}

// may says whether the cleaner may work. It must not while reference counts are in doubt: no segment is freed then,
// and moves only take space.
func (c *cleaner) may() bool {
	return c.core.Failure() == nil && !c.stopped() && !c.doubts.low.Load()
}

// step does the most urgent work for free space: it cleans the best segment, or has a checkpoint taken that frees
// cleaned ones. It says whether to go on.
func (c *cleaner) step() bool {
	outageEnded := c.outage.ends()
	l := c.store.levels()
	c.unread.retry(c.segs, l, outageEnded) // in each step: beside busy hosts the cleaner may reach no tick
	if !l.short() || c.stall.over(l.ops, c.segs.Data(), int64(c.segs.Bytes)) {
		c.stall.begin(l.ops)
	}
	if l.short() {
		c.crew.wait() // else a round would end before its work
	} else {
		c.full(false)
	}
	if l.free >= l.goal() {
		return false
	}
	coming := c.segs.Returning()
	if c.stall.rests(supply{l.free, coming}) {
		return false
	}
	if coming >= l.enoughComing() {
		c.store.askCheckpoint() // clean on while it is written
	}
	if l.free+coming < l.goal() && c.stall.mayClean(coming) {
		if n, ok := c.victim(l.free < l.reserve+l.span/4); ok && c.store.roomToClean(n) {
			c.clean(n, l)
			return true
		}
	}
	if !c.store.frees() && !c.store.levels().short() {
		return false
	}
	return c.endRound()
}

// clean empties a segment. At full speed it measures what the room costs: that includes the waits for checkpoints and
// the turns of other work since the last segment.
func (c *cleaner) clean(n uint32, l levels) {
	var used uint32
	c.segs.Inspect(func() { used = c.segs.At(n).Used() })
	start := time.Now()
	c.crew.empty(n, toClean)
	c.stall.cleaned++
	c.vain = 0
	if l.low() {
		c.cost.note(time.Since(c.last), int64(c.segs.Bytes-used))
	}
	if l.free > l.reserve+l.span {
		c.rest(time.Since(start))
	}
	c.last = time.Now()
}

// endRound waits for a checkpoint, because only that can free space now. It says whether to go on.
func (c *cleaner) endRound() bool {
	before := c.segs.Free()
	if c.store.checkpoint() != nil {
		return false
	}
	c.store.wake()
	if c.vain++; before < c.segs.Free() {
		c.vain = 0
	} else if c.vain > tightRounds && c.segs.Detained() {
		c.rest(cleanTick) // a slow read outlasts any number of empty checkpoints
	}
	l := c.store.levels()
	if !l.short() {
		c.stall.begin(l.ops)
	}
	if c.stall.gained(l.spare) {
		c.full(c.stall.gaveUp())
		return true
	}
	if c.stall.hopeless(c.store.reclaimable()) {
		c.stall.rest(supply{l.free, c.segs.Returning()}, c.segs.Data(), c.segs.Detained())
		c.full(true)
		return false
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
	if time.Now().Before(c.ahead) {
		return
	}
	r := c.store.Room()
	bound := r.Size / 100 * c.garbageMax
	aim := bound - bound/8 // leaves room for the garbage that operations make meanwhile
	over := aim < r.Garbage
	ample := l.goal() + 2*l.span // free segments
	if !over && (!idle || l.free >= ample) {
		return
	}
	// Emptied segments count as garbage until two checkpoints are durable, so the aim is judged without them.
	coming := c.segs.Returning() + c.leaving()
	dead := func() int64 { return c.store.Room().Garbage - int64(coming)*int64(c.segs.Bytes) }
	enough := func() bool { return over && dead() < aim || !over && c.store.levels().free+coming >= ample }
	if enough() {
		return
	}
	part := cleanTick / 4
	switch {
	case bound < dead():
		part = cleanTick * 7 / 8
	case over:
		part = cleanTick / 2
	}
	for start := time.Now(); time.Since(start) < part && !enough(); coming++ {
		began := time.Now()
		n, ok := c.victim(false)
		if !ok {
			c.ahead = began.Add(20 * time.Since(began)) // a scan of millions of segments takes a while
		}
		if !ok || !c.may() || !c.store.roomToClean(n) {
			return
		}
		c.crew.empty(n, why)
		c.taken = append(c.taken, n)
	}
	if over && coming >= max(l.span/4, 1) {
		c.store.askCheckpoint()
	}
}

// leaving counts the segments that cleanAhead has emptied, and that do not count as returning yet: a helper is at work
// on them, or their pages leave with the next checkpoint.
func (c *cleaner) leaving() int32 {
	_, done := c.core.checkpoints()
	c.segs.Inspect(func() {
		c.taken = slices.DeleteFunc(c.taken, func(n uint32) bool {
			seg := c.segs.At(n)
			return seg.Returning() || !seg.Emptying() && (seg.Live() > 0 || !seg.Cleaned(done))
		})
	})
	return int32(len(c.taken))
}

// full records whether the pool is full, that is, whether the cleaner finds nothing to free.
func (c *cleaner) full(full bool) {
	if !c.store.setFull(full) || !full {
		return
	}
	text := "the pool is full: writes of new data fail"
	if n := c.badSegments(); n > 0 {
		text += fmt.Sprintf(". Damaged blocks keep %d segments in use until another node supplies them: "+
			"bring all nodes up. If they are up, have the lost blocks listed, and write or delete them: "+
			"twinsan scrub start --full-speed", n)
		c.badFound.raise()
	}
	c.news.Warn("the pool is full: the cleaner finds no space to free")
	c.news.event(Event{Code: "no-space", Text: text})
}

// badSegments counts the segments that damage keeps in use.
func (c *cleaner) badSegments() (count int) {
	for n := range c.segs.Scan() {
		if keptByDamage(c.segs, n) {
			count++
		}
	}
	return count
}

// victim chooses the next segment to clean: see victims.next.
func (c *cleaner) victim(need bool) (n uint32, ok bool) {
	c.turn.Lock()
	defer c.turn.Unlock()
	return c.victims.next(need)
}
