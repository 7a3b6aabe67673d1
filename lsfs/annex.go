package lsfs

// The annex of a volume is a range of AnnexBlocks block numbers behind the largest possible volume, in the same map.
// Clones fill it; reads, unmaps and the copies of a resync can use it; writes cannot. Resize and the trim of a
// volume's tail leave it alone. Its mapped blocks have a counter of their own. It is deleted with the volume.

import "github.com/twinsan/twinsan/vol"

const (
	annexEnd = uint64(AnnexStart) + AnnexBlocks
	// annexChunk is the first chunk of an annex.
	annexChunk = uint64(AnnexStart) >> chunkShift
)

// holds says whether count blocks from start on are all in the volume or all in its annex.
func (v *Volume) holds(start, count uint64) bool {
	if n := v.size.Load(); start <= n && count <= n-start {
		return true
	}
	return !v.bare && uint64(AnnexStart) <= start && start <= annexEnd && count <= annexEnd-start
}

// present returns the reason why blocks cannot be read, nil if they can. The caller has Store.mu.
func (v *Volume) present(start, count uint64) error {
	switch {
	case v.deleting || v.stale:
		return ErrNoVolume
	case !v.holds(start, count):
		return ErrRange
	}
	return nil
}

// InRange says whether count blocks from start on are all in the volume or all in its annex. It takes no lock.
func (v *Volume) InRange(start vol.BlockNo, count uint64) bool { return v.holds(uint64(start), count) }

// AnnexMapped is the number of blocks of the annex that are not holes.
func (v *Volume) AnnexMapped() uint64 {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	return v.annex
}
