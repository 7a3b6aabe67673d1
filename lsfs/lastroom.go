package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Operations that need no room go on in a full pool, but their commits and changed pages take segments too, and so does
// each start. The cleaner may be unable to win these back, and a halted pool (doubts.low) frees none at all. A
// checkpoint that finds no segment stops the store, and every start after it. So the store refuses more and more as the
// last segments go:
//
//	refusing          new data
//	spent             any change of blocks, before the owner of a volume gives it a number
//	exhausted         any change of blocks, even with a number; snapshots and rollbacks without one
//	AdmitState        changes of the ordered state, before they get a number
//	roomToLog         any commit
//	roomToCheckpoint  checkpoints that free nothing

// haltedSegments are kept in a halted pool: one to store corrected counts, and one to end the halt. A restart may come
// between the two.
const haltedSegments = 2

// beyond is the free bytes besides so many segments and the room for the next checkpoints. It may be negative.
func (r *room) beyond(segments int32) int64 {
	return r.unused() - r.unwritten() - int64(segments)*int64(r.state.segs.Bytes)
}

// spares says whether so many segments are free besides the room for the next checkpoints.
func (r *room) spares(segments int32) bool { return r.beyond(segments) >= 0 }

// refusing says whether the store refuses operations that need space, because even the cleaner finds none. Then
// something is wrong with the pool, such as segments that cannot be read.
func (r *room) refusing() bool { return r.shortage.full.Load() && r.short() }

// gainsNoRoom says whether the cleaner will make no more room: it has given up, or the pool is halted.
func (r *room) gainsNoRoom() bool { return r.state.doubts.low.Load() || r.refusing() }

// spent says whether the owner of a volume must not admit a change of so many identities, not even an unmap. A node
// withdraws if its store refuses an operation that it has given a number.
func (r *room) spent(identities uint32) bool {
	return r.state.doubts.low.Load() && r.tight() ||
		r.gainsNoRoom() && r.beyond(moveSegments) < pageBytes(r.waitingPages.Load()+r.pagesFor(identities))
}

// bears says whether a long unmap or clone has room without the cleaner, which may fail to make more.
func (r *room) bears(identities uint32) bool {
	return r.pagesFor(identities) <= r.roomForPages() && !r.spent(identities)
}

// pagesOfAny is the room that any operation may take. In a full pool it gets some three checkpoints of its own, each
// with pages of the directory, headers and parity.
const pagesOfAny = 24

// pagesFor estimates the most pages that checkpoints write for a change of so many identities. Each may be on a page of
// its own. If all pages may be dirty at once, each counts once at most.
func (r *room) pagesFor(identities uint32) int64 {
	words := int64(identities)
	if r.state.pg.SharedPages() > 0 {
		words += 2 * format.WordsPerPage // a copy of its first and its last leaf may count all their references
	}
	n := r.state.identitiesMost(words)
	if all := r.state.pg.Pages(); all < r.dirtyHard {
		n = min(n, all)
	}
	return pagesOfAny + n
}

// exhausted says whether half of the reserve is used up. A replica then refuses what an owner with more room admitted.
func (r *room) exhausted() bool { return !r.spares(reserveSegments / 2) }

// keepLast is the error of a change to a volume that is refused for the sake of checkpoints.
func (r *room) keepLast(id vol.ID) error {
	r.stats.spaceRefused.Add(1)
	if r.state.doubts.low.Load() {
		return fmt.Errorf("volume %d: %w", id, r.noSpace())
	}
	return fmt.Errorf("volume %d: the cleaner finds nothing to free, so the pool needs another disk: %w", id,
		ErrNoSpace)
}

// noSpace returns ErrNoSpace. If the pool is halted it says so: deleting data would not help.
func (r *room) noSpace() error {
	if r.state.doubts.low.Load() {
		return fmt.Errorf("the pool frees nothing until a scrub has ended: %w", ErrNoSpace)
	}
	return ErrNoSpace
}

// roomToSnapshot returns nil if the owner of a volume may admit a snapshot or a rollback.
func (r *room) roomToSnapshot(id vol.ID) error {
	if r.gainsNoRoom() && r.exhausted() {
		return r.keepLast(id)
	}
	return nil
}

// AdmitState says whether the owner of a volume may give an OpState a number. It does no I/O. Hosts fence each other
// with such changes, so these go on longest: until one segment is left before roomToLog ends.
func (v *Volume) AdmitState() bool { return !v.s.gainsNoRoom() || v.s.spares(v.s.logNeeds()+1) }

// roomToLog says whether a batch fits the log's open segment, or the log may take another one.
func (r *room) roomToLog() bool {
	return batchTarget(r.state.segs) <= r.logLeft.Load() || r.spares(r.logNeeds())
}

// logNeeds is how many segments must be free for the log to take one.
func (r *room) logNeeds() int32 {
	if r.state.doubts.low.Load() {
		return 1 + haltedSegments
	}
	return 1
}

// roomToCheckpoint says whether a checkpoint may be written that the store could do without.
func (r *room) roomToCheckpoint() bool {
	return !r.state.doubts.low.Load() || r.unwritten() <= r.rests[streamPages].Load() || r.spares(haltedSegments)
}
