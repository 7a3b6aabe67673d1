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
