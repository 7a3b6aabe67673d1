package lsfs

import (
	"slices"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// tiers moves blocks between the classes of devices, if a pool has both. It works like the cleaner, with another
// destination. The log is on flash. When flash has little free room left, tiers empties to capacity the segments that
// were neither written nor read for longest. A block that is read from capacity again and again is stored anew in the
// log, on flash.
//
// Writes that are faster than demotion are throttled (flashDebt). If flash is full all the same, the log and metadata
// go to capacity, and come back as soon as there is room (bringBack).
//
// Blocks go to capacity through a stream of their own (stream.go). So a capacity device gets large sequential writes,
// and its flush holds up no operation. tiers belongs to the cleaner's goroutine.
type tiers struct {
	core tierStore
	segs *disks.Segments
	heat *heat
	crew *crew
	span *atomic.Int32 // room.flashSpan

	flash   flashScan
	hurried bool // the last demotion was behind the writes
	ticks   int
	again   uint64 // checkpoint after which to look for strays again
	stray   uint32 // the segment that the last search for strays found

	demoted, promoted atomic.Int64 // bytes
}

// tierStore is what moving between classes needs of the store.
type tierStore interface {
	checkpoints() (cuts, done uint64)
	clock() uint64
	askCheckpoint()
	noteChange()
	short() bool
	roomToClean(n uint32) bool
	turnTheLog() error
	moveBlocks(moves []move) error
}

const (
	// promoteBatch is the most blocks that one step promotes, with one commit.
	promoteBatch = 240
	// coolTicks is the number of ticks after which the heat of segments is halved.
	coolTicks = 300
	// capacityKept is the number of free segments on capacity that demotion leaves to the cleaner.
	capacityKept = 2
)

// cool runs at each tick of the cleaner.
func (t *tiers) cool() {
	if t.ticks++; t.ticks%coolTicks == 0 && t.segs.Tiered() {
		t.segs.Cool()
	}
}

// step does the next piece of work that fills the flash. It returns whether there is more to do at once.
func (t *tiers) step() bool {
	if !t.segs.Tiered() || t.hurried || !easyFlash(t.segs) {
		return false
	}
	return t.bringBack() || t.promote()
}

// demote empties a segment to capacity if the flash needs room, and returns whether it did. It waits for no checkpoint:
// the capacity disks would be idle meanwhile.
func (t *tiers) demote() bool {
	t.hurried = false
	free, easy := t.segs.FreeOf(disks.Flash), ofFlash(t.segs, flashEasy)
	if !t.segs.Tiered() {
		t.span.Store(0)
		return false
	}
	if ofFlash(t.segs, flashFree) <= free {
		t.span.Store(easy)
		return false
	}
	_, done := t.core.checkpoints()
	f, clock := &t.flash, t.core.clock()
	f.pass.expire(clock, false)
	f.renew(t.segs, done)
	room := max(t.segs.FreeOf(disks.Capacity)-capacityKept, 0)
	if t.core.short() {
		room = 0 // the reserve is the cleaner's: each attempt would read a segment and ask for a checkpoint in vain
	}
	soon := free + f.waiting + f.emptying
	// Writes wait only for room that demotion can make.
	t.span.Store(min(easy, (soon+min(int32(f.gain/int64(t.segs.Bytes)), room))/2))
	behind := soon < ofFlash(t.segs, flashHurry) || free < easy
	victim := f.victim(behind)
	more := soon < ofFlash(t.segs, flashFree) && victim != format.NoSegment && room > 0
	if free <= easy && f.waiting > 0 && (!more || free <= f.waiting) {
		t.core.askCheckpoint()
	}
	if more {
		t.segs.Inspect(func() { f.pass.note(t.segs.At(victim), clock) })
	}
	switch t.hurried = more && behind; {
	case t.hurried, more && draining(t.segs): // a drain takes turns with this, and would be as slow as compressing
		t.crew.empty(victim, toMakeWay)
	case more:
		t.crew.empty(victim, toDemote)
	}
	return more
}

// draining says whether a disk is leaving the pool.
func draining(segs *disks.Segments) (yes bool) {
	segs.Inspect(func() { yes = slices.ContainsFunc(segs.Disks(), (*disks.Disk).Leaving) })
	return yes
}

// bringBack does the next piece of work to bring the log and metadata back from capacity, where they went while flash
// was full. They are in constant use, and a pool can do without a capacity device that holds none of them. bringBack
// returns whether there is more to do at once.
func (t *tiers) bringBack() bool {
	_, done := t.core.checkpoints()
	if done < t.again || !t.segs.Strayed() {
		return false
	}
	victim, log, later := t.strays(done, t.stray)
	t.stray = victim
	switch {
	case victim != format.NoSegment && t.core.roomToClean(victim):
		t.crew.first.empty(victim, toClean)
		t.core.noteChange()
	case log:
		if t.core.turnTheLog() != nil {
			return false
		}
	case victim != format.NoSegment || later:
		t.again = done + 1
		t.segs.Stray()
		return false
	default:
		return false
	}
	t.segs.Stray()
	return true
}

// strays looks for a segment on capacity that holds metadata and can be cleaned. log means that the log is on
// capacity, later that there will be more to do after further checkpoints. Large disks have millions of segments, so
// the search begins at from and ends at the first victim. The other results are incomplete then.
func (t *tiers) strays(done uint64, from uint32) (victim uint32, log, later bool) {
	all := t.segs.Disks()
	first := max(slices.Index(all, t.segs.DiskOf(from)), 0)
	for _, d := range slices.Concat(all[first:], all[:first]) {
		if d.Class != disks.Capacity {
			continue
		}
		for n, seg := range t.segs.ScanRound(d, from) {
			switch {
			case !d.InUse():
			case seg.State() == disks.SegmentNext, seg.State() == disks.SegmentOpen && seg.Stream() == streamLog:
				log = true
			case seg.Pages() > 0 && seg.Cleanable(done):
				return n, log, later
			case seg.Pages() > 0 && !seg.Bad():
				later = true
			}
		}
	}
	return format.NoSegment, log, later
}

// promote stores blocks that are often read from capacity again in the log. It returns whether many more are waiting.
func (t *tiers) promote() bool {
	var moves []move
	for len(moves) < promoteBatch && len(t.heat.wanted) > 0 {
		m := <-t.heat.wanted
		moves = append(moves, m)
		t.promoted.Add(int64(len(m.data)))
	}
	return len(moves) > 0 && t.core.moveBlocks(moves) == nil && promoteBatch <= len(t.heat.wanted)
}
