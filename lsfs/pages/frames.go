package pages

import (
	"cmp"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

const slabFrames = 1024

type frame struct {
	page  uint32 // id of the page in this frame; 0: free, or content saved for a cut
	guard uint64 // round in which the page was held last
	ref   atomic.Bool
}

type slab struct {
	mem    []byte
	frames [slabFrames]frame
}

// frames is the memory for the content of pages. It grows by slabs up to its bound.
type frames struct {
	slabs []*slab
	spare []uint32 // free frames
	max   int
	hand  uint32 // of the clock that looks for pages to evict
}

func (fs *frames) free() {
	for _, sl := range fs.slabs {
		device.FreeAligned(sl.mem)
	}
	fs.slabs = nil
}

func (fs *frames) frameOf(f uint32) *frame { return &fs.slabs[f/slabFrames].frames[f%slabFrames] }

func (fs *frames) mem(f uint32) []byte {
	o := f % slabFrames * format.PageSize
	return fs.slabs[f/slabFrames].mem[o : o+format.PageSize : o+format.PageSize]
}

func (fs *frames) addSlab() {
	base := uint32(len(fs.slabs)) * slabFrames
	fs.slabs = append(fs.slabs, &slab{mem: device.AlignedBuffer(slabFrames * format.PageSize)})
	for f := base + slabFrames - 1; ; f-- {
		if f != 0 { // frame 0 is none
			fs.spare = append(fs.spare, f)
		}
		if f == base {
			return
		}
	}
}

func (fs *frames) release(f uint32) {
	fr := fs.frameOf(f)
	fr.page, fr.guard = 0, 0
	fs.spare = append(fs.spare, f)
}

// alloc finds a frame: a free one, a new one, or that of a clean page. If it finds no page that it may evict, it goes
// beyond the bound rather than fail. Admission before each batch keeps that rare (BOUNDED).
func (pg *Pager) alloc() uint32 {
	if len(pg.spare) == 0 && (len(pg.slabs)+1)*slabFrames <= pg.max {
		pg.addSlab()
	}
	if len(pg.spare) == 0 {
		id := pg.sweep()
		if id == 0 {
			id = pg.sample()
		}
		if id != 0 {
			pg.Evict(id)
		} else {
			pg.addSlab()
		}
	}
	f := pg.spare[len(pg.spare)-1]
	pg.spare = pg.spare[:len(pg.spare)-1]
	return f
}

// searchSteps bounds the frames that sweep and sample look at, because all work on pages waits meanwhile.
const searchSteps = 4096

// sweep moves the hand to a page that may be evicted and was not used since the hand passed it last. If all pages on
// its way were used, it returns the first that may be evicted; 0: there is none.
func (pg *Pager) sweep() (id uint32) {
	total := uint32(len(pg.slabs)) * slabFrames
	for range searchSteps {
		if pg.hand++; total <= pg.hand {
			pg.hand = 1
		}
		fr := pg.frameOf(pg.hand)
		if !pg.evictable(fr) {
			continue
		}
		if !fr.ref.Swap(false) {
			return fr.page
		}
		id = cmp.Or(id, fr.page)
	}
	return id
}

// sample looks all over the frames for a page that may be evicted, and moves the hand there; 0: it finds none. Dirty
// pages come in long runs, because pages that were read one after the other get frames side by side.
func (pg *Pager) sample() (id uint32) {
	total := uint32(len(pg.slabs)) * slabFrames
	for range searchSteps {
		if pg.hand = (pg.hand + total/searchSteps + 1) % total; pg.evictable(pg.frameOf(pg.hand)) {
			return pg.frameOf(pg.hand).page
		}
	}
	return 0
}

func (pg *Pager) evictable(fr *frame) bool {
	return fr.page != 0 && fr.guard != pg.round && pg.page(fr.page).flags&(dirty|cut|staged) == 0
}

// Evict takes a page out of RAM, if it is clean and not held.
func (pg *Pager) Evict(id uint32) {
	p := pg.page(id)
	if p.frame != 0 && pg.evictable(pg.frameOf(p.frame)) {
		pg.release(p.frame)
		p.frame = 0
		pg.nUsed.Add(-1)
	}
}

func (pg *Pager) place(id, f uint32) {
	fr := pg.frameOf(f)
	fr.page = id
	fr.ref.Store(true)
	pg.page(id).frame = f
	pg.nUsed.Add(1)
}
