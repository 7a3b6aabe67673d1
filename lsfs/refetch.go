package lsfs

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// refetcher empties bad segments, by fetching their blocks from other replicas. A segment is bad if its device was
// given up, or if the cleaner cannot move all of its data. The refetcher reads only metadata here: the identities say
// which blocks these are, the maps where they are. It reports no block as lost.
// A segment gets attempts until it is empty while its device leaves, or while operations wait for room. Otherwise the
// next attempt follows much later: the other nodes may have been away, but mostly they lack the block. No other node
// has the pages of metadata, so the pauses between the attempts on these double up to refetchAgain.
type refetcher struct {
	repairer
	store   refetchStore
	members *disks.Membership
	segs    *disks.Segments
	news    news
	outage  *outage
	found   signal // there may be more bad segments
	life    context.Context
	end     context.CancelFunc // of life

	spots     atomic.Pointer[DonorSpots]
	tourBytes int
	// setBytes bounds the set of wanted blocks. Each set takes a walk of all maps and a pass of the donor's disks, so
	// the bound grows with the pool.
	setBytes int

	tried      map[uint32]bool // bad segments that have had an attempt lately
	pagesTried map[uint32]bool // bad segments whose pages the next attempt leaves out
	fetched    int64           // blocks of the last attempt
	took       time.Duration   // of the last attempt
}

// refetchStore is what emptying bad segments needs of the store.
type refetchStore interface {
	identityGroups() iter.Seq[uint64]
	peekEntries(low, end uint64, use func(first uint64, page []byte)) error
	rewriteMetadata(in func(segment uint32) bool) error
	checkpoint() error
	short() bool
	roomForRepairs() bool
	prefer(bad []uint32) (chosen []uint32)
	health
}

const (
	// The pause after an attempt is refetchSoon. It doubles up to refetchLate while attempts fetch nothing, and is then
	// at least refetchIdle times as long as the attempt took.
	refetchSoon, refetchLate = 2 * time.Second, time.Minute
	refetchIdle              = 9
	// All bad segments get another attempt after refetchAgain, and after refetchShare times as long as the last one
	// took.
	refetchAgain, refetchShare = time.Hour, 100
)

// loop empties bad segments until end is called.
func (k *refetcher) loop() {
	again := time.NewTimer(refetchAgain)
	defer again.Stop()
	for {
		k.attempts(k.life)
		select {
		case <-k.found:
		case <-again.C:
			clear(k.tried)
			again.Reset(max(refetchAgain, refetchShare*k.took))
		case <-k.life.Done():
			return
		}
	}
}

// attempts makes attempts while any segment is due for one.
func (k *refetcher) attempts(ctx context.Context) {
	first, pagesAgain := time.Now(), time.Time{}
	for pause, least := refetchSoon, refetchSoon; len(k.due()) > 0; {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		if k.outage.mayPass() {
			continue
		}
		began := time.Now()
		if !began.Before(pagesAgain) {
			k.pagesTried, pagesAgain = map[uint32]bool{}, began.Add(min(began.Sub(first), refetchAgain))
		}
		k.fetched = 0
		err := k.attempt(ctx)
		k.took = time.Since(began)
		if ctx.Err() != nil || k.store.Failure() != nil {
			return
		}
		if errors.Is(err, errNoRoom) {
			clear(k.tried) // it has not reached all segments
			clear(k.pagesTried)
		}
		if err != nil {
			k.news.Warn("fetching unreadable blocks from other nodes pauses", "err", err)
		}
		if k.fetched > 0 {
			k.news.event(Event{Code: "block-repaired", Text: fmt.Sprintf(
				"%d blocks that could not be read were replaced by intact copies, in %v", k.fetched,
				k.took.Round(time.Millisecond))})
			pause, least = refetchSoon, refetchSoon
			continue
		}
		k.tellStuck(err == nil)
		least = min(2*least, refetchLate)
		pause = max(least, refetchIdle*k.took)
	}
}

// attempt empties the segments that are due. In a full pool it first takes those for which the last room suffices: they
// make room for the next attempt.
func (k *refetcher) attempt(ctx context.Context) error {
	due := k.due()
	if !k.store.roomForRepairs() {
		chosen := k.store.prefer(due)
		err := k.empty(ctx, chosen)
		k.store.prefer(nil)
		if err != nil || k.fetched > 0 || len(chosen) == len(due) {
			return err
		}
	}
	return k.empty(ctx, due)
}

