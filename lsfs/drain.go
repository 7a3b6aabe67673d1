package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// drainer moves the contents of a device that is drained, or was given up, to the other devices. It runs on the
// cleaner's goroutine.
type drainer struct {
	core   drainStore
	disks  *disks.Membership
	segs   *disks.Segments
	crew   *crew
	doubts *doubts

	why   string              // the reason that tell has set; empty: none
	found map[disks.ID]uint32 // the segment at which the last search ended
}

// drainStore is what draining needs of the store.
type drainStore interface {
	short() bool
	refusing() bool
	checkpoints() (cuts, done uint64)
	checkpoint() error
	turnTheLog() error
	health
}

// step does the next piece of work for the first device where that is possible. It says whether there is more to do
// at once.
func (d *drainer) step() bool {
	for m, lost := range d.leaving {
		if d.core.Failure() == nil && d.from(m, lost) {
			return true
		}
	}
	return false
}

// leaving yields the devices that have to be emptied.
func (d *drainer) leaving(yield func(m *disks.Disk, lost bool) bool) {
	for _, m := range d.segs.Disks() {
		leaves, lost := false, false
		d.segs.Inspect(func() { leaves, lost = m.Leaving(), m.Lost() })
		if leaves && !yield(m, lost) {
			return
		}
	}
}

// tell marks all drains as stuck while the pool is halted or full, and clears the mark afterwards. A halt also keeps a
// lost device in the list after its repair; until then the repairs report on that device.
func (d *drainer) tell() {
	why, halted := "", d.doubts.low.Load()
	switch {
	case halted:
		why = "no data moves until a scrub has verified the reference counts: twinsan scrub start --full-speed. " +
			"If it cannot, because metadata is lost, give the node a new pool: twinsan store rebuild"
	case d.core.refusing():
		why = "the other devices are full, and writes fail: add a device, or end the drain: twinsan device keep"
	case d.why == "":
		return
	}
	d.why = why
	for m, lost := range d.leaving {
		if !lost || halted && d.segs.Missing() == 0 {
			d.disks.Stuck(m, why)
		}
	}
}

// from moves the contents of one segment of a device, or waits for a checkpoint.
func (d *drainer) from(m *disks.Disk, lost bool) bool {
	left := d.left(m, lost)
	switch {
	case lost && left.bad > 0:
		return false // the damaged blocks must be repaired first
	case left.victim != format.NoSegment:
		if d.core.short() {
			return false // a drain frees nothing, so the reserve is left to the cleaner
		}
		d.crew.empty(left.victim, toDrain)
		return true
	case left.log:
		return d.core.turnTheLog() == nil && d.core.checkpoint() == nil
	case left.cold:
		d.crew.leaveDevice(m)
		return true
	case left.pages:
		return d.core.checkpoint() == nil // the checkpoint opens another segment
	case left.waiting > 0:
		before := d.segs.Idle()
		for range 3 {
			if d.core.checkpoint() != nil {
				return false
			}
		}
		return d.segs.Idle() != before
	case left.bad > 0:
		d.crew.first.badFound.raise() // they may have had their one attempt before the drain began
		return false
	}
	delete(d.found, m.ID)
	d.disks.Stuck(m, "")
	return d.disks.Emptied(m)
}

// drainLeft says what keeps a device from being empty.
type drainLeft struct {
	victim  uint32 // a segment to clean
	log     bool   // the log writes to the device
	cold    bool   // a cold stream does
	pages   bool   // the stream of checkpoints does
	waiting int    // segments that checkpoints will free
	bad     int    // segments that cannot be cleaned
}

// left searches a device for work. A large one has millions of segments, so the search goes on where it ended, and only
// up to the first victim. On a lost device it ends at the first bad segment. The other results are incomplete then.
func (d *drainer) left(m *disks.Disk, lost bool) drainLeft {
	_, done := d.core.checkpoints()
	l := drainLeft{victim: format.NoSegment}
	for n, seg := range d.segs.ScanRound(m, d.found[m.ID]) {
		switch {
		case seg.State() == disks.SegmentFree:
		case seg.State() == disks.SegmentOpen && seg.Stream() == streamPages:
			l.pages = true
		case seg.State() == disks.SegmentOpen && seg.Stream() >= streamCold:
			l.cold = true
		case seg.State() == disks.SegmentNext || seg.State() == disks.SegmentOpen:
			l.log = true
		case seg.State() == disks.SegmentSealed && seg.Used() > 0 && seg.Bad():
			l.bad++
		case seg.Cleanable(done):
			l.victim = min(l.victim, n)
		default:
			l.waiting++
		}
		if lost && l.bad > 0 || !lost && l.victim == n {
			d.found[m.ID] = n
			break
		}
	}
	return l
}
