package lsfs

import (
	"fmt"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// A reserved volume can always be written as a whole: the pool keeps room for all of its blocks, even if their data
// neither compresses nor is stored already, and whatever other volumes do.
//
// The room kept is all that reserved volumes can take (reservedBlock for each block) less the bytes that they take
// already. The store does not count the bytes that only reserved volumes name. It uses a lower bound: the stored bytes,
// less a whole block for each block that anything else maps. So the room kept may be too much, by what other volumes
// save by reduction and share in snapshots, but by no more than the reserved volumes hold. It is never too little:
//
//	taken, at least     stored bytes - blocks that other volumes map x 4 KiB
//	kept                blocks of all reserved volumes x reservedBlock - taken - an identity for each 4 KiB taken
//
// The blocks of a snapshot count as others'. So a snapshot of a reserved volume takes room for all that it maps, and
// is refused without that room.
type reservations struct {
	sizes atomic.Pointer[map[vol.ID]uint64] // in blocks; never changed in place
	full  atomic.Int64                      // the most bytes that all of them can take

	totals totals
}

// reservedBlock is the most bytes that a block can take, with its identity.
const reservedBlock = dedup.BlockSize + identityCost

// ReservedBytes returns the room kept for so many reserved blocks while none of them is written.
func ReservedBytes(blocks uint64) uint64 { return blocks * reservedBlock }

// Reserve sets the reserved volumes and their numbers of blocks. A volume that this store does not have yet may be
// among them. The caller has made sure that there is room (ReserveTakes). The setting lasts until the store is closed.
func (s *Store) Reserve(sizes map[vol.ID]uint64) {
	full := int64(0)
	for _, blocks := range sizes {
		full += int64(blocks) * reservedBlock
	}
	s.reserved.sizes.Store(&sizes)
	s.reserved.full.Store(full)
}

// Reserved reports whether the pool keeps room for the whole volume.
func (v *Volume) Reserved() bool { return v.s.reserved.has(v.id) }

// yields says whether the pool keeps room that this volume must not take.
func (v *Volume) yields() bool { return v.s.reserved.full.Load() > 0 && !v.Reserved() }

// Encroaches says whether writes of so many bytes to this volume might take room that is kept for reserved ones. It
// does no I/O.
func (v *Volume) Encroaches(bytes int64) bool {
	s, add := v.s, bytes/dedup.BlockSize*reservedBlock
	return v.yields() && s.usable.Load() < s.charged()+add+s.reserved.full.Load() && unpromised(s) < add
}

// unpromised returns the room that is neither in use nor kept. It is negative if the pool lacks room that it keeps.
func unpromised(s *Store) int64 { return s.usable.Load() - s.charged() - s.kept() }

func (r *reservations) has(id vol.ID) bool {
	sizes := r.sizes.Load()
	if sizes == nil {
		return false
	}
	_, ok := (*sizes)[id]
	return ok
}

// ReserveTakes returns for each of some volumes how many more bytes the pool would keep if it reserved so many blocks
// for that one.
func (s *Store) ReserveTakes(wanted map[vol.ID]uint64) map[vol.ID]int64 {
	var sizes map[vol.ID]uint64
	if now := s.reserved.sizes.Load(); now != nil {
		sizes = *now
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	before, data := s.reserveOf(sizes), s.segs.Data()
	takes := make(map[vol.ID]int64, len(wanted))
	for id, blocks := range wanted {
		after := before
		if now, is := sizes[id]; is {
			after.count(s.volumes[id], now, -1)
		}
		after.count(s.volumes[id], blocks, 1)
		takes[id] = after.kept(data) - before.kept(data)
	}
	return takes
}

// kept returns how much of the usable size only reserved volumes may take, beyond what they have.
func (s *state) kept() int64 {
	if s.reserved.full.Load() == 0 {
		return 0
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.keptLocked()
}

func (s *state) keptLocked() int64 {
	sizes := s.reserved.sizes.Load()
	if sizes == nil {
		return 0
	}
	return s.keptFor(*sizes, 0)
}

// keptFor is kept for the given volumes, as if other volumes mapped more blocks in addition. The caller has Store.mu.
func (s *state) keptFor(sizes map[vol.ID]uint64, more uint64) int64 {
	if len(sizes) == 0 {
		return 0
	}
	r := s.reserveOf(sizes)
	r.others += int64(more)
	return r.kept(s.segs.Data())
}

// reserve has the sums from which the room kept follows, in blocks.
type reserve struct {
	full           int64 // of reserved volumes
	mapped, others int64 // by reserved volumes, by anything else
	uncounted      bool  // a rollback has left blocks behind, which are not counted anywhere
}

// reserveOf sums up the pool as if the given volumes were reserved. The caller has Store.mu.
func (s *state) reserveOf(sizes map[vol.ID]uint64) reserve {
	r := reserve{others: s.reserved.totals.mapped, uncounted: s.reserved.totals.old > 0}
	for id, blocks := range sizes {
		r.count(s.volumes[id], blocks, 1)
	}
	return r
}

// count reserves so many blocks for a volume (sign is 1), or takes that back (-1). v is nil if the store does not have
// the volume.
func (r *reserve) count(v *Volume, blocks uint64, sign int64) {
	r.full += sign * int64(blocks)
	if v != nil && !v.deleting {
		r.mapped += sign * int64(min(v.mapped, blocks))
		r.others -= sign * int64(v.mapped)
	}
}

// kept returns the bytes that are kept in a pool that stores so many.
func (r *reserve) kept(stored int64) int64 {
	if r.uncounted {
		return r.full * reservedBlock
	}
	taken := max(0, min(stored-r.others*dedup.BlockSize, r.mapped*dedup.BlockSize))
	return r.full*reservedBlock - taken - taken/dedup.BlockSize*identityCost
}

// besides returns the most room that a write of references takes in a volume without reservation. Such a reference may
// name a block that only a reserved volume named before. Then both volumes hold the block, and overwriting it in the
// reserved one frees nothing.
func besides(blocks []dedup.Block) (n int64) {
	for i := range blocks {
		if b := &blocks[i]; b.Encoding != dedup.Zero && len(b.Data) == 0 {
			n += reservedBlock
		}
	}
	return n
}

// SnapshotTakes returns how many bytes a snapshot of the volume takes from the room for others: 0 if the volume is not
// reserved.
func (v *Volume) SnapshotTakes() int64 {
	if !v.Reserved() {
		return 0
	}
	s := v.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	return int64(v.mapped) * reservedBlock
}

// keepsPromise refuses a snapshot of a reserved volume if the pool lacks room for both the snapshot and the whole
// volume. The caller has Store.mu.
func (s *Store) keepsPromise(v *Volume) error {
	if !v.Reserved() {
		return nil
	}
	lacks := s.charged() + s.waiting.Load() + s.keptFor(*s.reserved.sizes.Load(), v.mapped) - s.usable.Load()
	if lacks <= 0 {
		return nil
	}
	return fmt.Errorf("volume %d is reserved, and the pool lacks %d bytes to hold a snapshot "+
		"and all of the volume beside it: %w",
		v.id, lacks, ErrNoSpace)
}
