package pages

import "github.com/twinsan/twinsan/lsfs/format"

// shelf keeps condensed pages of words after they have lost their frames. Maps are a ninth of the metadata, but half of
// the pages that random access needs. So in a pool of many times the frames, the shelf spares one of two reads.
//
// A cell has the content of its page, patches included. A page loses its cell when it becomes dirty or is dropped.
type shelf struct {
	pg *Pager
	cells
	evictions uint32   // the shelf's time
	demand    int      // above 0: evicted pages get cells; see missWeight
	ceded     int      // frames that the shelf had to give up lately; see regainEach
	hand      int      // looks for cells that are too old
	guests    []uint32 // the pages that were expanded last, in a ring
	expanded  int
	scratch   cell
}

const (
	// missWeight: there is demand while a page of words is missed more often than once in so many evictions. Access in
	// order misses one in nine. It has more use for pages of identities, without which no duplicate is found.
	missWeight = 6
	// cellLife: an unused cell stays until the frames have got other pages so many times. Cells do not displace each
	// other, because under random access that would be work without gain.
	cellLife = 8
	// regainEach: the shelf takes back one ceded frame in so many evictions. Else it would grow after each checkpoint,
	// and lose the new cells before the next one.
	regainEach = 128
	// An expanded page is a guest: it soon gives its frame to another one. Guests take at most guestsMax frames, or one
	// in guestPart. One page in settleEach stays as if it had been read, so that busy pages are not expanded each time.
	guestsMax, guestPart, settleEach = 2048, 16, 16
)

func (s *shelf) clear(pg *Pager) {
	*s = shelf{pg: pg, cells: cells{frames: &pg.frames}}
}

// eighth is that part of the frames, which come in whole slabs.
func (s *shelf) eighth() int { return s.pg.max / slabFrames * slabFrames / 8 }

// most is how many frames the cells may take.
func (s *shelf) most() int { return 5 * s.eighth() }

// pays says whether two thirds of all pages of words fit. With fewer, nearly each batch still waits for reads of
// leaves, and the cells cost more than they spare.
func (s *shelf) pays() bool { return 2*int(s.pg.Pages()-s.pg.EntryPages()) <= 3*cellsPerFrame*s.most() }

// has looks at the kind first, which spares other pages a miss of the processor's cache.
func (s *shelf) has(id uint32) bool { return s.pg.page(id).kind == format.WordPage && s.cells.has(id) }

// missed counts a page that has to be read or expanded.
func (s *shelf) missed(id uint32) {
	if s.pg.page(id).kind == format.WordPage {
		s.demand = min(s.demand+missWeight, s.pg.max)
	}
}

// admits says whether a clean page may get a cell.
func (s *shelf) admits(id uint32) bool {
	return s.pg.page(id).kind == format.WordPage && len(s.row) < s.most()-s.ceded && s.pays() && !s.has(id)
}

// put gives a page a cell, if it can be condensed. A frame must be spare, and may be that of content.
func (s *shelf) put(id uint32, content []byte) {
	if c := &s.scratch; s.reach(id) && c.condense(content) {
		c.id, c.used = id, s.evictions
		s.add(c)
	}
}

// patch sets word i in the cell of a page, if it has one.
func (s *shelf) patch(id uint32, i int, w uint64) {
	if c := s.find(id); c != nil && !c.set(i, w) {
		s.remove(c)
	}
}

// forget removes the cell of a page, if it has one.
func (s *shelf) forget(id uint32) {
	if s.pg.page(id).kind != format.WordPage { // see has
		return
	}
	if c := s.find(id); c != nil {
		s.remove(c)
	}
}

// next moves the hand to the next cell. There must be one.
func (s *shelf) next() *cell {
	s.hand = (s.hand + 1) % s.count
	return s.at(s.hand)
}

// tick counts an eviction, and now and then removes the next cell if it is too old.
func (s *shelf) tick() {
	s.demand = max(s.demand-1, -s.pg.max/4)
	if s.evictions++; s.evictions%regainEach == 0 {
		s.ceded = max(s.ceded-1, 0)
	}
	if s.evictions%2 > 0 || s.count == 0 {
		return
	}
	if c := s.next(); cellLife*s.pg.max < int(s.evictions-c.used) {
		s.remove(c)
	}
}

// shrink removes the next cell if less than an eighth of the frames is left for pages that may be evicted (BOUNDED).
func (s *shelf) shrink() bool {
	pg := s.pg
	fixed := int(pg.nDirty.Load()+pg.nLeft.Load()) + len(pg.held) + len(pg.Patches.pages)
	if len(s.row) == 0 || len(s.row)+fixed <= 7*s.eighth() {
		return false
	}
	s.remove(s.next())
	s.ceded = s.most() - len(s.row)
	return true
}

// Shelve takes the frame from a page, if it is clean and not held. The shelf may keep the content.
func (pg *Pager) Shelve(id uint32) {
	if f := pg.page(id).frame; pg.unframe(id) && pg.shelf.demand > 0 && pg.shelf.admits(id) {
		pg.shelf.put(id, pg.mem(f))
	}
}

// Unshelve makes a page resident if that needs no read, and says whether the page is resident.
func (pg *Pager) Unshelve(id uint32) bool {
	s := &pg.shelf
	if pg.Resident(id) || !s.has(id) {
		return pg.Resident(id)
	}
	s.missed(id)
	s.addGuest(id)
	pg.makeSpare()
	c := s.find(id)
	if c == nil {
		return false // makeSpare has removed this cell
	}
	f := pg.spare.pop()
	pg.page(id).flags &^= unreadable
	pg.place(id, f, Slots{})
	c.used = s.evictions
	c.expand(pg.mem(f))
	return true
}

// addGuest makes a page the newest guest, and evicts the oldest.
func (s *shelf) addGuest(id uint32) {
	if s.expanded++; s.expanded%settleEach == 0 {
		return
	}
	if s.guests == nil {
		s.guests = make([]uint32, min(guestsMax, s.pg.max/guestPart+1))
	}
	oldest := &s.guests[s.expanded%len(s.guests)]
	s.pg.unframe(*oldest)
	*oldest = id
}
