package lsfs

import (
	"context"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// Free segments of a device cannot be used once its drain has begun. The cleaner keeps enough of them in the pool, but
// they may all be on that device. So a drain begins only when the other devices have the reserve (limits.go).

// errCramped: the data fits on the other devices, but they have too few free segments.
var errCramped = fmt.Errorf("%w: the other devices need cleaning first: try again when hosts write less, or add a "+
	"device", ErrNoSpace)

// crampedRounds is how often the other devices are cleaned for a drain. Hosts may use up the room that a round makes.
const crampedRounds = 8

// withRoomBeside calls begin, which starts the drain of a device. If that fails with errCramped, it cleans the other
// devices on the caller's goroutine, and calls begin again.
func (c *cleaner) withRoomBeside(ctx context.Context, id disks.ID, begin func() error) error {
	for round := 0; ; round++ {
		if err := begin(); !errors.Is(err, errCramped) || round == crampedRounds {
			return err
		}
		others := victims{store: c.victims.store, segs: c.segs, spared: id}
		for range 2 * c.store.levels().reserve {
			n, ok := others.next(true)
			if !ok || ctx.Err() != nil || !c.may() || !c.store.roomToClean(n) {
				break
			}
			c.empty(n, toKeepUp)
		}
		for range 1 + tightRounds { // the first one moves the pages
			if err := c.store.checkpoint(); err != nil {
				return err
			}
		}
	}
}
