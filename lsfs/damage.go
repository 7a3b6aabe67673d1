package lsfs

import (
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// damages takes reports of damaged blocks and pages. It counts them, tells people, keeps new writes from referring to
// a damaged block, and has a checkpoint taken.
type damages struct {
	news     news
	stats    *counters
	index    *dedup.Index
	segs     *disks.Segments
	suspects suspects
	outage   outage
	refused  atomic.Pointer[format.Addr] // the last page of metadata or of the log that a disk has refused
	found    signal                      // to the goroutine that writes checkpoints
}

// noDevice stands for the device in an error about metadata that names a place which does not exist.
const noDevice = "?"

// report counts a corruption, and tells of it with an event. New writes do not refer to a damaged block until it is
// repaired. report returns its argument.
func (d *damages) report(e *CorruptError) error {
	d.stats.damage.checksums.Add(1)
	if e.Device != noDevice {
		d.segs.CountDamage(e.Segment)
	}
	if e.BID == 0 && e.Refused() {
		d.refused.Store(new(format.MakeAddr(e.Segment, e.Offset)))
	}
	if e.BID != 0 {
		d.suspects.add(e.BID.slot(), e.Fingerprint)
		d.index.Remove(&e.Fingerprint, e.BID.slot())
	}
	d.found.raise()
	d.news.event(Event{Code: "corrupt", Text: e.Error(), Err: e})
	return e
}

// mayPass probes the disk of a segment that could not be read, and returns true during the grace of an outage.
func (d *damages) mayPass(segment uint32) bool {
	d.outage.suspect(d.segs.DiskOf(segment))
	return d.outage.mayPass()
}

// suspects are blocks that were found damaged while the index is being filled. They are removed from the index after
// each step, because filling may put them back.
type suspects struct {
	mu     sync.Mutex
	blocks map[uint64]dedup.Fingerprint // by slot; nil: it is filled
}

// suspectsMax bounds suspects: 3 MiB. On a device with more damage, blocks are hardly worth sharing.
const suspectsMax = 1 << 16

// add is called before the block is taken out of the index.
func (x *suspects) add(slot uint64, fp dedup.Fingerprint) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.blocks != nil && len(x.blocks) < suspectsMax {
		x.blocks[slot] = fp
	}
}

func (x *suspects) drop(index *dedup.Index) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for slot, fp := range x.blocks {
		index.Remove(&fp, slot)
	}
}

func (x *suspects) end() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.blocks = nil
}
