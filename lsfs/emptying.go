package lsfs

import (
	"errors"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// empty moves all live blocks and pages out of a sealed segment. A damaged block stays where it is and is reported; it
// is never stored anew as if it were intact. With toPack, the segment stays as it is if few of its blocks could get
// shorter.
func (c *mover) empty(n uint32, why purpose) {
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.begin(n, why) {
		c.finish(n, why)
	}
}

// route says where the blocks of a segment go, and in which form.
type route struct {
	capacity bool // to a capacity disk
	hurried  bool // hosts or a drain wait for the mover
	squeeze  bool // they are compressed anew
	unpacked bool // they have not been compressed anew so far
}

// routeOf returns the route of a sealed segment. The caller has Store.mu.
func routeOf(segs *disks.Segments, n uint32, why purpose, l levels) (r route) {
	from := segs.At(n).Stream()
	r.capacity = why == toDemote || why == toMakeWay ||
		segs.ActiveOf(disks.Flash) > 0 && segs.ClassOf(n) == disks.Capacity
	r.hurried = l.low() || why.hurried()
	r.squeeze = !r.hurried && (why == toPack || from >= streamCold || r.capacity)
	r.unpacked = from < streamPacked
	return r
}

// begin takes a segment for the mover, and returns whether that was possible. The caller has the turn, and keeps it
// until finish has returned.
func (c *mover) begin(n uint32, why purpose) (taken bool) {
	l, seg := c.core.levels(), c.segs.At(n)
	c.segs.Change(func() {
		if taken = seg.State() == disks.SegmentSealed && !seg.Emptying(); !taken {
			return // its disk may have left the pool since it was chosen
		}
		seg.SetEmptying(true)
		c.segs.Hold(format.MakeAddr(n, 0))
		c.route = routeOf(c.segs, n, why, l)
		c.to = c.streamFor(seg.Stream(), c.capacity, l.short(), why)
		c.squeeze = c.squeeze || c.packing.eager
	})
	return taken
}

// finish empties the segment that begin has taken.
func (c *mover) finish(n uint32, why purpose) {
	if c.stage == nil {
		c.stage = device.AlignedBuffer(int(stageBytes(c.segs.Bytes)))
	}
	seg := c.segs.At(n)
	defer c.segs.Change(func() {
		seg.SetEmptying(false)
		c.segs.LetGo(format.MakeAddr(n, 0))
	})
	_, done := c.core.checkpoints()
	var again, retried bool
	c.segs.Inspect(func() { again, retried = seg.WasCleaned() && !seg.Cleaned(done), seg.Retried() })
	c.packing.grouping = c.packing.eager || c.packing.from.Load() <= done
	c.flaws = flaws{}
	began := time.Now()
	err := c.read(n)
	if err == nil && why == toPack && !c.worthPacking(n) {
		c.segs.Change(func() { c.segs.Label(n, streamPacked) })
		return
	}
	if err == nil {
		if mean := c.look(n); why.forRoom() && c.misjudged(n, mean) {
			return
		}
		err = c.contents(n)
	}
	refusing := c.refusingDisk(err)
	// After an error too: a gap would hide the later commits of the open segment. A failed write stops the store.
	_ = c.to.send()
	c.releaseHead()
	clear(c.moves)
	clear(c.placed)
	c.moves, c.placed, c.filled = c.moves[:0], c.placed[:0], 0
	// After an error nothing names the last writes. They need no flush, and their device may leave the pool.
	c.to.unflushed = c.to.unflushed[:0]
	c.packing.buf = c.packing.buf[:0]
	c.packing.group.reset()
	c.emptied()
	cuts, _ := c.core.checkpoints()
	left, failed := false, c.core.Failure() != nil
	c.segs.Change(func() {
		// Pages leave with a checkpoint, so only a second cleaning shows that the records do not name them all.
		left = err == nil && !failed && (seg.Live() != 0 || seg.Pages() != 0 && again)
		seg.Clean(cuts + 1)
		if left || err != nil && !errors.Is(err, errNoRoom) {
			seg.GiveUp(refusing != nil)
			c.badFound.raise()
		}
	})
	if refusing != nil {
		c.outage.suspect(refusing)
		c.unread.add(began, retried)
	}
	if left {
		c.reportLeft(n)
	}
	if err != nil && !errors.Is(err, errNoRoom) && !failed {
		c.news.Warn("segment cannot be cleaned", "segment", n, "err", err)
	}
}

// refusingDisk returns the disk that has failed a read of the segment or of its identities, or nil. err is the result
// of emptying it.
func (c *mover) refusingDisk(err error) *disks.Disk {
	if damage := c.from.failure(); damage != nil {
		return c.segs.DiskOf(damage.Segment)
	}
	if damage, ok := errors.AsType[*CorruptError](err); ok && damage.Refused() {
		return c.segs.DiskOf(damage.Segment)
	}
	return nil
}

func (c *mover) read(n uint32) error {
	c.takeHead(n)
	defer c.releaseHead()
	if damage := c.from.read(n, c.transferBytes(n)); damage != nil {
		return c.core.report(damage)
	}
	return nil
}

func (c *mover) contents(n uint32) error {
	if err := c.records(n, c.record); err != nil {
		return err
	}
	if err := c.packing.stageAlone(); err != nil { // too few for a group
		return err
	}
	return c.complete()
}
