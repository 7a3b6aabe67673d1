package lsfs

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// heat collects what the tiers need to know about reads: how often each segment is read, and which blocks on capacity
// devices are read repeatedly. It costs readers next to nothing.
type heat struct {
	seen   [promoteSlots]atomic.Uint64 // blocks that were read from capacity once
	wanted chan BID                    // blocks that were read again
}

const (
	// flashFree is the percentage of the flash that demotion keeps free for the log. A burst of writes can use it while
	// demotion goes on.
	flashFree = 20
	// flashEasy is the percentage of free flash above which blocks are promoted, and the log and metadata return from
	// capacity. It is below flashFree: both may use a part of what is kept free, and demotion frees it again.
	// With less, writes are throttled.
	flashEasy = flashFree / 2
	// flashHurry is the percentage below which demotion has fallen behind the writes, and has no time to compress
	// blocks.
	flashHurry = (flashFree + flashEasy) / 2
	// promoteSlots is how many blocks are remembered that were read from capacity once.
	promoteSlots = 1 << 12
	// promoteQueue bounds the blocks that wait for their promotion. When it is full, further blocks are dropped; the
	// next read of such a block queues it again.
	promoteQueue = 1 << 10
)

// ofFlash is a percentage of the segments on flash.
func ofFlash(segs *disks.Segments, percent int64) int32 {
	return int32(int64(segs.ActiveOf(disks.Flash)) * percent / 100)
}

// easyFlash says whether the flash has room for blocks and metadata to return from capacity.
func easyFlash(segs *disks.Segments) bool { return ofFlash(segs, flashEasy) < segs.FreeOf(disks.Flash) }

func (h *heat) init() { h.wanted = make(chan BID, promoteQueue) }

// note records that a host reads a block. The caller holds the block's segment.
func (h *heat) note(t *disks.Segments, at format.Addr, bid BID) {
	t.CountRead(at.Segment())
	if !t.Tiered() || t.ClassOf(at.Segment()) != disks.Capacity {
		return
	}
	slot := &h.seen[uint64(bid)*0x9e3779b97f4a7c15>>(64-12)]
	if slot.Swap(uint64(bid)) == uint64(bid) {
		select {
		case h.wanted <- bid:
		default:
		}
	}
}
