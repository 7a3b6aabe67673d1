package lsfs

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// unread knows when the cleaner tries segments again that a device could not read: a cable may have been loose.
//
// In an outage a disk refuses all reads, and the cleaner gives up all its segments in moments. So it probes that disk,
// and tries them again as soon as the disk answers.
type unread struct {
	mu    sync.Mutex
	again time.Time // zero: there are none

	out     device.Device // the disk that has an outage; nil: none
	since   time.Time     // of the outage
	probeAt time.Time
}

// The segments are tried again after unreadAgain, and after unreadShare times as long as the failed reads took. A mover
// frees no space while it waits for such reads.
const unreadAgain, unreadShare = time.Minute, 20

// add notes a segment that was given up after a read of d that began at the given time.
func (u *unread) add(d device.Device, began time.Time) {
	u.mu.Lock()
	known := u.out != nil
	u.mu.Unlock()
	out := !known && refusesAll(d)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.again = cmp.Or(u.again, began.Add(unreadAgain)).Add(unreadShare * time.Since(began))
	if out {
		u.out, u.since, u.probeAt = d, began, began
	}
}

// refusesAll reads the first page of a disk, which is far from all segments. A disk that has left the pool or was given
// up has no outage.
func refusesAll(d device.Device) bool {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	err := d.ReadAt(page, 0)
	return err != nil && !errors.Is(err, device.ErrClosed) && !errors.Is(err, disks.ErrLost)
}

// mayPass returns true at the beginning of an outage. It is too early then to fetch a whole disk from other nodes.
func (u *unread) mayPass() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.out != nil && time.Since(u.since) < unreadAgain
}

// outageEnds probes the disk that has an outage, if it is time to. The pauses grow with the outage.
func (u *unread) outageEnds() bool {
	u.mu.Lock()
	d, began := u.out, time.Now()
	due := d != nil && !began.Before(u.probeAt)
	u.mu.Unlock()
	if !due {
		return false
	}
	lasts := refusesAll(d)
	u.mu.Lock()
	defer u.mu.Unlock()
	if lasts {
		u.probeAt = began.Add(max(began.Sub(u.since)/8, unreadShare*time.Since(began)))
	} else {
		u.out = nil
	}
	return !lasts
}

// retry allows the cleaning of the segments again, if it is time to.
func (u *unread) retry(segs *disks.Segments) {
	back := u.outageEnds()
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.again.IsZero() || !back && time.Now().Before(u.again) {
		return
	}
	u.again = time.Time{}
	var list []*disks.Segment
	for _, seg := range segs.Scan() {
		if seg.Unread() {
			list = append(list, seg)
		}
	}
	segs.Change(func() {
		for _, seg := range list {
			seg.Retry()
		}
	})
}
