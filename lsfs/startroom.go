package lsfs

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// A running store keeps enough free segments for its next start (limits.go), but they may all be on a device that is
// given up. Without them the first checkpoints would stop the store, at each start.

// startSegments is the number of segments that a start begins at once: one for the log, and one for checkpoints.
const startSegments = 2

// findStartRoom ends all drains if the pool needs their devices after all. It refuses a pool that has too few free
// segments even then. It writes nothing, so a device that was given up can still be put back.
func (t tenant) findStartRoom(members *disks.Membership, news news) error {
	segs := t.state.segs
	lost := slices.ContainsFunc(segs.Disks(), (*disks.Disk).Lost)
	// The first release begins drains without the reserve, so room may be short without a lost device, too.
	if !t.spares(startSegments) || lost && !t.fitsWithoutDrained() {
		for _, path := range members.EndDrains() {
			news.event(Event{Code: "device-drain-stuck", Text: fmt.Sprintf("device %s is in use again, because the "+
				"other devices have too little room: repeat twinsan device drain or replace", path)})
		}
	}
	// Later checkpoints can use the segments that the first ones free. One more is kept for the log, to be safe.
	if lost && !t.spares(max(cleanSegments-segs.Returning(), 1)) {
		return fmt.Errorf("%w, and the others have %d free segments, too few for a start: %s", disks.ErrLost,
			segs.Free(), beginAnew)
	}
	return nil
}

// fitsWithoutDrained says whether the devices that stay have the room that a drain needs.
func (t tenant) fitsWithoutDrained() (yes bool) {
	segs := t.state.segs
	segs.Inspect(func() { yes = t.Fits(int64(segs.Active()), int64(segs.Free()), "") == nil })
	return yes
}