// due lists the bad segments that are in use and get another attempt.
func (k *refetcher) due() (list []uint32) {
	tried, short := map[uint32]bool{}, k.store.short()
	for n, seg := range k.segs.Scan() {
		switch {
		case !seg.Bad() || seg.Used() == 0:
		case k.tried[n] && !short && !k.segs.DiskOf(n).Leaving():
			tried[n] = true
		default:
			list = append(list, n)
		}
	}
	k.tried = tried
	return list
}

// tellStuck reports the devices that cannot be emptied for want of copies. A lost device is expected to wait for other
// nodes, so it is reported only if those were asked.
func (k *refetcher) tellStuck(asked bool) {
	left := map[*disks.Disk]int{}
	due := k.due()
	k.segs.Inspect(func() {
		for _, n := range due {
			if d := k.segs.DiskOf(n); d != nil && d.Leaving() && (asked || !d.Lost()) {
				left[d]++
			}
		}
	})
	for d, n := range left {
		k.members.Stuck(d, fmt.Sprintf("%d segments hold blocks that cannot be read, and no node in reach has them. "+
			"Start the other nodes, or have the lost blocks listed: twinsan scrub start --full-speed", n))
	}
}

// empty attempts each block of some segments once, and moves their metadata.
func (k *refetcher) empty(ctx context.Context, segments []uint32) error {
	chosen, blocks, metadata := make([]bool, k.segs.Count()), false, false
	k.segs.Inspect(func() {
		for _, n := range segments {
			if d := k.segs.DiskOf(n); d != nil && !d.Lost() {
				k.tried[n] = true
			}
			seg := k.segs.At(n)
			chosen[n], blocks = true, blocks || seg.Live() > 0
			if seg.Pages() > 0 && !k.pagesTried[n] {
				k.pagesTried[n], metadata = true, true
			}
		}
	})
	in := func(segment uint32) bool { return int(segment) < len(chosen) && chosen[segment] }
	if metadata {
		if err := k.store.rewriteMetadata(in); err != nil {
			return err
		}
		if err := k.store.checkpoint(); err != nil {
			return err
		}
	}
	if !blocks {
		return nil
	}
	return k.blocks(ctx, func(a format.Addr) bool { return a != 0 && in(a.Segment()) })
}

// blocks attempts each block at a chosen address once.
func (k *refetcher) blocks(ctx context.Context, chosen func(format.Addr) bool) error {
	job := placeRepairs{blocks: identitySet{}, throttle: k.rest, done: k.count,
		damaged: func(l *suspect) bool { return chosen(l.e.Addr) }}
	for low := range k.store.identityGroups() {
		began := time.Now()
		// The blocks of identities that cannot be read are left to the scrub.
		_ = k.store.peekEntries(low, low+groupSlots, func(first uint64, page []byte) {
			for i := range format.EntriesPerPage {
				if chosen(format.EntryAddr(format.EntryAt(page, i))) {
					job.blocks.add(BID(first) + BID(i))
				}
			}
		})
		err := k.rest(ctx, 0, time.Since(began))
		if err == nil && k.setBytes <= job.blocks.bytes() {
			err = k.fetchAll(ctx, job)
			clear(job.blocks)
		}
		if err != nil {
			return err
		}
	}
	return k.fetchAll(ctx, job)
}

// fetchAll repairs the blocks of a job. Fragmented blocks come first, in the order of the donor's disks.
func (k *refetcher) fetchAll(ctx context.Context, job placeRepairs) error {
	if spots := k.spots.Load(); spots != nil && len(job.blocks) > 0 {
		t := repairTour{repairer: &k.repairer, job: job, spots: *spots, bytes: k.tourBytes}
		if err := t.run(ctx); err != nil {
			return err
		}
	}
	if len(job.blocks) == 0 { // the tour may have repaired all
		return nil
	}
	return k.byPlace(ctx, job)
}

// rest is repairer.rest, and ends the attempt when the store has failed.
func (k *refetcher) rest(ctx context.Context, n int, took time.Duration) error {
	return errors.Join(k.repairer.rest(ctx, n, took), k.store.Failure())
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
