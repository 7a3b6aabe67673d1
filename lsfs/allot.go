package lsfs

import (
	"math/bits"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

const (
	// sparsePage is the largest number of live entries with which a page still gives out its free slots.
	sparsePage = format.EntriesPerPage / 2
	// sparseFrom is the number of slots in pages per live entry, in quarters, from which on sparse pages are
	// searched. With fewer slots the pages are as dense as they get.
	sparseFrom = 5
	// sparseSteps bounds the pages that one search looks at. If fewer than one page in sparseSteps is sparse, there
	// is nothing to gain.
	sparseSteps = 128
)

// allotment says where new identities come from. It belongs to the committing role. It is a plain value: putting an
// old copy back returns the identities that a failed operation took.
type allotment struct {
	frontier uint64 // next slot at the end of all pages; 0: none was given out there since the start
	base     uint64 // first slot of the page that gives out its free slots
	free     uint64 // the free slots that are left: bit i is slot base+i
	gen      uint16 // generation of the identities made from them
	hand     uint64 // slot at which the next search for a sparse page begins
	quiet    int    // identities to take from the frontier before the next search
	page     uint64 // number of the page that allot last found to be readable, or new
	round    uint64 // round of the committing role in which allot did so
}

// allotter gives out new identities, for the blocks of the batch that is being staged. It belongs to the committing
// role.
type allotter struct {
	*state
	batch    *batch
	usable   *atomic.Int64 // bytes of the pool that data may take
	allotted allotment
}

// allot returns a new identity on a page that can be read. The scan of the operation holds that page.
func (s *allotter) allot() (BID, error) {
	a := &s.allotted
	for {
		b, err := s.nextIdentity()
		if err != nil || b.slot()/format.EntriesPerPage == a.page && a.round == s.pg.Round() {
			return b, err
		}
		missing := uint32(0)
		for err == nil {
			s.mu.RLock()
			_, _, missing, _ = s.pg.Lookup(s.identities, pages.EntryShift, b.slot())
			s.scanIdentity(b)
			s.mu.RUnlock()
			if missing == 0 {
				a.page, a.round = b.slot()/format.EntriesPerPage, s.pg.Round()
				return b, nil
			}
			err = s.pg.Fault(missing, true)
		}
		if !unreadable(err) {
			return 0, err
		}
		// Try another page.
		if a.free = 0; b.slot()+1 == a.frontier && !s.skipFrontier(missing) {
			return 0, err
		}
	}
}

// skipFrontier moves the frontier behind all slots to which an unreadable page leads. It returns false for the top
// page: every identity needs that one, and the tree would get a further level each time.
func (s *allotter) skipFrontier(page uint32) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if page == s.identities.Top {
		return false
	}
	s.allotted.frontier = s.pg.Behind(s.identities, pages.EntryShift, s.allotted.frontier-1, page)
	return true
}

const (
	// nearMost is the length in blocks up to which an overwrite gets identities close to the old ones. The identities
	// of longer overwrites fill pages of their own.
	nearMost = 16
	// spreadMost is the number of pages up to which the identities of a leaf may spread, for overwrites of blocks that
	// a snapshot keeps. A leaf that was written in order has 8. Most leaves get few writes between two snapshots: for
	// these a page nearby would be two more reads and one more write.
	spreadMost = 20
	// nearGeneration is the highest generation that allotNear uses up, as it needs one for each identity. The rest is
	// for slots that are given out page by page.
	nearGeneration = generationMax / 2
)

// allotNear returns a new identity for block i of map t, which is overwritten. It takes a free slot on the page of the
// old identity. If snapshots or clones keep that page full, it takes one on the page of the newest identity in the same
// map leaf. If that page is full too, it begins a new identity page for this leaf alone. But see spreadMost.
func (s *allotter) allotNear(t pages.Tree, i uint64) (BID, error) {
	for {
		s.needs.Reset()
		s.mu.RLock()
		b, leaf := s.near(t, i)
		s.mu.RUnlock()
		switch {
		case len(s.needs.Missing) > 0:
			if err := s.pg.FaultAll(s.needs.Missing, true); err == nil {
				continue
			} else if !unreadable(err) {
				return 0, err
			}
			return s.allot() // require decides whether the operation can do without that page
		case b != 0:
			return b, nil
		case leaf != 0 && s.charged() < s.usable.Load()/4*3:
			return s.allotBegun(leaf)
		}
		return s.allot()
	}
}

