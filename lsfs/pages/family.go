package pages

import (
	"fmt"
	"sync/atomic"
	"unsafe"

	"github.com/twinsan/twinsan/lsfs/format"
)

// A family is a list of pages that were copied from each other. Each page has at most one elder and one younger
// sibling. The pager keeps the lists and has checkpoints store them. It does not know what they mean.
//
// The directory stores the elder of each page, in pages of elders of its own. The younger one follows from that.
type families struct {
	parts   []*familyPart // by id / format.EldersPerPage; nil: none of these pages has had a sibling
	changes []elderOf     // since the last cut, in their order
	pairs   atomic.Int64  // pages that have an elder
	allowed atomic.Bool
}

// familyPart has the siblings of the pages that one page of elders describes.
type familyPart struct {
	directoryPage
	now    [format.EldersPerPage]Siblings
	stored [format.EldersPerPage]uint32 // elders as of the running or last checkpoint
}

// Siblings are the pages beside one page in its family; 0: there is none.
type Siblings struct{ Elder, Younger uint32 }

// Any says whether the page is in a family.
func (s Siblings) Any() bool { return s != Siblings{} }

// Both says whether the page is in the middle of its family.
func (s Siblings) Both() bool { return s.Elder != 0 && s.Younger != 0 }

// elderOf is a page that got another elder.
type elderOf struct{ id, elder uint32 }

// AllowFamilies lets pages join families, until Reset. It needs no lock.
func (pg *Pager) AllowFamilies() { pg.families.allowed.Store(true) }

// FamiliesAllowed says whether Join may be called. It needs no lock.
func (pg *Pager) FamiliesAllowed() bool { return pg.families.allowed.Load() }

// YoungerPages counts the pages that have an elder sibling. It needs no lock.
func (pg *Pager) YoungerPages() int64 { return pg.families.pairs.Load() }

// Siblings returns the siblings of a page. Page 0 has none.
func (pg *Pager) Siblings(id uint32) Siblings {
	if p := pg.families.part(int(id / format.EldersPerPage)); p != nil {
		return p.now[id%format.EldersPerPage]
	}
	return Siblings{}
}

// Join puts a page without siblings into the family of another one, as its younger sibling.
func (pg *Pager) Join(elder, id uint32) {
	if !pg.FamiliesAllowed() || pg.Siblings(id).Any() {
		format.Invariant("REFS", "page %d cannot join page %d", id, elder)
	}
	younger := pg.Siblings(elder).Younger
	pg.families.pair(elder, id)
	pg.families.pair(id, younger)
	pg.families.pairs.Add(1)
}

// Leave takes a page out of its family, if it has one. Its siblings become siblings of each other.
func (pg *Pager) Leave(id uint32) {
	s := pg.Siblings(id)
	if !s.Any() {
		return
	}
	pg.families.pair(s.Elder, s.Younger)
	pg.families.pair(0, id)
	pg.families.pair(id, 0)
	pg.families.pairs.Add(-1)
}

// pair makes two pages siblings. Either may be 0: then the other one has no sibling on that side.
func (f *families) pair(elder, younger uint32) {
	if elder != 0 {
		f.siblings(elder).Younger = younger
	}
	if younger != 0 && f.siblings(younger).Elder != elder {
		f.siblings(younger).Elder = elder
		f.changes = append(f.changes, elderOf{younger, elder})
	}
}

// part returns part n, or nil.
func (f *families) part(n int) *familyPart {
	if n < len(f.parts) {
		return f.parts[n]
	}
	return nil
}

// makePart returns part n, which it makes if there is none.
func (f *families) makePart(n int) *familyPart {
	for len(f.parts) <= n {
		f.parts = append(f.parts, nil)
	}
	if f.parts[n] == nil {
		f.parts[n] = &familyPart{}
	}
	return f.parts[n]
}

// siblings returns the siblings of a page for a change.
func (f *families) siblings(id uint32) *Siblings {
	return &f.makePart(int(id / format.EldersPerPage)).now[id%format.EldersPerPage]
}

// store makes the running checkpoint write the changes of its cut.
func (f *families) store(changes []elderOf) {
	for _, c := range changes {
		p := f.parts[c.id/format.EldersPerPage]
		p.stored[c.id%format.EldersPerPage], p.rewrite = c.elder, true
	}
}

// places returns where the first n pages of elders stand, as far as there are parts. A page that was never written has
// address 0.
func (f *families) places(n int) []format.Extent {
	list := make([]format.Extent, min(n, len(f.parts)))
	for i := range list {
		if p := f.parts[i]; p != nil {
			list[i] = p.at
		}
	}
	return list
}

// loadFamilies makes the families that the loaded pages of elders describe.
func (pg *Pager) loadFamilies() error {
	f := &pg.families
	words := func(id uint32) bool { return pg.Alive(id) && pg.Kind(id) == format.WordPage }
	for n, p := range f.parts {
		for i := 0; p != nil && i < len(p.stored); i++ {
			id, elder := uint32(n*format.EldersPerPage+i), p.stored[i]
			if elder == 0 {
				continue
			}
			if !words(id) || !words(elder) || id == elder || pg.Siblings(elder).Younger != 0 {
				return fmt.Errorf("page directory: page %d has elder %d: %w", id, elder, format.ErrInvalid)
			}
			p.now[i].Elder, f.siblings(elder).Younger = elder, id
			f.pairs.Add(1)
		}
	}
	return nil
}

// bytes is the RAM that the families take.
func (f *families) bytes() (n int64) {
	for _, p := range f.parts {
		if p != nil {
			n += int64(unsafe.Sizeof(*p))
		}
	}
	return n
}

// clear forgets all families, and allows no new ones.
func (f *families) clear() {
	f.parts, f.changes = nil, nil
	f.pairs.Store(0)
	f.allowed.Store(false)
}
