package lsfs

import (
	"cmp"
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// ByPlace sorts blocks by where they are stored, so that the log is read from its beginning to its end: blocks that
// were written one after the other are neighbours there, wherever they are in the volume. It does no I/O. Holes, and
// blocks whose metadata is not in RAM, come first, in the order that they have. If the metadata of most blocks is not
// in RAM, all keep their order: the others would be far apart in the log anyway, and their leaves would be read twice.
func (v *Volume) ByPlace(blocks []vol.BlockNo) {
	type placed struct {
		at format.Addr
		no vol.BlockNo
	}
	list, unknown := make([]placed, 0, len(blocks)), 0
	for part := range slices.Chunk(blocks, readBlocks) { // writes wait for the lock
		v.s.mu.RLock()
		for _, no := range part {
			p := placed{no: no}
			if _, entry, missing := v.identity(no); entry != nil {
				p.at = format.EntryAddr(entry)
			} else if missing != 0 {
				unknown++
			}
			list = append(list, p)
		}
		v.s.mu.RUnlock()
	}
	if unknown > len(blocks)/2 {
		return
	}
	slices.SortStableFunc(list, func(a, b placed) int { return cmp.Compare(a.at, b.at) })
	for i := range list {
		blocks[i] = list[i].no
	}
}
