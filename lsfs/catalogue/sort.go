package catalogue

import (
	"cmp"
	"math/bits"
	"slices"
)

const (
	// splitFrom is the number of blocks from which on splitting is faster than comparing.
	splitFrom = 64
	// splitStep is the number of blocks that are split between two pauses.
	splitStep = 16 << 10
)

func byKey(a, b Block) int {
	if a.Key != b.Key {
		return cmp.Compare(a.Key, b.Key)
	}
	return cmp.Compare(a.Ref, b.Ref)
}

// sortBlocks sorts blocks byKey, in place. It splits them by the highest eight bits in which their keys differ, and
// then sorts each part. A sort by comparisons would keep a processor from hosts for a quarter of a second.
func sortBlocks(blocks []Block, pause Pause) error {
	var differing Key
	for i := range blocks {
		differing |= blocks[i].Key ^ blocks[0].Key
	}
	if len(blocks) < splitFrom || differing == 0 {
		slices.SortFunc(blocks, byKey)
		return nil
	}
	ends, err := split(blocks, max(bits.Len64(uint64(differing))-8, 0), pause)
	start := 0
	for i := 0; i < len(ends) && err == nil; i++ {
		err, start = sortBlocks(blocks[start:ends[i]], pause), ends[i]
	}
	return err
}

// split orders blocks by the eight bits of their keys from shift on. It returns the end of the part of each value.
func split(blocks []Block, shift int, pause Pause) (ends [256]int, err error) {
	for i := range blocks {
		ends[uint8(blocks[i].Key>>shift)]++
	}
	var next [256]int // in each part, the first place that may hold a block of another part
	for part := 1; part < len(ends); part++ {
		next[part] = ends[part-1]
		ends[part] += ends[part-1]
	}
	placed := 0
	for part := range ends {
		for ; next[part] < ends[part]; placed++ {
			if placed%splitStep == 0 {
				if err := pause(); err != nil {
					return ends, err
				}
			}
			b := &blocks[next[part]]
			to := &next[uint8(b.Key>>shift)]
			*b, blocks[*to] = blocks[*to], *b
			*to++
		}
	}
	return ends, nil
}
