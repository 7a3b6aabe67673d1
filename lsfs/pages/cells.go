package pages

import (
	"unsafe"

	"github.com/twinsan/twinsan/lsfs/format"
)

// cell is a condensed page in a frame. It must contain no pointers.
type cell struct {
	condensed
	id   uint32
	used uint32 // shelf.evictions when the page was last asked for
}

const cellsPerFrame = format.PageSize / int(unsafe.Sizeof(cell{}))

// cells keeps cells in frames, in a row without gaps. Removing a cell moves the last cell into its place.
type cells struct {
	frames *frames
	row    []uint32     // frames
	places List[uint32] // by page: the number of its cell in the row, counted from 1; 0: it has none
	count  int
}

func (cs *cells) has(id uint32) bool { return int(id) < cs.places.Len() && *cs.places.At(id) != 0 }

// find returns the cell of a page, or nil. It is valid until a cell is removed, as by alloc.
func (cs *cells) find(id uint32) *cell {
	if !cs.has(id) {
		return nil
	}
	return cs.at(int(*cs.places.At(id)) - 1)
}

func (cs *cells) at(i int) *cell {
	return &(*[cellsPerFrame]cell)(unsafe.Pointer(&cs.frames.mem(cs.row[i/cellsPerFrame])[0]))[i%cellsPerFrame]
}

// reachStep bounds the growth of places in one call, because operations wait meanwhile.
const reachStep = 1 << 16

// reach extends places towards a page, and says whether it has got there.
func (cs *cells) reach(id uint32) bool {
	cs.places.Grow(min(id+1, uint32(cs.places.Len())+reachStep))
	return int(id) < cs.places.Len()
}

// add appends the cell of a page that has none, and that was reached. A frame must be spare.
func (cs *cells) add(c *cell) {
	if cs.count%cellsPerFrame == 0 {
		cs.row = append(cs.row, cs.frames.spare.pop())
	}
	*cs.at(cs.count) = *c
	cs.count++
	*cs.places.At(c.id) = uint32(cs.count)
}

// remove takes a cell out of the row.
func (cs *cells) remove(c *cell) {
	place := cs.places.At(c.id)
	cs.count--
	*c = *cs.at(cs.count)
	*cs.places.At(c.id) = *place
	*place = 0
	if cs.count%cellsPerFrame == 0 {
		cs.frames.release(cs.row[len(cs.row)-1])
		cs.row = cs.row[:len(cs.row)-1]
	}
}
