package lsfs

import (
	"cmp"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// unread knows when the cleaner tries segments again that a device could not read: a cable may have been loose.
type unread struct {
	mu    sync.Mutex
	again time.Time // zero: there are none
}

// The segments are tried again after unreadAgain, and after unreadShare times as long as the failed reads took. A mover
// frees no space while it waits for such reads.
const unreadAgain, unreadShare = time.Minute, 20

// add notes a segment that was given up after a read that began at the given time.
func (u *unread) add(began time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.again = cmp.Or(u.again, began.Add(unreadAgain)).Add(unreadShare * time.Since(began))
}

// retry allows the cleaning of the segments again, if it is time to or if an outage has ended.
func (u *unread) retry(segs *disks.Segments, outageEnded bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.again.IsZero() || !outageEnded && time.Now().Before(u.again) {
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
