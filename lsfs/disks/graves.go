package disks

import (
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Graves has a bit for each page of a segment. It is set if the page's first byte belongs to a block or a page of
// metadata that has died. The cleaner needs neither the identity nor the bytes of such a block. A bit that is not set
// says nothing.
type Graves []byte

// At says whether a page has a grave.
func (g Graves) At(page uint32) bool { return int(page/8) < len(g) && g[page/8]&(1<<(page%8)) != 0 }

// Of says whether the block with n bytes at an address has a grave.
func (g Graves) Of(a format.Addr, n uint16) bool {
	page, ok := gravePage(a, n)
	return ok && g.At(page)
}

// gravePage returns the page that begins inside a block. A compressed block may have none.
func gravePage(a format.Addr, n uint16) (page uint32, ok bool) {
	page = (a.Offset() + format.PageSize - 1) / format.PageSize
	return page, page*format.PageSize < a.Offset()+uint32(n)
}

// graveyard keeps the graves of all segments, in RAM only. A segment gets a plot of that RAM with its first grave, and
// returns it when it is empty. While all plots are taken, other segments get no graves (BOUNDED).
type graveyard struct {
	mem       []byte
	plotBytes int
	plots     map[uint32]uint32 // by segment
	vacant    []uint32          // plots that were used before; the others have not taken RAM yet
}

// plotOverhead is the most that a plot takes in graveyard.plots and graveyard.vacant.
const plotOverhead = 24

// KeepGraves sets RAM aside for the graves of the present disks, at most ramMax, and returns how much. It is called
// once, before the table is used.
func (t *Segments) KeepGraves(ramMax int64) int64 {
	y := &t.graveyard
	y.plotBytes, y.plots = int(t.Bytes/format.PageSize/8), map[uint32]uint32{}
	each := int64(y.plotBytes + plotOverhead)
	plots := max(min(ramMax/each, int64(t.present.Load())), 1)
	y.mem = device.AlignedBuffer(int(plots) * y.plotBytes)
	return plots * each
}

// Bury gives a grave to the block with n bytes at an address. No identity may name these bytes, now or later.
func (t *Segments) Bury(a format.Addr, n uint16) {
	page, ok := gravePage(a, n)
	if !ok {
		return
	}
	g := t.Graves(a.Segment())
	if g == nil {
		g = t.graveyard.allot(a.Segment())
	}
	if int(page/8) < len(g) {
		g[page/8] |= 1 << (page % 8)
	}
}

// Graves returns the graves of a segment, nil if it has none. They are valid while the caller holds the lock.
func (t *Segments) Graves(n uint32) Graves {
	if plot, ok := t.graveyard.plots[n]; ok {
		return t.graveyard.at(plot)
	}
	return nil
}

func (y *graveyard) at(plot uint32) Graves { return y.mem[int(plot)*y.plotBytes:][:y.plotBytes] }

// allot gives a segment an empty plot, if one is left.
func (y *graveyard) allot(segment uint32) Graves {
	plot := uint32(len(y.plots))
	if last := len(y.vacant) - 1; last >= 0 {
		plot, y.vacant = y.vacant[last], y.vacant[:last]
	} else if len(y.mem) <= int(plot)*y.plotBytes {
		return nil
	}
	y.plots[segment] = plot
	clear(y.at(plot))
	return y.at(plot)
}

// vacate forgets the graves of a segment.
func (y *graveyard) vacate(segment uint32) {
	if plot, ok := y.plots[segment]; ok {
		delete(y.plots, segment)
		y.vacant = append(y.vacant, plot)
	}
}

func (y *graveyard) close() {
	device.FreeAligned(y.mem)
	*y = graveyard{}
}
