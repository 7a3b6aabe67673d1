package lsfs

import (
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// segmentScrub reads the blocks of capacity disks in the order of their addresses. After random writes the order of
// identities takes a seek for each block, and a pass would take a year for each TiB.
//
// Records say which blocks were written to a segment, and identities say which of them live there. Records may be
// damaged, so these blocks have to add up to the segment's live bytes. If they do not, the segment is incomplete, and a
// walk of all identities finds its other blocks. A segmentScrub serves one run of the phase for blocks.
type segmentScrub struct {
	*blockScrub
	store  segmentStore
	reader *logReader

	incomplete []uint32    // ascending
	proven     identitySet // blocks of the incomplete segments that were read
	rested     time.Time   // the next walk may begin
}

// segmentStore is what a scrub of segments needs of the store.
type segmentStore interface {
	reader(ahead uint32) *logReader
	holdSealed(n uint32) (held, bad bool)
	liveBytes(n uint32) uint32
	fetchEntries(list []BID)
}

const (
	// firstSegment is the place of segment 0 in the phase for blocks: behind all slots of identities.
	firstSegment = 1 << slotBits
	// recountsMax bounds the counts of a segment whose blocks keep dying. Then it is taken for incomplete.
	recountsMax = 4
)

// scrubbedInOrder says whether the blocks of a segment are left to segmentScrub. The caller has Store.mu.
func scrubbedInOrder(segs *disks.Segments, n uint32) bool {
	seg := segs.At(n)
	return seg.State() == disks.SegmentSealed && seg.Live() > 0 && segs.There(format.MakeAddr(n, 0)) &&
		segs.ClassOf(n) == disks.Capacity
}

// scrubBlocks is the phase for blocks.
func scrubBlocks(ctx context.Context, b *blockScrub, store segmentStore) error {
	from := b.pass.next()
	b.stored = b.core.storedBlocks()
	err := b.byIdentity(ctx, from, func(l *suspect) bool {
		return l.nowhere || !scrubbedInOrder(b.segs, l.e.Addr.Segment())
	}, func(slot uint64) uint64 { return slot })
	if err != nil {
		return err
	}
	k := segmentScrub{blockScrub: b, store: store, reader: store.reader(format.PageSize), proven: identitySet{}}
	defer device.FreeAligned(k.reader.buf)
	for n := uint32(max(from, firstSegment) - firstSegment); n < k.segs.Count(); n++ {
		due := false
		if k.segs.Inspect(func() { due = scrubbedInOrder(k.segs, n) }); !due {
			continue
		}
		if err = k.segment(ctx, n); err == nil && (k.proven.full() || !time.Now().Before(k.rested)) {
			err = k.complete(ctx)
		}
		if err != nil {
			return err
		}
	}
	return k.complete(ctx)
}

// place returns where an interrupted pass goes on, while it reads segment n.
func (k *segmentScrub) place(n uint32) uint64 {
	if len(k.incomplete) > 0 {
		n = k.incomplete[0]
	}
	return firstSegment + uint64(n)
}

// segment reads the blocks that the records of a segment name. It holds nothing while the pass rests.
func (k *segmentScrub) segment(ctx context.Context, n uint32) error {
	live := k.store.liveBytes(n)
	written := writtenBlocks{hold: k.store.holdSealed, reader: k.reader, segment: n, seen: map[BID]bool{}}
	var found []BID
	var bytes uint32
	for more := true; more; {
		began := time.Now()
		list := written.next(readBlocks)
		more = k.eachLive(n, list, func(l *suspect) {
			k.segs.Hold(l.e.Addr)
			k.list, found, bytes = append(k.list, *l), append(found, l.bid), bytes+l.e.Share()
		}) && len(list) > 0
		if err := k.portion(ctx, began, k.place(n)); err != nil {
			return err
		}
	}
	if bytes < live && !k.areAll(n, found) {
		k.incomplete = append(k.incomplete, n)
		for _, b := range found {
			k.proven.add(b)
		}
	}
	return nil
}

// eachLive calls f under the read lock for the blocks of a list that live in segment n. It returns false at the first
// identity that cannot be read: a disk may take seconds to refuse each.
func (k *segmentScrub) eachLive(n uint32, list []BID, f func(l *suspect)) bool {
	var l suspect
	alive := func() {
		if l.e.Addr.Segment() == n && placed(k.segs, &l.e) {
			f(&l)
		}
	}
	for part := range slices.Chunk(list, lookaheadBlocks) {
		k.store.fetchEntries(part)
		for _, l.bid = range part {
			if _, err := k.core.entry(l.bid, &l.e, alive); err != nil {
				return false
			}
		}
	}
	return true
}

// areAll says whether a list has all live blocks of a segment. A sealed segment only loses blocks, so a sum that
// reaches earlier live bytes proves that.
func (k *segmentScrub) areAll(n uint32, list []BID) bool {
	for range recountsMax {
		live, bytes := k.store.liveBytes(n), uint32(0)
		k.eachLive(n, list, func(l *suspect) { bytes += l.e.Share() })
		if live <= bytes || live == k.store.liveBytes(n) {
			return live <= bytes
		}
	}
	return false
}

// complete reads the other blocks of the incomplete segments.
func (k *segmentScrub) complete(ctx context.Context) error {
	if len(k.incomplete) == 0 {
		return nil
	}
	began := time.Now()
	err := k.byIdentity(ctx, 0, func(l *suspect) bool {
		_, in := slices.BinarySearch(k.incomplete, l.e.Addr.Segment())
		return in && !l.nowhere && !k.proven.has(l.bid)
	}, func(uint64) uint64 { return k.place(0) })
	k.incomplete, k.proven, k.rested = nil, identitySet{}, time.Now().Add(time.Since(began)*(settleShare-1))
	return err
}
