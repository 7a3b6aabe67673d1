package lsfs

import (
	"cmp"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// Repairs have one segment of room that moves may not take (repairSegments). That room comes back only when a bad
// segment loses its last block. Repairs go in the order of the maps, so after random writes they would use it up and
// leave a few blocks in each segment. So the room goes only to as many segments as it can empty.

// roomForRepairs says whether repairs can go on in all segments.
func (r *room) roomForRepairs() bool {
	return r.fitsMoves(storedTogether, storedTogether*dedup.BlockSize)
}

// prefer chooses among bad segments those with the least data, as many as the room for repairs can take. It replaces
// the earlier choice, and returns the new one.
func (r *room) prefer(bad []uint32) (chosen []uint32) {
	segs, used := r.state.segs, map[uint32]int64{}
	segs.Inspect(func() {
		for _, n := range bad {
			if keptByDamage(segs, n) {
				chosen, used[n] = append(chosen, n), int64(segs.At(n).Used())
			}
		}
	})
	slices.SortFunc(chosen, func(a, b uint32) int { return cmp.Compare(used[a], used[b]) })
	var bytes int64
	for i, n := range chosen {
		// An eighth more is for the records of the commits.
		if bytes += used[n]; !r.fitsBeside(repairSegments, int(r.movedPages(bytes)), int(bytes+bytes/8)) {
			chosen = chosen[:i]
			break
		}
	}
	slices.Sort(chosen)
	r.preferred.Store(&chosen)
	return chosen
}

// prefers says whether prefer has chosen a segment.
func (r *room) prefers(segment uint32) (found bool) {
	if chosen := r.preferred.Load(); chosen != nil {
		_, found = slices.BinarySearch(*chosen, segment)
	}
	return found
}

// keptByDamage says whether a segment would yield room if its data could be moved. The caller has Store.mu.
func keptByDamage(segs *disks.Segments, n uint32) bool {
	d := segs.DiskOf(n)
	return d != nil && d.InUse() && segs.At(n).Bad() && segs.At(n).Used() > 0
}