// expect collects the missing pages at which allotNear will look for an operation. Without snapshots and clones it
// looks only at those of the old identities, which the operation needs anyway. The caller has Store.mu.
func (s *allotter) expect(t pages.Tree, op *Op) {
	if len(op.Blocks) <= nearMost && s.keeps() && s.pg.AnyMissing() {
		s.near(t, uint64(op.Start))
	}
}

// keeps says whether snapshots or clones may keep blocks that are overwritten.
func (s *allotter) keeps() bool { return len(s.snapshots) > 0 || !s.sharesNothing() }

// allotBegun takes an identity on the page that this batch has begun for a leaf, or begins such a page. Later batches
// use the rest of the page through allotNear.
func (s *allotter) allotBegun(leaf uint32) (BID, error) {
	a, begun := &s.allotted, s.batch.begun
	if next := begun[leaf]; next%format.EntriesPerPage != 0 {
		begun[leaf]++
		return makeBID(next, 0), nil
	}
	free := a.free
	a.free, a.quiet, a.frontier = 0, max(a.quiet, 1), pageUp(a.frontier)
	b, err := s.allot()
	a.free, a.frontier = free, pageUp(a.frontier)
	if err == nil {
		begun[leaf] = b.slot() + 1
	}
	return b, err
}

// pageUp rounds slot up to the first slot of a page.
func pageUp(slot uint64) uint64 {
	return (slot + format.EntriesPerPage - 1) &^ (format.EntriesPerPage - 1)
}

// near looks for a free slot for allotNear, and holds the pages that it looks at. If there is none and the leaf
// should get an identity page of its own, alone is that leaf.
func (s *allotter) near(t pages.Tree, i uint64) (b BID, alone uint32) {
	leaf, _, shared, ok := s.needs.Inner(t, i)
	if !ok || leaf == 0 {
		return 0, 0
	}
	data := s.pg.Data(leaf)
	if data == nil {
		s.needs.Add(leaf)
		return 0, 0
	}
	s.pg.Hold(leaf)
	word := int(i) & (format.WordsPerPage - 1)
	old := BID(format.Word(data, word))
	if old == 0 {
		return 0, 0
	}
	kept := shared || s.pg.Parents(leaf) > 1 || s.residentKin(leaf).mayName(word, uint64(old)) > 0
	if kept && s.pg.FamiliesAllowed() && identitySpread(data) < spreadMost {
		return 0, 0
	}
	id := s.holdPage(old.slot())
	if id == 0 {
		return 0, 0
	}
	if b = s.slotOn(id, old.slot()); b != 0 {
		return b, 0
	}
	refs := format.EntryRefs(format.EntryAt(s.pg.Data(id), int(old.slot()%format.EntriesPerPage)))
	if !kept && (refs == 1 || !s.keeps()) {
		return 0, 0 // the overwrite frees the old slot for the next one, or only an equal block keeps it
	}
	newest := uint64(0)
	for k := range format.WordsPerPage {
		newest = max(newest, BID(format.Word(data, k)).slot())
	}
	if id = s.holdPage(newest); id == 0 {
		return 0, 0
	}
	if b = s.slotOn(id, newest); b != 0 {
		return b, 0
	}
	return 0, leaf
}

// identitySpread estimates on how many pages the identities of a leaf are. It is good up to some 30.
func identitySpread(leaf []byte) int {
	on := uint64(0)
	for k := range format.WordsPerPage {
		on |= 1 << (format.Word(leaf, k) / format.EntriesPerPage % 64)
	}
	return bits.OnesCount64(on)
}

// holdPage holds the identity page that contains slot, and returns its id; 0: there is none, or a page is missing.
func (s *allotter) holdPage(slot uint64) uint32 {
	id, _ := s.needs.Path(s.identities, pages.EntryShift, slot)
	return id
}

// slotOn finds a free slot on page id, which contains slot; 0: this page gives out none.
func (s *allotter) slotOn(id uint32, slot uint64) BID {
	a, base := &s.allotted, slot&^(format.EntriesPerPage-1)
	if a.free != 0 && base == a.base || a.frontier < base+format.EntriesPerPage {
		return 0
	}
	slots := s.pg.Slots(id)
	free := s.batch.freeSlots(base, slots, 1)
	if free == 0 || slots.Newest >= nearGeneration {
		return 0
	}
	return makeBID(base+uint64(bits.TrailingZeros64(free)), slots.Newest+1)
}

