package lsfs

import (
	"fmt"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// room knows how much space the pool has left, and makes operations wait for it. It reads counters of the store, and
// changes only its own.
type room struct {
	state     *state
	cut       *pages.Cut    // pages that the running checkpoint has to write
	rootBytes *atomic.Int64 // of the newest root
	logLeft   *atomic.Int64 // free bytes of the open segment of the log
	rests     rests         // the same for the other streams
	stats     *counters

	throttle  throttle
	shortage  shortage
	flashSpan atomic.Int32 // with fewer free segments on flash, operations wait for demotion; set by tiers
	usable    atomic.Int64 // bytes of the pool that data may take; changes with the devices in use
	garbage   int          // Config.GarbageMax
	slack     int64        // charges may exceed usable by so many bytes
	waiting   atomic.Int64 // stored bytes of queued operations
	claimed   atomic.Int64 // bytes that the next operation waits for: see claim

	waitingPages atomic.Int64             // pagesFor of the operations that are queued or being applied
	preferred    atomic.Pointer[[]uint32] // ascending segments whose repairs may take the last room: see prefer

	// Dirty pages at which a checkpoint begins (see laden), and at which operations wait for it.
	dirtySoft, dirtyLate, dirtyHard int64
	dirtyCheap                      int64 // see the constant of this name
}

// densePart: when one page in so many is dirty, random writes mostly change pages that are dirty already.
const densePart = 4

// laden says whether so many pages are dirty that a checkpoint should write them. It may write them later where pages
// are dense: more changes then share the writing of a page, and a start may read the pages in long runs (forecast).
// With long, the log is so long that both together would make a start slow.
func (r *room) laden(long bool) bool {
	dirty := r.state.pg.DirtyPages()
	return r.dirtyLate <= dirty || r.dirtySoft <= dirty && (long || dirty < r.state.pg.Pages()/densePart)
}

const (
	// dirtyCheap is the number of changed pages at which a cheap checkpoint is due. A replay has to read most of them,
	// however much RAM the node has.
	dirtyCheap = 1 << 15
	// rootShare: a cheap checkpoint has so many changed pages for each page of its root.
	rootShare = 8
)

// cheap says whether one nth of the pages has changed for which a checkpoint spares the next start many reads, at
// little cost. Waiting would save only roots, as long as most changes are patches. The same holds if few changes meet
// a dirty page, and the directory takes amendments.
func (r *room) cheap(n int64) bool {
	pg := r.state.pg
	changed, patched := pg.DirtyPages(), pg.Patches.Fresh()
	whole := changed - patched
	return max(r.dirtyCheap, rootShare*r.rootBytes.Load()/format.PageSize) <= n*changed &&
		(whole < patched/2 || pg.Amendments.Allowed() && whole < pg.Pages()/densePart)
}

// overloaded says whether so many pages wait for checkpoints that no more may become dirty.
func (r *room) overloaded() bool { return r.dirtyHard <= r.state.pg.DirtyPages()+r.cut.Left() }

// levels is the room in the pool at one moment, as throttling and cleaning use it.
type levels struct {
	free    int32 // segments
	reserve int32 // segments that operations must leave free
	span    int32 // segments above the reserve; when fewer are free, operations are throttled
	spare   int64 // of free segments, minus what the next checkpoints write
	ops     int64 // operations since the store was opened
}

// goal is the number of free segments that the cleaner aims at.
func (l levels) goal() int32 { return l.reserve + l.span + l.span/4 }

// enoughComing is the number of emptied segments for which the cleaner asks for a checkpoint. It falls with the free
// segments: these must last until that checkpoint and the next one are written.
func (l levels) enoughComing() int32 { return max(min(l.span/2, l.free-l.reserve), l.span/8, 1) }

// short says whether operations must wait for the cleaner.
func (l levels) short() bool { return l.free <= l.reserve }

// low says whether the cleaner should work.
func (l levels) low() bool { return l.free <= l.reserve+l.span*9/8 }

// span is a 14th of the pool, but at least 4 segments and at most 16 GiB.
func (r *room) span() int32 {
	return int32(min(max(int64(r.state.segs.Active())/14, 4), 16<<30/int64(r.state.segs.Bytes)))
}

// A changed page is written to a new place, so freeing space takes some space first. Therefore each kind of work stops
// at a limit of its own, which leaves room for the kinds below it. A checkpoint must always find room, because without
// it no space is ever freed:
//
//	operations    reserve
//	sheds, trims  roomToShed: deleting makes garbage, and the cleaner needs room to clean that
//	moves         fitsMoves: as many blocks move as there is room for, and the rest of the segment stays for now
//	repairs       keptFromMoves, in preferred bad segments: moves out of these take room, and repairs give it back
//	marks         of lost blocks: roomToMark
//	the cleaner   roomToClean
//	checkpoints   no limit
//
// All limits assume the worst case: a piece of work makes another page dirty for each of its blocks. The limits of
// moves and of the cleaner count the rest of open segments too. Log, checkpoint and cleaner may each open a segment at
// the moment when operations stop, and that must not use up the room between the limits.

// reserveSegments are kept for the cleaner and for checkpoints, besides the room for the pages that are dirty now.
// They are the open segment of the log and the next one, the open segments of the other streams, and the small
// parts of a checkpoint.
const reserveSegments = 8

// reserve is the number of segments that operations must leave free. It has room for the next piece of work, and twice
// the room for the pages that are dirty now, because others become dirty while these are written. It also has
// room for the pages that the last checkpoint has spared, and for the overhead of checkpoints.
func (r *room) reserve() int32 {
	pages := r.state.pg.DirtyPages() + r.cut.Left()
	bytes := r.pieceBytes() + r.claimed.Load() + (2*(pages+pages/64)+r.cut.Spared())*format.PageSize + r.overhead()
	return int32(reserveSegments + bytes/int64(r.state.segs.Bytes))
}

// overhead is the room for the whole directory, and for the roots of three checkpoints. In a pool of many TiB these
// take more than the fixed segments of each limit.
func (r *room) overhead() int64 { return r.state.pg.DirectoryBytes() + 3*r.rootBytes.Load() }

// pieceBytes is the room for the pages that the next piece of work may make dirty.
func (r *room) pieceBytes() int64 {
	return pageBytes(min(r.state.identitiesMost(pieceMost), r.state.pg.Pages()))
}

// movedPages estimates how many identity pages change when so many live bytes of blocks move.
func (r *room) movedPages(live int64) int64 {
	blocks := int64(float64(live) * float64(r.state.stored.Load()) / float64(max(r.state.segs.Data(), 1)))
	return min(blocks, r.state.pg.Pages())
}

// pageBytes is the space that writing so many pages takes.
func pageBytes(pages int64) int64 { return pages * format.PageSize * 9 / 8 }

// unwritten is the space that the next checkpoint takes for the pages that are dirty now, and two small checkpoints
// after it. After a crash it may also have to write the pages that the last one has spared.
func (r *room) unwritten() int64 {
	return pageBytes(r.state.pg.DirtyPages()+r.cut.Left()+r.cut.Spared()) + r.overhead()
}

// freeBytes is what can be appended before the last free segment is full.
func (r *room) freeBytes() int64 {
	return int64(r.state.segs.Free())*int64(r.state.segs.Bytes) + r.logLeft.Load()
}

// unused is the bytes of free segments.
func (r *room) unused() int64 { return int64(r.state.segs.Free()) * int64(r.state.segs.Bytes) }

// writable is what the log and the checkpoints can still write.
func (r *room) writable() int64 { return r.freeBytes() + r.rests[streamPages].Load() }

const (
	// pieceMost bounds the blocks in a piece of work that cannot be divided: an operation on one block of a shared
	// leaf, a leaf that is shed, or the moves of one task.
	pieceMost = max(movesPerTask, format.WordsPerPage)
	// cleanSegments are what other writers take while a segment is cleaned: the log, the streams, and the small parts
	// of checkpoints. Moves stop at moveSegments, which leaves enough to clean a segment that holds pages. Repairs
	// that free segments stop at repairSegments, and other work at tightSegments.
	cleanSegments, repairSegments, moveSegments, tightSegments = 3, 4, 5, 6
	// tightRounds is how many checkpoints it takes to free a segment after its last live byte is gone.
	tightRounds = 2
)

// tight says whether the room might not suffice for the dirty pages and those of one more piece of work. The holder of
// the committing role then waits for checkpoints (relieve).
func (r *room) tight() bool { return r.beyond(tightSegments) < r.pieceBytes() }

// roomForPages is how many pages operations may make dirty before the next look at the room.
func (r *room) roomForPages() int64 { return r.beyond(tightSegments) * 8 / 9 / format.PageSize }

// fitsMoves says whether there is room to write so many bytes, and for the pages that change when so many blocks move.
func (r *room) fitsMoves(blocks, bytes int) bool { return r.fitsBeside(moveSegments, blocks, bytes) }

// keptFromMoves is the number of segments at which moves stop. Those out of preferred bad segments are repairs.
func keptFromMoves(preferred bool) int64 {
	if preferred {
		return repairSegments
	}
	return moveSegments
}

// fitsBeside is fitsMoves for work that stops at so many segments.
func (r *room) fitsBeside(segments int64, blocks, bytes int) bool {
	return pageBytes(min(int64(blocks), r.state.pg.Pages()))+int64(bytes)+r.unwritten()+
		segments*int64(r.state.segs.Bytes) <= r.writable()
}

// opening is the room that the next moves to a stream take: none if the rest of its open segment suffices for the write
// that is staged and for one more, else a segment.
func (r *room) opening(rest int64) int {
	if rest >= 2*cleanStage {
		return 0
	}
	return int(r.state.segs.Bytes)
}

// reclaimable says whether checkpoints alone can make room: they free segments, or the room for spared pages.
func (r *room) reclaimable() bool {
	return r.frees() || !r.state.doubts.low.Load() && r.cut.Spared() > 0
}

// frees says whether checkpoints would free much more than their own roots take. The root of a large pool fills
// segments, so those of old roots are always on their way to be free.
func (r *room) frees() bool {
	returning := int64(r.state.segs.Returning()) * int64(r.state.segs.Bytes)
	return !r.state.doubts.low.Load() && 2*tightRounds*r.rootBytes.Load() < returning
}

// roomToShed is how many map leaves can be shed with the room that there is, but not above most.
func (r *room) roomToShed(most int64) int64 {
	spare := int32(tightSegments + 1)
	if r.shortage.full.Load() {
		spare /= 2 // shedding is what can end the shortage
	}
	room := r.beyond(spare)
	if pageBytes(r.state.pg.Pages()) <= room {
		return most
	}
	return max(0, min(most, room/pageBytes(r.state.identitiesMost(format.WordsPerPage))))
}

// short says whether operations must wait for the cleaner.
func (r *room) short() bool { return r.state.segs.Free() <= r.reserve() }

// low says whether the cleaner should work.
func (r *room) low() bool { return r.state.segs.Free() <= r.reserve()+r.span()*9/8 }

// nextSegment implements logStore.
func (r *room) nextSegment(from uint32, seq uint64, to uint32) (after uint32, err error) {
	s := r.state
	s.mu.Lock()
	defer s.mu.Unlock()
	after = s.segs.Take(s.segs.LogClass())
	if after == format.NoSegment {
		return after, fmt.Errorf("log: no free segment: %w", ErrNoSpace)
	}
	if from != format.NoSegment {
		s.segs.Seal(from, seq)
	}
	s.segs.Open(to, streamLog)
	if r.low() || s.segs.Tiered() {
		r.shortage.raise()
	}
	return after, nil
}
