package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/vol"
)

// Operations that need no room go on in a full pool, but their commits and changed pages take segments too, and so does
// each start. The cleaner may be unable to win these back, and a halted pool (doubts.low) frees none at all. A
// checkpoint that finds no segment stops the store, and every start after it. So the store refuses more and more as the
// last segments go:
//
//	refusing          new data
//	spent             any change of blocks, before the owner of a volume gives it a number
//	exhausted         any change of blocks, even with a number
//	roomToLog         any commit
//	roomToCheckpoint  checkpoints that free nothing

// haltedSegments are kept in a halted pool: one to store corrected counts, and one to end the halt. A restart may come
// between the two.
const haltedSegments = 2

// spares says whether so many segments are free besides the room for the next checkpoints.
func (r *room) spares(segments int32) bool {
	return r.unwritten()+int64(segments)*int64(r.state.segs.Bytes) <= r.unused()
}

// refusing says whether the store refuses operations that need space, because even the cleaner finds none. Then
// something is wrong with the pool, such as segments that cannot be read.
func (r *room) refusing() bool { return r.shortage.full.Load() && r.short() }

// spent says whether the owner of a volume must admit no change of blocks, not even an unmap.
func (r *room) spent() bool {
	return r.state.doubts.low.Load() && r.tight() || r.refusing() && !r.spares(moveSegments)
}

// exhausted says whether half of the reserve is used up. A replica then refuses what an owner with more room admitted.
func (r *room) exhausted() bool { return !r.spares(reserveSegments / 2) }

// keepLast is the error of a change to a volume that is refused for the sake of checkpoints.
func (r *room) keepLast(id vol.ID) error {
	r.stats.spaceRefused.Add(1)
	why := "the cleaner finds nothing to free, so the pool needs another disk"
	if r.state.doubts.low.Load() {
		why = "the pool frees nothing until a scrub has ended"
	}
	return fmt.Errorf("volume %d: %s: %w", id, why, ErrNoSpace)
}

// roomToLog says whether a batch fits the log's open segment, or the log may take another one.
func (r *room) roomToLog() bool {
	segments := int32(1)
	if r.state.doubts.low.Load() {
		segments += haltedSegments
	}
	return batchTarget(r.state.segs) <= r.logLeft.Load() || r.spares(segments)
}

// roomToCheckpoint says whether a checkpoint may be written that the store could do without.
func (r *room) roomToCheckpoint() bool {
	return !r.state.doubts.low.Load() || r.unwritten() <= r.rests[streamPages].Load() || r.spares(haltedSegments)
}
