package replication

import (
	"context"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// space checks whether the pools have room for writes to a volume: this node's pool, and those of the
// other members as of their last answers to beacons.
type space struct {
	ctx      context.Context
	copy     *atomic.Pointer[copyRef]
	members  *atomic.Pointer[[]NodeID]
	peers    *atomic.Pointer[map[NodeID]*peer]
	works    *workPool     // operations in flight
	refusals *atomic.Int64 // counts requests refused for lack of room
}

// roomMargin is kept free in every other pool, beyond the data in flight, because the last report of
// its room may be out of date.
const roomMargin = 8 << 20

// holes returns the known holes of this node's copy among the chunks of the blocks [start, end).
func (s *space) holes(start, end vol.BlockNo) vol.Chunks {
	c := s.copy.Load()
	if c == nil {
		return nil
	}
	first, last := uint32(start/wire.ChunkBlocks), uint32((end-1)/wire.ChunkBlocks)
	return holesOf(s.ctx, c, vol.Chunks{{First: first, End: last + 1}})
}

// unmapPart returns how many of count blocks this node's pool should unmap at once.
func (s *space) unmapPart(start vol.BlockNo, count uint32) uint32 {
	if c := s.copy.Load(); c != nil {
		return c.UnmapPart(start, count)
	}
	return count
}

// mayUnmap returns true if the pool of every member can take an unmap. It always can if no snapshot or
// clone refers to the range. The other pools need no room if the unmap frees as much as it takes here.
func (s *space) mayUnmap(start vol.BlockNo, count uint32) bool {
	c := s.copy.Load()
	return c == nil || s.admit(s.holds(c, start, count, func() bool {
		return !c.Kept(start, count) ||
			c.AdmitUnmap(start, count) && (s.othersHaveRoom() || !c.UnmapGrows(start, count))
	}))
}

// mayClone returns true if the pool of every member can take a clone. A reserved source cannot free the cloned blocks
// any more, so they take room from a volume that is not reserved.
func (s *space) mayClone(start vol.BlockNo, source *Volume, from vol.BlockNo, count uint32) bool {
	c, src := s.copy.Load(), source.copy.replica.Load()
	if c == nil || !c.AdmitClone(start, source.id, from, count) {
		return false
	}
	if src != nil && src.Reserved() && !c.Reserved() {
		return s.othersTake(int64(lsfs.ReservedBytes(uint64(count))))
	}
	return s.othersHaveRoom()
}

// mayChangeState returns true if this node's pool can take a change of the ordered state.
func (s *space) mayChangeState() bool {
	c := s.copy.Load()
	return c == nil || s.admit(c.AdmitState())
}

// hasRoom returns true if there is room for w's new data, and counts a refusal if not.
func (s *space) hasRoom(w *work) bool {
	w.op.Admitted = s.fits(w)
	return s.admit(w.op.Admitted)
}

// fits returns true if the pool of every member can take w's new data; a replica that is being filled
// does not count. If room is short, writes that free as much as they take still pass: overwrites, zeros,
// and duplicates unless the pool keeps room for other volumes. If snapshots refer to the overwritten data, overwriting
// frees nothing and copies metadata.
func (s *space) fits(w *work) bool {
	c := s.copy.Load()
	if c == nil {
		return len(w.buf) == 0
	}
	start, count, takes := w.op.Start, uint32(len(w.op.Blocks)), c.Takes(w.op.Blocks)
	if takes == 0 && !c.Kept(start, count) {
		return true
	}
	if !s.holds(c, start, count, func() bool { return c.Admit(start, w.op.Blocks) }) {
		return false
	}
	// Admit does not see the other writes in flight. The copies are equal, so an overwrite frees as much in other
	// pools as here.
	return c.Reserved() || s.othersTake(takes) && !c.Encroaches(s.works.used.Load()) ||
		s.holds(c, start, count, func() bool { return !c.Kept(start, count) && !c.Grows(start, w.op.Blocks) })
}

// othersTake charges the pools of the other members with new data and returns true, if all have room for it.
func (s *space) othersTake(bytes int64) bool {
	if !s.othersHave(bytes + s.works.used.Load() + roomMargin) {
		return false
	}
	peers := *s.peers.Load()
	for _, id := range *s.members.Load() {
		if p := peers[id]; p != nil {
			p.room.Add(-bytes)
		}
	}
	return true
}

// othersHave returns true if the pool of every other member has so many free bytes.
func (s *space) othersHave(bytes int64) bool {
	peers := *s.peers.Load()
	for _, id := range *s.members.Load() {
		if p := peers[id]; p != nil && p.room.Load() < bytes {
			return false
		}
	}
	return true
}

// holds returns the result of ok, which judges a change of a range by the metadata in RAM and assumes the worst of the
// rest. So before it returns false, it reads that metadata and asks again.
func (s *space) holds(c Copy, start vol.BlockNo, count uint32, ok func() bool) bool {
	if ok() {
		return true
	}
	_ = c.ReadOld(s.ctx, start, count) // ok assumes the worst of damaged metadata too
	return ok()
}

// still returns ErrNoSpace if w had to wait for its range and this node's pool has no room for it any more. Each write
// that waits was admitted as if it were the only one, and a snapshot may have been taken meanwhile, which keeps what w
// overwrites. The store of an owner has to take each operation that has a number.
func (s *space) still(w *work) error {
	if c := s.copy.Load(); !w.hold.waited || c == nil || s.admit(c.Admit(w.op.Start, w.op.Blocks)) {
		return nil
	}
	return ErrNoSpace
}

// othersHaveRoom returns true if the pool of every other member has some room for metadata: a clone
// needs 34 pages of the map and some of identities.
func (s *space) othersHaveRoom() bool {
	c := s.copy.Load()
	return c != nil && c.Reserved() || s.othersHave(s.works.used.Load()+roomMargin)
}

// ample returns true if no write of the volume needs the room of the blocks that it replaces, in any pool. own is the
// free room of this node's pool.
func (s *space) ample(own uint64) bool {
	c := s.copy.Load()
	return c != nil && (c.Reserved() || own >= uint64(s.works.used.Load()+roomMargin)) && s.othersHaveRoom()
}

// othersKeepSnapshot returns true if the pools of the other members have room for a snapshot of the
// volume, in addition to the room that they keep for the volume.
func (s *space) othersKeepSnapshot(c Copy) bool {
	return !c.Reserved() || s.othersHave(c.SnapshotTakes())
}

// admit returns room, and counts a refusal if it is false.
func (s *space) admit(room bool) bool {
	if !room {
		s.refusals.Add(1)
	}
	return room
}
