package lsfs

import (
	"errors"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// outage follows a disk that refuses all reads, or some at random. Its cable may only be loose, so at first its data
// does not count as damaged: the refetcher leaves it alone, and GiveUp refuses. One disk is followed at a time.
type outage struct {
	mu      sync.Mutex
	disk    *disks.Disk // nil: there is no outage
	since   time.Time
	probeAt time.Time
}

// outageGrace is how long an outage is expected to pass. Probes take one part in probeShare of the time at most.
const outageGrace, probeShare = time.Minute, 20

// suspect probes a disk after a failed read. d may be nil.
func (o *outage) suspect(d *disks.Disk) {
	o.mu.Lock()
	known, began := o.disk != nil, time.Now()
	o.mu.Unlock()
	if known || d == nil || !inOutage(d) {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.disk, o.since, o.probeAt = d, began, began
}

// steadyReads is how often a disk must answer in a row. A disk that refuses one read in eight passes once in 70 times.
const steadyReads = 32

// inOutage says whether a disk refuses each copy of its superblock, or refuses at times a copy that it has just read.
// These are far from all segments. A disk that has left the pool or was given up has no outage.
func inOutage(d device.Device) bool {
	refuses := func(off int64) bool {
		err := readOnePage(d, off)
		return err != nil && !errors.Is(err, device.ErrClosed) && !errors.Is(err, disks.ErrLost)
	}
	for _, off := range format.SuperblockOffsets {
		if refuses(off) {
			continue
		}
		for range steadyReads {
			if refuses(off) {
				return true
			}
		}
		return false
	}
	return true
}

// readOnePage reads a page only to see whether the disk answers.
func readOnePage(d device.Device, off int64) error {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	return d.ReadAt(page, off)
}

// mayPass returns true during the grace of an outage.
func (o *outage) mayPass() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.disk != nil && time.Since(o.since) < outageGrace
}

// ends probes the disk if it is time to, and returns true if it answers again. The pauses grow with the outage. Only
// the cleaner calls it.
func (o *outage) ends() bool {
	o.mu.Lock()
	d, began := o.disk, time.Now()
	due := d != nil && !began.Before(o.probeAt)
	o.mu.Unlock()
	if !due {
		return false
	}
	lasts := inOutage(d)
	o.mu.Lock()
	defer o.mu.Unlock()
	if lasts {
		o.probeAt = began.Add(max(began.Sub(o.since)/8, probeShare*time.Since(began)))
	} else {
		o.disk = nil
	}
	return !lasts
}
