package lsfs

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Histogram counts observations by powers of two: Counts[i] holds those below
// 1<<i (and not below 1<<(i-1)), of microseconds for times. The last takes the rest.
type Histogram struct {
	Counts [24]uint64
	Sum    uint64
}

type histogram struct {
	counts [24]atomic.Uint64
	sum    atomic.Uint64
}

func (h *histogram) add(v uint64) {
	h.counts[min(bits.Len64(v), len(h.counts)-1)].Add(1)
	h.sum.Add(v)
}

func (h *histogram) observe(d time.Duration) { h.add(uint64(d.Microseconds())) }

func (h *histogram) read() (r Histogram) {
	for i := range h.counts {
		r.Counts[i] = h.counts[i].Load()
	}
	r.Sum = h.sum.Load()
	return r
}

// counters count what the store did since it was opened.
type counters struct {
	commit, flush, batch     histogram
	ops, logBytes, relaxed   atomic.Int64
	blocksNew, blocksRef     atomic.Int64
	blocksZero, storedBytes  atomic.Int64
	spaceWaits, spaceRefused atomic.Int64
	throttledNanos           atomic.Int64
	stripedBytes             atomic.Int64
	warmBlocks               atomic.Int64
	pins                     struct{ hits, misses atomic.Int64 }
	cleaner                  struct{ segments, bytes, pages atomic.Int64 }
	checkpoint               struct{ written, pages, identities atomic.Int64 }
	damage                   struct{ checksums, devices, repairs, rebuilt atomic.Int64 }
	read                     readCounters
}

// readCounters count blocks and reads of devices.
type readCounters struct {
	blocks, device, groups atomic.Int64
	shared                 atomic.Int64 // reads that waited for another reader of the same block
	ahead                  atomic.Int64 // blocks that were read ahead
	tryHits, tryMisses     atomic.Int64 // of failed TryRead calls: Read looks for these blocks again
}
