package lsfs

import (
	"context"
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

// NeedsMissing says whether a pool that no process serves cannot go on without its missing and stale devices. It writes
// nothing, and takes as long as a start.
func NeedsMissing(ctx context.Context, c Config) bool {
	_, err := tryWithoutMissing(ctx, readOnly(c))
	return errors.Is(err, disks.ErrLost)
}

// UsableDevices returns the paths of the devices that a start would use. No process may serve the pool.
func UsableDevices(c Config) map[disks.ID]string {
	c = readOnly(c)
	usable, _ := c.search().Attendance()
	return usable
}

// tryWithoutMissing returns the devices that a start would miss, and the error of a start that gives them up. It writes
// nothing.
func tryWithoutMissing(ctx context.Context, c Config) (missing []disks.ID, err error) {
	_, missing = c.search().Attendance()
	c.Event, c.Logger, c.Forget = nil, nil, missing
	s, err := open(ctx, c)
	if err != nil {
		return missing, err
	}
	defer s.free()
	return missing, tenant{&s.room, s}.findStartRoom(s.members, s.news)
}

// announceLost reports the devices that were given up, once it is sure that the store starts.
func announceLost(devices []disks.Info, news news) {
	for _, d := range devices {
		if d.State != disks.Lost {
			continue
		}
		news.Error("a device was given up", "device", d.ID.String(), "bytes", d.LiveBytes)
		news.event(Event{Code: "device-lost",
			Text: fmt.Sprintf("device %s was given up: %d bytes of blocks that stood there are being fetched "+
				"from the other node", d.ID, d.LiveBytes)})
	}
}
