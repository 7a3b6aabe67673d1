package lsfs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// refetcher fetches the blocks of devices that were given up from other replicas. It reads only metadata here: the
// identities say which blocks are missing, the maps where they are. It leaves operations half of the time. It reports
// no block as lost: it tries again until the devices are empty.
type refetcher struct {
	repairer
	store refetchStore
	segs  *disks.Segments
	news  news
	life  context.Context
	end   context.CancelFunc // of life

	fetched int64 // blocks of this attempt
}

// refetchStore is what finding the blocks of a device needs of the store.
type refetchStore interface {
	entriesEnd() uint64
	peekEntries(low, end uint64, use func(first uint64, page []byte)) error
	health
}

const (
	// The pause after an attempt is refetchSoon. It doubles up to refetchLate while attempts fetch nothing, and is then
	// at least refetchIdle times as long as the attempt took.
	refetchSoon, refetchLate = 2 * time.Second, time.Minute
	refetchIdle              = 9
)

// loop makes attempts until no block is missing, or end is called. Devices are given up only while a store opens.
func (k *refetcher) loop() {
	ctx := k.life
	for pause, least := refetchSoon, refetchSoon; k.missing(); {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		began := time.Now()
		k.fetched = 0
		err := k.all(ctx)
		if ctx.Err() != nil || k.store.Failure() != nil {
			return
		}
		if err != nil {
			k.news.Warn("fetching the blocks of a device that was given up pauses", "err", err)
		}
		if k.fetched > 0 {
			k.news.Info("blocks of a device that was given up were fetched", "blocks", k.fetched, "took",
				time.Since(began).Round(time.Millisecond))
			pause, least = refetchSoon, refetchSoon
			continue
		}
		least = min(2*least, refetchLate)
		pause = max(least, refetchIdle*time.Since(began))
	}
}

// missing says whether a device that was given up has blocks.
func (k *refetcher) missing() bool { return slices.ContainsFunc(k.lostDisks(), k.hasBlocks) }

func (k *refetcher) hasBlocks(d *disks.Disk) bool { return k.segs.LiveOf(d) > 0 }

func (k *refetcher) lostDisks() (list []*disks.Disk) {
	k.segs.Inspect(func() {
		list = slices.DeleteFunc(slices.Clone(k.segs.Disks()), func(d *disks.Disk) bool { return !d.Lost() })
	})
	return list
}

// all attempts each missing block once.
func (k *refetcher) all(ctx context.Context) error {
	lost := k.lostDisks()
	isLost := func(a format.Addr) bool { return a != 0 && slices.Contains(lost, k.segs.DiskOf(a.Segment())) }
	job := placeRepairs{blocks: identitySet{}, throttle: k.rest, done: k.count,
		damaged: func(l *suspect) bool { return isLost(l.e.Addr) }}
	const group = fillPages * format.EntriesPerPage
	for low, end := uint64(0), k.store.entriesEnd(); low < end; low += group {
		began := time.Now()
		// The blocks of identities that cannot be read are left to the scrub.
		_ = k.store.peekEntries(low, min(end, low+group), func(first uint64, page []byte) {
			for i := range format.EntriesPerPage {
				if isLost(format.EntryAddr(format.EntryAt(page, i))) {
					job.blocks.add(BID(first) + BID(i))
				}
			}
		})
		err := k.rest(ctx, 0, time.Since(began))
		if err == nil && len(job.blocks) > 0 && (job.blocks.full() || end <= low+group) {
			err = k.byPlace(ctx, job)
			clear(job.blocks)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rest is a readThrottle.
func (k *refetcher) rest(ctx context.Context, _ int, took time.Duration) error {
	k.ops = k.core.yield(took, k.ops, ctx.Done())
	return errors.Join(ctx.Err(), k.store.Failure())
}

// count counts the fetched blocks of a list. It ends the attempt if there was no room for them, or nobody to ask.
func (k *refetcher) count(list []repair) (err error) {
	for i := range list {
		if list[i].err == nil {
			k.fetched++
		} else if !list[i].copyless() || errors.Is(list[i].err, ErrNoDonor) {
			err = list[i].err
		}
	}
	return errors.Join(err, k.store.Failure())
}
