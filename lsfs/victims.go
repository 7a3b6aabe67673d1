package lsfs

import (
	"math"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// victims chooses the segments that the cleaner empties. The mover's turn guards it.
type victims struct {
	store  victimStore
	segs   *disks.Segments
	spared disks.ID // a disk whose drain is about to begin; zero: none
	pass   pagePass

	// The result of the last scan of all segments.
	list    []victim // best first
	chosen  time.Time
	scanned uint64 // the log's clock
	urgent  int    // so many more of the list may be taken with need
}

// victimStore is what choosing segments needs of the store.
type victimStore interface {
	short() bool
	roomForBlocks(pages int64) bool
	movedPages(live int64) int64
	checkpoints() (cuts, done uint64)
	clock() uint64
}

const (
	// A scan chooses victimsMax victims, which are valid for victimsLast: meanwhile other segments lose live blocks.
	// With need only the first is taken. All three limits count for each scanSegments of the pool.
	victimsMax  = 16
	victimsLast = time.Second
	// usedMax is the largest part of a segment that may be live for cleaning to pay; usedNeed is the same when space
	// is short.
	usedMax, usedNeed = 0.9, 0.98
)

// next chooses a segment. With need, it is the one whose cleaning frees the most space after the cost of the moves.
// Otherwise it is the one with the best ratio of freed space, weighted by its age, to moved bytes: old data is not
// overwritten soon, so free space from it is worth more.
//
// The age counts by its fourth root. With its full weight, as log-structured file systems with one stream have it,
// uniform overwriting at 90 % moves twice the bytes, and skewed overwriting no fewer: the streams already keep old
// and young data apart. Counting the pages that moves change was tried and lost: the cleaner then moves more pages than
// it spares.
func (v *victims) next(need bool) (n uint32, ok bool) {
	_, done := v.store.checkpoints()
	scale, blocks := max(1, int(v.segs.Count()/scanSegments)), v.store.roomForBlocks(0)
	if time.Since(v.chosen) <= time.Duration(scale)*victimsLast && (!need || v.urgent > 0 && blocks) {
		if n, ok = v.take(done); ok {
			return n, true
		}
	}
	v.scan(scale*victimsMax, need, blocks, done)
	v.chosen, v.urgent = time.Now(), 0
	if need && blocks {
		v.urgent = scale
	}
	return v.take(done)
}

// take takes the best segment from the list that can still be cleaned.
func (v *victims) take(done uint64) (n uint32, ok bool) {
	n = format.NoSegment
	v.segs.Inspect(func() {
		for ; len(v.list) > 0 && !ok; v.list, v.urgent = v.list[1:], v.urgent-1 {
			if ok = v.segs.At(v.list[0].segment).Cleanable(done) && v.yieldsRoom(v.list[0].segment); ok {
				n = v.list[0].segment
				v.pass.note(v.segs.At(n), v.scanned)
			}
		}
	})
	return n, ok
}

// scan lists the best victims, at most limit. While no blocks can be moved it lists only segments without any: cleaning
// those is the way to make that room.
func (v *victims) scan(limit int, need, blocks bool, done uint64) {
	v.scanned = v.store.clock()
	size, clock := float64(v.segs.Bytes), float64(v.scanned)
	spare := v.pass.spares(v.scanned, v.store.short())
	rank := newRanking(limit)
	for n, seg := range v.segs.Scan() {
		if !seg.Cleanable(done) || !blocks && seg.Live() > 0 || spare && v.pass.wrote(seg) {
			continue
		}
		var score float64
		switch used := moveCost(seg, v.segs.Bytes); {
		case need && used <= usedNeed:
			score = 1 - used - float64(pageBytes(v.store.movedPages(int64(seg.Live()))))/size
		case !need && used <= usedMax:
			age := max(clock-float64(seg.Written()), 0) + 1
			score = (1 - used) / (1 + used) * math.Sqrt(math.Sqrt(age))
		default:
			continue
		}
		if rank.wants(score) && v.yieldsRoom(n) {
			rank.add(n, score)
		}
	}
	v.list = rank.best()
}

// yieldsRoom says whether a segment can be used again when it is empty. Cleaning a disk that is drained only takes
// room, and is left to the drainer. The caller has Store.mu.
func (v *victims) yieldsRoom(n uint32) bool {
	d := v.segs.DiskOf(n)
	return d.InUse() && (v.spared == disks.ID{} || v.spared != d.ID)
}

// moveCost is the part of a segment of size bytes that its live content takes at the new place. Each commit of pages
// has a page for its header and one for parity. Each block has an entry in a record, and its share of the padding. So
// moving a segment that is full of pages or of blocks frees nothing.
func moveCost(seg *disks.Segment, size uint32) float64 {
	together := float64(min(pagesPerCommit, size/format.PageSize-2))
	blocks := float64(seg.Live())
	if mean := seg.MeanBlock(); mean > 0 {
		blocks += blocks / float64(mean) * format.MoveEntrySize
	}
	return blocks/float64(size-padding(size)) + float64(seg.Pages())*(together+2)/together/float64(size)
}

// padding is the bytes that a mover leaves empty in a segment: about a page for each write, and a short rest.
func padding(size uint32) uint32 {
	stage := stageBytes(size)
	return (size/stage+1)*format.PageSize + stage/minTail
}
