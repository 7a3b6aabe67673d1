package lsfs

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// An administrator can give up a device that has failed for good (Config.Forget). The pool then opens without the
// device, if it held no metadata and no part of the log. This is normally true of a capacity device, which holds only
// cold blocks. Reads find the blocks of the device damaged, and they are repaired from another replica like all damaged
// blocks (Volume.Repair); the refetcher gets all the others. So only the content of the failed device travels between
// nodes. When none of its blocks is missing any more, the device leaves the pool's list.

// beginAnew is the remedy for a pool that cannot go on without a device.
const beginAnew = "make the node's pool anew, and the other node fills it.\n  twinsan store salvage keeps what the " +
	"other devices hold, so that only the rest moves; twinsan store rebuild keeps nothing"

// explainLost adds cause and remedy to an error of a start, if the error comes from a device that was given up.
func explainLost(err error) error {
	if errors.Is(err, disks.ErrLost) {
		return fmt.Errorf("%w\n  the device that was given up had metadata or the log, so this pool cannot be "+
			"opened without it: %s", err, beginAnew)
	}
	return err
}

// leaveLost makes the cleaner leave the segments of devices alone that were given up. It runs while the store opens.
func (s *state) leaveLost(news news) error {
	for _, d := range s.segs.Disks() {
		if !d.Lost() {
			continue
		}
		live, err := s.segs.LeaveLost(d)
		if err != nil {
			return err
		}
		news.Error("a device was given up", "device", d.ID.String(), "bytes", live)
		news.event(Event{Code: "device-lost",
			Text: fmt.Sprintf("device %s was given up: %d bytes of blocks that stood there are being fetched "+
				"from the other node", d.ID, live)})
	}
	return nil
}
