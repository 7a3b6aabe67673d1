package lsfs

import (
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// discards paces the discards of freed segments. Each holds up the I/O of hosts for milliseconds, and under load it
// would be in vain, because the lowest free segments are used again within seconds. So a segment is discarded only when
// it has stayed free for a whole Config.CheckpointInterval, and one at a time, between checkpoints. It belongs to the
// goroutine that writes checkpoints.
type discards struct {
	on      bool // Config.Discard
	segs    *disks.Segments
	allowed func() bool
	rested  <-chan time.Time // fires when step may be called; nil: not before the next tick
}

const (
	// discardShare: discards keep the devices busy for one part in so many of the time, at most.
	discardShare = 4
	// discardsLast is how long a store that closes goes on with discards.
	discardsLast = 2 * time.Second
)

// tick is called at the end of each interval.
func (d *discards) tick() {
	if !d.on {
		return
	}
	d.segs.AgeDiscards()
	if d.rested == nil {
		d.rested = time.After(0)
	}
}

// step does a discard, and sets the time for the next one.
func (d *discards) step() {
	d.rested = nil
	if began := time.Now(); d.next() {
		d.rested = time.After(time.Since(began) * (discardShare - 1))
	}
}

func (d *discards) next() bool { return d.allowed() && d.segs.DiscardNext() }

// last does as many discards as a store that closes has time for.
func (d *discards) last() {
	if !d.on {
		return
	}
	d.segs.AgeDiscards()
	d.segs.AgeDiscards() // for segments that were freed lately
	for deadline := time.Now().Add(discardsLast); time.Now().Before(deadline) && d.next(); {
	}
}

// mayDiscard says whether a free segment may be kept out of use for a discard. It may not while free segments are few,
// or while one of them may hold a block that was freed by mistake.
func (c *checkpointer) mayDiscard() bool {
	return !c.room.low() && !c.s.doubts.low.Load() && c.store.Failure() == nil
}
