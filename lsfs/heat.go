package lsfs

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// heat finds the blocks that hosts read from capacity disks repeatedly. The cache in RAM answers a second read that
// comes soon, so heat has to remember far longer than that cache.
type heat struct {
	made   sync.Once
	seen   []atomic.Uint32 // hashes of blocks that were read from capacity; made at first use
	wanted chan move       // blocks that were read again, with their bytes: their promotion takes no seek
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
	// heat remembers half as many blocks as the flash holds, and seenMax at most. That takes 16 MiB, and lasts for two
	// hours in which four rotating disks do nothing but seek.
	seenMax = 4 << 20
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

func (h *heat) init() { h.wanted = make(chan move, promoteQueue) }

// note records that a block was read from its disk for a host. Scans do not count: capacity disks serve them well, and
// they would push all else off the flash. stored is what fetch passes on. The caller holds the block's segment.
func (h *heat) note(rc *readContext, l *located, stored []byte) {
	segs := rc.from.segs
	if !segs.Tiered() || rc.ahead || rc.passing || segs.ClassOf(l.e.Addr.Segment()) != disks.Capacity {
		return
	}
	h.made.Do(func() {
		blocks := int64(segs.ActiveOf(disks.Flash)) * int64(segs.Bytes) / dedup.BlockSize
		h.seen = make([]atomic.Uint32, min(1+blocks/2, seenMax))
	})
	hash := uint64(l.bid) * 0x9e3779b97f4a7c15
	slot := &h.seen[hash>>32*uint64(len(h.seen))>>32]
	if slot.Swap(uint32(hash)) == uint32(hash) && len(h.wanted) < promoteQueue {
		h.want(rc, l, stored)
	}
}

// want queues a block for its promotion.
func (h *heat) want(rc *readContext, l *located, stored []byte) {
	// CHECKED: stored may be in the buffer of a host, so the copy is verified again.
	m := move{bid: l.bid, old: l.e.Addr, sum: l.e.Sum, enc: l.e.Encoding, data: bytes.Clone(stored)}
	if l.e.Encoding == dedup.ZstdGroup { // the other members stay in the group
		b, err := rc.portable(l, m.data, make([]byte, dedup.BlockSize))
		if err != nil || rc.reducer.Fingerprint(m.data) != l.e.Fingerprint {
			return
		}
		m.sum, m.enc, m.data = b.Sum, b.Encoding, b.Data
	} else if dedup.Sum(m.data) != m.sum {
		return
	}
	select {
	case h.wanted <- m:
	default:
	}
}
