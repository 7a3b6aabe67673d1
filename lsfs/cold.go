package lsfs

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Data that is written once and stays, such as images and archives, leaves no garbage, so the cleaner has no reason
// to touch it. Its blocks are packed instead, in segments that were not written for ColdAfter and are hardly read.
// While the store has little else to do, this takes a quarter of the time, the oldest segments first. While it is
// busy, one segment is packed now and then.

const (
	// coldSamples is the number of samples of the log's clock in ColdAfter.
	coldSamples = 8
	// coldReads is the number of device reads in about the last two samples from which on a segment is warm.
	coldReads = 128
	// coldOps is the number of operations between two ticks up to which the store has little to do.
	coldOps = 20
	// After packing, the cleaner waits coldQuiet times as long as the packing took before it packs again, or coldBusy
	// times as long if the store has more to do.
	coldQuiet, coldBusy = 3, 25
	// coldPart is how long segments are packed in one go.
	coldPart = cleanTick / 4
	// coldChoice is how many segments one scan of all segments chooses.
	coldChoice = 16
)

// coldness packs cold segments. It belongs to the cleaner's goroutine.
type coldness struct {
	core  coldStore
	segs  *disks.Segments
	mover *mover
	after time.Duration // negative: nothing is packed
	now   func() time.Time

	clocks  [coldSamples]uint64 // the log's clock at the last samples, a ring
	samples int                 // number of samples so far
	sampled time.Time           // time of the last sample
	ops     int64               // operations at the last tick
	next    time.Time           // nothing is packed earlier
	choice  []coldSegment       // the oldest last
	none    bool                // the last scan found none; the next one follows a sample

	pressure pressure
	packed   atomic.Int64 // segments
}

// coldStore is what packing cold segments needs of the store.
type coldStore interface {
	levels() levels
	roomToClean(n uint32) bool
	checkpoints() (cuts, done uint64)
	clock() uint64
	health
}

type coldSegment struct {
	segment uint32
	written uint64
}

// sample records the log's clock from time to time. A system clock that is set forward adds one sample only.
func (k *coldness) sample() {
	now := k.now()
	if since := now.Sub(k.sampled); 0 <= since && since < k.after/coldSamples {
		return
	}
	k.sampled = now
	k.clocks[k.samples%coldSamples] = k.core.clock()
	k.samples++
	k.none = false
	if !k.segs.Tiered() { // in a tiered pool heat is halved elsewhere, more often
		k.segs.Cool()
	}
}

// coldBefore returns the log's clock of ColdAfter ago. ok is false until the store has been open for that long.
func (k *coldness) coldBefore() (clock uint64, ok bool) {
	if k.samples <= coldSamples {
		return 0, false
	}
	return k.clocks[k.samples%coldSamples], true
}

// step packs the blocks of at least one cold segment, if it is time to. It is called at each tick, and ends early
// when may returns false.
func (k *coldness) step(may func() bool) {
	if k.after < 0 {
		return
	}
	k.sample()
	l := k.core.levels()
	rest := time.Duration(coldQuiet)
	if l.ops-k.ops > coldOps {
		rest = coldBusy
	}
	k.ops = l.ops
	if k.pressure.on() {
		k.press(may)
		return
	}
	start := time.Now()
	if start.Before(k.next) || !may() {
		return
	}
	before, ok := k.coldBefore()
	_, done := k.core.checkpoints()
	if !ok || k.none || l.low() || done < k.mover.packing.from.Load() {
		return
	}
	for time.Since(start) < coldPart && may() {
		if !k.packOldest(before, done) {
			break
		}
	}
	k.next = start.Add((1 + rest) * time.Since(start))
}

// hurry has segments of any age packed for a moment. It returns true if that may free room. Any goroutine may call it.
func (k *coldness) hurry() bool { return k.after >= 0 && k.pressure.ask() }

// press packs segments of any age for one tick, without a rest. Warm segments stay as they are.
func (k *coldness) press(may func() bool) {
	for start := time.Now(); time.Since(start) < cleanTick && may() && !k.core.levels().low(); {
		_, done := k.core.checkpoints()
		packed := k.mover.packing.from.Load() <= done && k.packOldest(math.MaxUint64, done)
		k.pressure.note(packed)
		if !packed {
			return
		}
	}
}

// packOldest packs the oldest cold segment. It returns false if there is none, or no room for its blocks.
func (k *coldness) packOldest(before, done uint64) bool {
	n, ok := k.choose(before, done)
	if !ok || !k.core.roomToClean(n) {
		return false
	}
	k.mover.empty(n, toPack)
	k.packed.Add(1)
	return true
}

// choose finds the oldest segment that is cold.
func (k *coldness) choose(before, done uint64) (n uint32, ok bool) {
	if len(k.choice) == 0 {
		k.look(before, done)
		k.none = len(k.choice) == 0
	}
	n = format.NoSegment
	k.segs.Inspect(func() {
		for len(k.choice) > 0 && !ok {
			oldest := k.choice[len(k.choice)-1].segment
			k.choice = k.choice[:len(k.choice)-1]
			if ok = cold(k.segs.At(oldest), before, done); ok {
				n = oldest
			}
		}
	})
	return n, ok
}

// cold says whether a segment is cold and not packed yet. The caller has Store.mu.
func cold(seg *disks.Segment, before, done uint64) bool {
	return seg.Cleanable(done) && seg.Live() > 0 && seg.Written() < before && seg.Heat() < coldReads &&
		(seg.Stream() == streamLog || streamCold <= seg.Stream() && seg.Stream() < streamPacked)
}

// look scans all segments and chooses the oldest cold ones.
func (k *coldness) look(before, done uint64) {
	for n, seg := range k.segs.Scan() {
		if !cold(seg, before, done) || len(k.choice) == coldChoice && k.choice[0].written <= seg.Written() {
			continue
		}
		x := coldSegment{n, seg.Written()}
		at, _ := slices.BinarySearchFunc(k.choice, x, func(a, b coldSegment) int {
			return cmp.Compare(b.written, a.written)
		})
		k.choice = slices.Insert(k.choice, at, x)
		k.choice = k.choice[max(0, len(k.choice)-coldChoice):]
	}
}
