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
	row    []uint32          // frames
	places map[uint32]uint32 // by page: the number of its cell in the row
}

func (cs *cells) count() int { return len(cs.places) }

func (cs *cells) at(i int) *cell {
	return &(*[cellsPerFrame]cell)(unsafe.Pointer(&cs.frames.mem(cs.row[i/cellsPerFrame])[0]))[i%cellsPerFrame]
}

// add appends the cell of a page that has none. A frame must be spare.
func (cs *cells) add(c *cell) {
	i := cs.count()
	if i%cellsPerFrame == 0 {
		cs.row = append(cs.row, cs.frames.spare.pop())
	}
	*cs.at(i), cs.places[c.id] = *c, uint32(i)
}

// remove takes a cell out of the row.
func (cs *cells) remove(c *cell) {
	id, last := c.id, cs.count()-1
	*c = *cs.at(last)
	cs.places[c.id] = cs.places[id]
	delete(cs.places, id)
	if last%cellsPerFrame == 0 {
		cs.frames.release(cs.row[len(cs.row)-1])
		cs.row = cs.row[:len(cs.row)-1]
	}
}
