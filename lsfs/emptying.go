package lsfs

import (
	"cmp"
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
	if c.buf == nil {
		c.buf = device.AlignedBuffer(int(c.segs.Bytes))
		c.stage = device.AlignedBuffer(int(min(cleanStage, c.segs.Bytes)))
	}
	l, sealed := c.core.levels(), false
	at, seg := format.MakeAddr(n, 0), c.segs.At(n)
	c.segs.Inspect(func() {
		if sealed = seg.State() == disks.SegmentSealed; !sealed {
			return // its disk may have left the pool since it was chosen
		}
		capacity := why == toDemote || c.segs.ActiveOf(disks.Flash) > 0 && c.segs.ClassOf(n) == disks.Capacity
		c.segs.Hold(at)
		c.to = c.streamFor(seg.Stream(), capacity, l.short(), why)
		c.squeeze = c.packing.eager ||
			!l.low() && why != toKeepUp && (why == toPack || seg.Stream() >= streamCold || capacity)
	})
	if !sealed {
		return
	}
	_, done := c.core.checkpoints()
	c.packing.grouping = c.packing.eager || c.packing.from.Load() <= done
	c.flaws = flaws{}
	began := time.Now()
	err := c.read(n)
	unread := err != nil
	if unread {
		c.unread = cmp.Or(c.unread, began.Add(unreadAgain)).Add(unreadShare * time.Since(began))
	}
	if err == nil && why == toPack && !c.worthPacking(n) {
		c.segs.Change(func() { c.segs.Label(n, streamPacked) })
		c.segs.LetGo(at)
		return
	}
	if err == nil {
		err = c.contents(n)
	}
	clear(c.moves)
	clear(c.placed)
	c.moves, c.placed, c.filled = c.moves[:0], c.placed[:0], 0
	// After an error nothing names the last writes. They need no flush, and their device may leave the pool.
	c.to.unflushed = c.to.unflushed[:0]
	c.packing.buf = c.packing.buf[:0]
	c.packing.group.reset()
	c.segs.LetGo(at)
	c.emptied()
	cuts, _ := c.core.checkpoints()
	left, failed := false, c.core.Failure() != nil
	c.segs.Change(func() {
		left = err == nil && seg.Live() != 0 && !failed
		seg.Clean(cuts + 1)
		if left || err != nil && !errors.Is(err, errNoRoom) {
			seg.GiveUp(unread)
			c.badFound.raise()
		}
	})
	if left {
		c.reportLeft(n)
	}
	if err != nil && !errors.Is(err, errNoRoom) && !failed {
		c.news.Warn("segment cannot be cleaned", "segment", n, "err", err)
	}
}

// read reads a segment into buf. The blocks on unreadable pages stay, and the others can move.
//
// Reading only headers and live blocks was tried. It spares two thirds of the bytes where a seventh is live, but the
// many short reads take as long.
//
// So were reads and writes of 128 KiB with pauses between them, here and in checkpoints. A host's write that meets one
// waits less, but many more writes meet one: hosts with few writes under way lose up to an eighth of their rate.
func (c *mover) read(n uint32) error {
	if damage, ok := readAround(c.segs, format.MakeAddr(n, 0), c.buf); !ok {
		return c.core.report(damage)
	}
	return nil
}

func (c *mover) contents(n uint32) error {
	c.look(n)
	if err := c.records(n, c.record); err != nil {
		return err
	}
	if err := c.packing.stageAlone(); err != nil { // too few for a group
		return err
	}
	return c.complete()
}
