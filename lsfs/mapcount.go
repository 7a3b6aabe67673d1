package lsfs

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// mapCount counts the mapped blocks of one volume or snapshot while operations go on. A map that drops a page unread
// does not know how many blocks go with it, so its counters become wrong. Store.mu guards the count. The goroutine that
// counts changes it under the read lock.
type mapCount struct {
	v             *Volume
	at            uint64 // the blocks before this one are counted, and their changes are added
	mapped, annex int64
}

// countedAtOnce is how many leaves are counted while the lock is held once.
const countedAtOnce = 4096

// add records that a volume maps n more blocks at block i, or fewer. The receiver may be nil.
func (c *mapCount) add(v *Volume, i uint64, n int64) {
	switch {
	case c == nil || c.v != v || c.at <= i:
	case i < uint64(AnnexStart):
		c.mapped += n
	default:
		c.annex += n
	}
}

// step counts some leaves. missing is a page that must be read before the next step.
func (c *mapCount) step(pg *pages.Pager) (missing uint32) {
	for n := 0; n < countedAtOnce && c.at != lastSlot; n++ {
		i := c.at
		leaf, missing, span, _ := pg.LeafOf(c.v.mapTree, i)
		if missing != 0 {
			return missing
		}
		if leaf != 0 && !pg.Counted(leaf) {
			return leaf
		}
		if c.at = pages.NextSpan(i, span); leaf != 0 {
			c.add(c.v, i, int64(pg.Count(leaf)))
		}
	}
	return 0
}

// recountMapped corrects the numbers of mapped blocks of all volumes and snapshots, and describes each correction.
// These are durable on return. whole is false if some map could not be read, or was replaced meanwhile.
func (s core) recountMapped(ctx context.Context, throttle readThrottle) (wrong []string, whole bool, err error) {
	whole = true
	for _, v := range s.holders() {
		c := &mapCount{v: v}
		s.mu.Lock()
		s.reserved.totals.counting = c
		s.mu.Unlock()
		err := s.countMap(ctx, c, throttle)
		s.mu.Lock()
		counted, mapped, annex := s.reserved.totals.counting == c && c.at == lastSlot, uint64(c.mapped), uint64(c.annex)
		s.reserved.totals.counting = nil
		whole = whole && (counted || v.deleting)
		if counted && !v.deleting && (mapped != v.mapped || annex != v.annex) {
			wrong = append(wrong, fmt.Sprintf("%s counted %d mapped blocks, has %d", nameOf(v), v.mapped+v.annex,
				mapped+annex))
			v.setMapped(mapped, annex)
			s.ckpt.changed.Store(true)
		}
		s.mu.Unlock()
		if err != nil && !unreadable(err) {
			return wrong, false, err
		}
	}
	if len(wrong) > 0 {
		err = s.checkpoint()
	}
	return wrong, whole, err
}

// countMap counts to the end of the map, unless the volume is deleted or its counters are set meanwhile.
func (s core) countMap(ctx context.Context, c *mapCount, throttle readThrottle) error {
	for began, read := time.Now(), 0; ; {
		s.mu.RLock()
		from := c.at
		if s.reserved.totals.counting != c || from == lastSlot || c.v.deleting {
			s.mu.RUnlock()
			return nil
		}
		missing := c.step(s.pg)
		s.mu.RUnlock()
		// It pauses only after progress: during a pause, the pages that it has read may leave the RAM again.
		if c.at != from {
			if err := throttle(ctx, read, time.Since(began)); err != nil {
				return err
			}
			began, read = time.Now(), 0
		}
		if missing != 0 {
			if err := cmp.Or(ctx.Err(), s.pg.Fault(missing, false)); err != nil {
				return err
			}
			read += format.PageSize
		}
	}
}
