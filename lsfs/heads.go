package lsfs

import (
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// heads lets one helper of the crew, or one walker of a salvage, use a rotating disk at a time. Two would make the disk
// seek after each MiB, which takes longer than the MiB itself. Reads of hosts, checkpoints and the first mover do not
// wait for a head.
type heads struct {
	mu    sync.Mutex
	locks map[*disks.Disk]*device.IOLock
}

// of returns the lock of a disk's head.
func (h *heads) of(d *disks.Disk) *device.IOLock {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.locks[d] == nil {
		h.locks[d] = new(device.IOLock)
	}
	return h.locks[d]
}

// takeHead waits until a helper may read or write a segment. It has one head at most, so no two wait for each other.
func (c *mover) takeHead(segment uint32) {
	if d := c.segs.DiskOf(segment); c.helper && c.head == nil && d.Class == disks.Capacity {
		c.head = c.heads.of(d)
		c.head.Lock()
	}
}

// releaseHead ends takeHead, if that took a head.
func (c *mover) releaseHead() {
	if c.head != nil {
		c.head.Unlock()
		c.head = nil
	}
}

// transferBytes is how much a mover reads or writes of a segment at a time. That is a MiB, so that reads of hosts get
// in between. But at a rotating disk each transfer waits for all reads before it. So a mover in a hurry transfers a MiB
// for each of these reads. A MiB takes as long as a seek: the mover gets up to half of the disk's time.
func (c *mover) transferBytes(segment uint32) int {
	if !c.hurried {
		return cleanStage
	}
	return max(c.core.seeksQueued(c.segs.DiskOf(segment)), 1) * cleanStage
}
