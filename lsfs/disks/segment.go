package disks

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
)

// SegmentState is the state of a segment in its life:
//
//	free -> next -> open -> sealed -> quarantine -> free -> (gone)
//
// The next segment is chosen when its predecessor is opened, and each commit in the predecessor names it. A sealed
// segment without live bytes enters quarantine at the cut of a checkpoint. It becomes free when the checkpoint after
// that one is durable and no reader is left in the segment (LIVE). A segment is gone when its disk was removed: its
// number is never used again.
type SegmentState uint8

// The states of a segment.
const (
	SegmentFree SegmentState = iota
	SegmentNext
	SegmentOpen
	SegmentSealed
	SegmentQuarantine
	SegmentGone
	SegmentStates = iota
)

func (s SegmentState) String() string {
	return [SegmentStates]string{"free", "next", "open", "sealed", "quarantine", "gone"}[s]
}

// Segment is one unit of allocation and cleaning. The store's lock guards it, except readers and heat.
type Segment struct {
	state    SegmentState
	bad      bool   // its live data cannot be moved: the cleaner leaves it alone
	unread   bool   // it was last given up for a failed read: the cleaner tries again
	owed     owed   // while free: its discard
	live     uint32 // bytes of blocks that are in use
	pages    uint32 // bytes of pages that the newest checkpoint names
	stream   uint8  // what wrote it; the store gives these numbers a meaning
	emptying bool   // a mover has taken it
	mean     uint16 // see MeanBlock
	written  uint64 // mean age of its contents, as the sequence of a commit
	cut      uint64 // number of the checkpoint at whose cut it entered quarantine
	leaves   uint64 // once cleaned: number of the checkpoint that stores its pages elsewhere
	readers  atomic.Int32
	heat     atomic.Uint32 // reads from the disk; halved now and then, see Cool
}

// State returns the state of the segment.
func (seg *Segment) State() SegmentState { return seg.state }

// Live is the number of bytes of blocks that are in use.
func (seg *Segment) Live() uint32 { return seg.live }

// Pages is the number of bytes of pages that the newest checkpoint names.
func (seg *Segment) Pages() uint32 { return seg.pages }

// Used is the number of bytes in use.
func (seg *Segment) Used() uint32 { return seg.live + seg.pages }

// MeanBlock is the mean number of bytes of the stored blocks, or 0 if nobody has measured it since the start.
func (seg *Segment) MeanBlock() int { return int(seg.mean) }

// SetMeanBlock sets the result of MeanBlock, until the segment is free.
func (seg *Segment) SetMeanBlock(bytes int) { seg.mean = uint16(bytes) }

// Written is the mean age of the contents, as the sequence of a commit.
func (seg *Segment) Written() uint64 { return seg.written }

// Stream is the stream that wrote the segment.
func (seg *Segment) Stream() uint8 { return seg.stream }

// age is Written and Stream, as a root has them.
func (seg *Segment) age() format.SegmentAge {
	return format.SegmentAge{Written: uint32(min(seg.written>>8, 1<<32-1)), Stream: seg.stream}
}

// Heat counts the reads from the disk. Old reads count less than new ones.
func (seg *Segment) Heat() uint32 { return seg.heat.Load() }

// Bad says that the live data cannot be moved.
func (seg *Segment) Bad() bool { return seg.bad }

// Unread says that the live data cannot be moved because a read failed.
func (seg *Segment) Unread() bool { return seg.bad && seg.unread }

// Retried says that the segment may be cleaned again after a failed read.
func (seg *Segment) Retried() bool { return !seg.bad && seg.unread }

// Returning reports whether nothing in the segment is live, so that the next checkpoints free it.
func (seg *Segment) Returning() bool {
	return seg.state == SegmentQuarantine || seg.state == SegmentSealed && seg.Used() == 0
}

// Cleaned says whether the segment was cleaned, and a checkpoint later than done stores its pages elsewhere.
func (seg *Segment) Cleaned(done uint64) bool { return done < seg.leaves }

// WasCleaned says whether Clean was called since the segment was written, and since the last Retry.
func (seg *Segment) WasCleaned() bool { return seg.leaves != 0 }

// Cleanable says whether cleaning the segment can free anything, when checkpoint done is the newest durable one.
func (seg *Segment) Cleanable(done uint64) bool {
	return seg.state == SegmentSealed && !seg.bad && seg.Used() != 0 && !seg.Cleaned(done) && !seg.emptying
}

// Emptying says that the live data is being moved out of the segment.
func (seg *Segment) Emptying() bool { return seg.emptying }

// SetEmptying sets the result of Emptying.
func (seg *Segment) SetEmptying(emptying bool) { seg.emptying = emptying }

// Clean notes that all was moved out of the segment that could be moved. Checkpoint leaves stores its pages elsewhere.
func (seg *Segment) Clean(leaves uint64) { seg.leaves = leaves }

// GiveUp makes the cleaner leave the segment alone, because some live data cannot be moved. With unread the cause is a
// failed read, and the cleaner may try again later.
func (seg *Segment) GiveUp(unread bool) { seg.bad, seg.unread = true, unread }

// Retry lets the cleaner try a segment again that could not be read.
func (seg *Segment) Retry() {
	if seg.Unread() {
		seg.bad, seg.leaves = false, 0
	}
}
