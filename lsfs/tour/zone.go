package tour

import (
	"encoding/binary"
	"math"

	"github.com/twinsan/twinsan/vol"
)

const (
	// zonePages is the size of a zone: 256 MiB. With smaller zones the blocks of one are further apart in the volume,
	// and take more bytes; larger ones take more RAM while they are sorted.
	zonePages = 1 << 16
	// zoneBytes is the RAM of an empty zone, with its entry in the map.
	zoneBytes = 80
)

// zone is a queue of the blocks that are stored in one part of a disk. All are added before any is taken.
//
// Each run of blocks is a varint: twice its distance from the end of the run before, plus 1 if it has several blocks.
// Then a byte follows with their number.
type zone struct {
	runs         []byte
	last         int         // offset of the last run
	added, taken vol.BlockNo // ends of the last runs that were added and taken
}

func (z *zone) empty() bool { return len(z.runs) == 0 }

func (z *zone) add(b vol.BlockNo) {
	switch follows := !z.empty() && b == z.added; {
	case follows && z.runs[z.last]&1 == 0:
		z.runs[z.last] |= 1
		z.runs = append(z.runs, 2)
	case follows && z.runs[len(z.runs)-1] < math.MaxUint8:
		z.runs[len(z.runs)-1]++
	default:
		z.last = len(z.runs)
		z.runs = binary.AppendUvarint(z.runs, uint64(b-z.added)<<1)
	}
	z.added = b + 1
}

// take removes runs until it has n blocks, or all.
func (z *zone) take(n int) (blocks []vol.BlockNo) {
	for !z.empty() && len(blocks) < n {
		head, size := binary.Uvarint(z.runs)
		count := byte(1)
		if head&1 != 0 {
			count = z.runs[size]
			size++
		}
		z.runs = z.runs[size:]
		z.taken += vol.BlockNo(int64(head) >> 1) // the distance may be negative
		for range count {
			blocks = append(blocks, z.taken)
			z.taken++
		}
	}
	return blocks
}
