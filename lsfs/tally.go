package lsfs

import "math"

// tally is a row of counters that take one byte each, as long as they are low.
type tally struct {
	low  []uint8
	more map[uint64]uint32 // the rest of counters whose byte is full
}

func (t *tally) add(i uint64) {
	if t.low[i] < math.MaxUint8 {
		t.low[i]++
		return
	}
	if t.more == nil {
		t.more = make(map[uint64]uint32)
	}
	t.more[i]++
}

func (t *tally) at(i uint64) uint32 {
	if n := t.low[i]; n < math.MaxUint8 {
		return uint32(n)
	}
	return math.MaxUint8 + t.more[i]
}
