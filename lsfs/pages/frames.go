package pages

import (
	"cmp"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

const (
	slabFrames = 1024
	slabBytes  = slabFrames * format.PageSize
)

// marks has two bits for each of 64 frames. Every step of a walk looks at them, so they are packed tightly enough to
// stay in the processor's cache.
type marks struct {
	used atomic.Uint64 // since the hand passed the frame; readers set it too
	held uint64        // in this round
}

// frames is the memory for the content of pages. It grows by slabs up to its bound.
type frames struct {
	slabs  [][]byte
	pageIn List[uint32] // by frame: the page in it; 0: free, patches, cells, or content saved for a cut
	slots  List[Slots]  // by frame, for identity pages
	writes List[uint8]  // by frame: checkpoints that wrote the page since it came, up to busyWrites
	marks  []marks
	spare  List[uint32] // free frames
	held   []uint32     // frames that were held in this round; belongs to the committing role
	max    int
	supply *supply // during a start; else nil
	hand   uint32  // of the clock that looks for pages to evict
}

func (fs *frames) free() {
	for _, slab := range fs.slabs {
		device.FreeAligned(slab)
	}
	fs.slabs = nil
}

func (fs *frames) mem(f uint32) []byte {
	o := f % slabFrames * format.PageSize
	return fs.slabs[f/slabFrames][o : o+format.PageSize : o+format.PageSize]
}

func (fs *frames) marksOf(f uint32) (m *marks, bit uint64) { return &fs.marks[f/64], 1 << (f % 64) }

// use marks a frame as used, so that the hand passes it once more.
func (fs *frames) use(f uint32) {
	if m, bit := fs.marksOf(f); m.used.Load()&bit == 0 {
		m.used.Or(bit)
	}
}

// unuse takes that mark away, and says whether the frame had it.
func (fs *frames) unuse(f uint32) bool {
	m, bit := fs.marksOf(f)
	return m.used.And(^bit)&bit != 0
}

// hold keeps the page in a frame from being evicted until letGo.
func (fs *frames) hold(f uint32) {
	if m, bit := fs.marksOf(f); m.held&bit == 0 {
		m.held |= bit
		fs.held = append(fs.held, f)
	}
}

// letGo ends all holds.
func (fs *frames) letGo() {
	for _, f := range fs.held {
		fs.marks[f/64].held = 0
	}
	fs.held = fs.held[:0]
}

// mayGrow says whether one more slab is within the bound.
func (fs *frames) mayGrow() bool { return (len(fs.slabs)+1)*slabFrames <= fs.max }

func (fs *frames) addSlab() { fs.spareRest(fs.attach(fs.supply.take())) }

// attach makes frames of a slab, and returns the first. None of them is spare before spareRest.
func (fs *frames) attach(slab []byte) (first uint32) {
	first = uint32(len(fs.slabs)) * slabFrames
	fs.slabs = append(fs.slabs, slab)
	fs.pageIn.Grow(first + slabFrames)
	fs.slots.Grow(first + slabFrames)
	fs.writes.Grow(first + slabFrames)
	fs.marks = append(fs.marks, make([]marks, slabFrames/64)...)
	return first
}

// spareRest makes the frames of a new slab spare that have no page.
func (fs *frames) spareRest(first uint32) {
	for f := first + slabFrames - 1; f >= max(first, 1); f-- { // frame 0 is none
		if *fs.pageIn.At(f) == 0 {
			fs.spare.push(f)
		}
	}
}

func (fs *frames) release(f uint32) {
	m, bit := fs.marksOf(f)
	m.held &^= bit
	*fs.pageIn.At(f) = 0
	fs.spare.push(f)
}

// alloc finds a frame.
func (pg *Pager) alloc() uint32 {
	pg.makeSpare()
	return pg.spare.pop()
}

// makeSpare provides a spare frame: a new one, one of the shelf, or that of a clean page. If it finds no page that it
// may evict, it goes beyond the bound rather than fail. Admission before each batch keeps that rare (BOUNDED).
func (pg *Pager) makeSpare() {
	for pg.spare.Len() == 0 {
		if pg.mayGrow() || !pg.shelf.shrink() && !pg.displace() {
			pg.addSlab()
		}
	}
}

// displace takes the frame from a page that was not used lately, and says whether it found one.
func (pg *Pager) displace() bool {
	id := pg.sweep()
	if id == 0 {
		if id = pg.sample(); id == 0 {
			return false
		}
	}
	pg.Shelve(id)
	pg.shelf.tick()
	if !pg.Patches.churn.high {
		pg.Patches.folder.evicted++
	}
	return true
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
		if !pg.evictable(pg.hand) {
			continue
		}
		if !pg.unuse(pg.hand) {
			return *pg.pageIn.At(pg.hand)
		}
		id = cmp.Or(id, *pg.pageIn.At(pg.hand))
	}
	return id
}

// sample looks all over the frames for a page that may be evicted, and moves the hand there; 0: it finds none. Dirty
// pages come in long runs, because pages that were read one after the other get frames side by side.
func (pg *Pager) sample() (id uint32) {
	total := uint32(len(pg.slabs)) * slabFrames
	for range searchSteps {
		if pg.hand = (pg.hand + total/searchSteps + 1) % total; pg.evictable(pg.hand) {
			return *pg.pageIn.At(pg.hand)
		}
	}
	return 0
}

func (pg *Pager) evictable(f uint32) bool {
	m, bit := pg.marksOf(f)
	id := *pg.pageIn.At(f)
	return id != 0 && m.held&bit == 0 && pg.page(id).flags&(dirty|cut|staged) == 0
}

// Evict is Shelve, but the shelf keeps nothing of the page. Tests use it to force a read.
func (pg *Pager) Evict(id uint32) {
	pg.unframe(id)
	pg.shelf.forget(id)
}

// unframe takes the frame from a page, if it is clean and not held, and says whether it did.
func (pg *Pager) unframe(id uint32) bool {
	p := pg.page(id)
	if p.frame == 0 || !pg.evictable(p.frame) {
		return false
	}
	pg.release(p.frame)
	p.frame = 0
	pg.nUsed.Add(-1)
	return true
}

func (pg *Pager) place(id, f uint32, s Slots) {
	*pg.pageIn.At(f), *pg.slots.At(f), *pg.writes.At(f) = id, s, 0
	pg.use(f)
	pg.page(id).frame = f
	pg.nUsed.Add(1)
}
