package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// usage is how full the pool is at one moment, in bytes.
type usage struct {
	size      int64 // of the segments of all devices that are there
	free      int64 // not written since it became free
	data      int64 // live blocks
	metadata  int64 // live pages, directory and root
	returning int64 // segments that the next checkpoints free
	charged   int64 // live blocks, and what their metadata takes in the long run
	usable    int64 // charged may grow to this
	kept      int64 // for reserved volumes
	zeros     int64 // blocks of zeros that were written since the store was opened
}

// room is what volumes without a reservation may still take.
func (u *usage) room() int64 { return u.usable - u.charged - u.kept }

// Divisors of the usable size: with less room than that, SeekRoom merges or packs.
const (
	// A pass is due after the least growth, so twice that has to be left.
	mergeMargin = leastGrowth / 2
	// Packing can begin at any moment, and is the last resort: it is slow, and makes reads dearer.
	packMargin = 1000
)

// tightLeast holds the chunks that resyncs have under way, and what they bring in a tick of the cleaner.
const tightLeast = 256 << 20

// tight returns true if the room is less than a part of the pool, or less than tightLeast.
func (u *usage) tight(divisor int64) bool {
	return u.room() < min(max(u.usable/divisor, tightLeast), u.usable/2)
}

func (c core) usage() (u usage) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	t := c.segs
	u = usage{size: t.Size(), free: c.blank(), data: t.Data(),
		charged: c.charged(), usable: c.usable.Load(), kept: c.keptLocked(),
		zeros: c.stats.blocksZero.Load() * dedup.BlockSize}
	u.metadata = t.Live() - u.data
	u.returning = int64(t.Census().Returning) * int64(t.Bytes)
	return u
}

// standing describes a volume or snapshot at one moment.
type standing struct {
	of           vol.ID // the volume that it belongs to
	snapshot     bool
	leaving      bool  // its space is being freed
	size, mapped int64 // blocks, those of the annex included
}

func (c core) standing(v *Volume) standing {
	c.mu.RLock()
	defer c.mu.RUnlock()
	st := standing{of: v.id, snapshot: v.bare, leaving: v.deleting || v.stale, size: int64(v.size.Load()),
		mapped: int64(v.mapped + v.annex)}
	if n := c.snapshots[v.id]; v.bare && n != nil {
		st.of = n.of
	} else if v.bare {
		st.of, st.leaving = 0, true // deleted since
	}
	return st
}
