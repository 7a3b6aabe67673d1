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
	again time.Time     // zero: there are none
	later time.Duration // the pause is so much longer while nothing needs the segments
}

// The segments are tried again after unreadAgain, and after unreadShare times as long as the failed reads took. A mover
// frees no space while it waits for such reads.
const unreadAgain, unreadShare = time.Minute, 20

// While nothing needs the segments, the pauses double up to unreadLate. Each try holds up the disk for its bad sectors,
// and makes the refetcher walk all maps.
const unreadLate = time.Hour

// add notes a segment that was given up after a read that began at the given time. retried says that it has failed
// before; any other brings the short pauses back.
func (u *unread) add(began time.Time, retried bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !retried {
		u.later = 0
	}
	u.again = cmp.Or(u.again, began.Add(unreadAgain)).Add(unreadShare * time.Since(began))
}

// retry allows the cleaning of the segments again, if it is time to or if an outage has ended.
func (u *unread) retry(segs *disks.Segments, l levels, outageEnded bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.again.IsZero() {
		return
	}
	overdue := time.Since(u.again)
	if due := u.later <= overdue || 0 <= overdue && needsSegments(segs, l); !due && !outageEnded {
		return
	}
	u.again, u.later = time.Time{}, min(2*u.later+unreadAgain, unreadLate-unreadAgain)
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

// needsSegments says whether hosts or a drain may be waiting for segments to be emptied.
func needsSegments(segs *disks.Segments, l levels) bool {
	return l.free < l.goal() || segs.Tiered() && !easyFlash(segs) || draining(segs)
}