// freeSlots finds the first n free slots of a page: bit i is slot base+i. A slot that the batch has given out is not
// free, even if its entry is not written yet.
func (b *batch) freeSlots(base uint64, slots pages.Slots, n int) (free uint64) {
	dead := ^slots.Live
	if base == 0 {
		dead &^= 1 // identity 0 is the hole
	}
	for ; dead != 0 && n > 0; dead &= dead - 1 {
		i := bits.TrailingZeros64(dead)
		if _, given := b.find(base + uint64(i)); !given {
			free |= 1 << i
			n--
		}
	}
	return free
}

// nextIdentity returns the next new identity, whether its page can be read or not.
func (s *allotter) nextIdentity() (BID, error) {
	a := &s.allotted
	if a.free == 0 && a.quiet <= 0 &&
		sparseFrom*s.stored.Load() < 4*(s.pg.EntryPages()-s.sparseSlack())*format.EntriesPerPage {
		if err := s.findSparse(); err != nil {
			return 0, err
		}
	}
	if a.free != 0 {
		i := bits.TrailingZeros64(a.free)
		a.free &= a.free - 1
		return makeBID(a.base+uint64(i), a.gen), nil
	}
	a.quiet--
	if a.frontier == 0 {
		// Begin a new page after a start: replay may have left generations on the last one.
		if a.frontier = uint64(s.nextBID); a.frontier > 1 {
			a.frontier = pageUp(a.frontier)
		}
	}
	a.frontier++
	return makeBID(a.frontier-1, 0), nil
}

// sparseSlack is the number of identity pages that a pool may have, however empty, before sparse ones are searched.
func (s *state) sparseSlack() int64 { return int64(min(sparseSteps, s.segs.Count()/16)) }

// findSparse searches on from the hand for a page that is at most half full, and makes its free slots the next to be
// given out.
func (s *allotter) findSparse() error {
	a := &s.allotted
	for steps := 0; steps < sparseSteps; {
		leaf, missing, at := s.nextIdentityPage(a.hand, &steps)
		if missing == 0 && leaf == 0 {
			a.hand = at // the next search goes on there: 0, the first page, when this was the last one
			steps += sparseSteps / 4
			continue
		}
		if missing != 0 {
			steps += 8
			a.hand = at
			if err := s.pg.Fault(missing, true); unreadable(err) {
				a.hand = pages.NextSpan(at, pages.EntryShift+pages.WordShift)
			} else if err != nil {
				return err
			}
			continue
		}
		a.hand = at + format.EntriesPerPage
		s.mu.RLock()
		data := s.pg.Data(leaf)
		if data != nil {
			s.pg.Hold(leaf)
			a.take(s.batch, at, s.pg.Slots(leaf))
		}
		s.mu.RUnlock()
		if data == nil {
			a.hand = at
			steps += 8
			if err := s.pg.Fault(leaf, true); unreadable(err) {
				s.gaps.mark(leaf) // later searches skip it
			} else if err != nil {
				return err
			}
			continue
		}
		if a.free != 0 {
			return nil
		}
	}
	a.quiet = format.EntriesPerPage
	return nil
}

// take makes the free slots of a page the next to be given out, if it has enough of them. Slots that the batch has
// given out are not free.
func (a *allotment) take(b *batch, base uint64, slots pages.Slots) {
	free, gen := b.freeSlots(base, slots, format.EntriesPerPage), slots.Newest
	if bits.OnesCount64(free) < format.EntriesPerPage-sparsePage || gen == generationMax ||
		a.frontier < base+format.EntriesPerPage {
		return
	}
	a.base, a.free, a.gen = base, free, gen+1
}

// nextIdentityPage finds the first page from slot on that may be sparse; at is the first slot of that page. missing
// is an inner page that must be read first. If leaf and missing are both 0, there is no such page up to the end, or
// steps has reached sparseSteps. steps counts the pages that were passed.
func (s *allotter) nextIdentityPage(slot uint64, steps *int) (leaf, missing uint32, at uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.identities
	slot &^= format.EntriesPerPage - 1
	for ; *steps < sparseSteps; *steps++ {
		id, miss, span, _ := s.pg.LeafAt(t, pages.EntryShift, slot)
		if miss != 0 {
			return 0, miss, slot
		}
		if id != 0 {
			if s.pg.Count(id) <= sparsePage && !s.pg.Unreadable(id) {
				return id, 0, slot
			}
		}
		next := pages.NextSpan(slot, max(span, pages.EntryShift))
		if next == ^uint64(0) || uint64(s.nextBID) <= next {
			return 0, 0, 0
		}
		slot = next
	}
	return 0, 0, slot
}
