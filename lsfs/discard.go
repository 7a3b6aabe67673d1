package lsfs

import (
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// discards decides when devices are told about freed segments. A discard holds up the writes of hosts for milliseconds.
// While much is written that is in vain, because the lowest free segments are used again within seconds. So then only
// segments are discarded that stay free for a whole Config.CheckpointInterval. It belongs to the goroutine that writes
// checkpoints.
type discards struct {
	on      bool  // Config.Discard
	written int64 // bytes of all streams when they were last found busy
	busy    time.Time
}

// After each busyBytes that were written, discards are put off for busyTime.
const busyBytes, busyTime = 32 << 20, 10 * time.Second

// when decides for the segments that are freed now. written is the bytes of all streams so far.
func (d *discards) when(written int64) disks.Discarding {
	if written-d.written >= busyBytes {
		d.written, d.busy = written, time.Now()
	}
	switch {
	case !d.on:
		return disks.DiscardNever
	case time.Since(d.busy) < busyTime:
		return disks.DiscardLater
	}
	return disks.DiscardNow
}

// discardIdle makes up for discards that were put off, until a deadline. It gives way to a checkpoint. Each discard
// keeps a free segment out of use for a moment, so they also wait while free segments are few.
func (c *checkpointer) discardIdle(deadline time.Time) {
	if !c.discards.on {
		return
	}
	c.s.segs.DiscardIdle(func() bool {
		return len(c.start) > 0 || c.room.low() || c.s.doubts.low.Load() || c.store.Failure() != nil ||
			time.Now().After(deadline)
	})
}

// discardLast makes up for as many discards as a store that closes has time for.
func (c *checkpointer) discardLast() {
	deadline := time.Now().Add(2 * time.Second)
	// A segment that was freed lately becomes due in the first pass, and is discarded in the second.
	c.discardIdle(deadline)
	c.discardIdle(deadline)
}
