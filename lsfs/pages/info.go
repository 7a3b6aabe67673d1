package pages

import "github.com/twinsan/twinsan/lsfs/format"

// Info is what the pager knows about a page.
type Info struct {
	Kind     format.PageKind
	Parents  uint32 // places that lead to it
	Count    uint16 // words that are not zero, or live entries
	Slots    Slots  // of a resident identity page
	Siblings Siblings
	Alive    bool
	Dirty    bool
	// Written: the directory entry of the page agrees with these values.
	Written bool
}

// Info describes a page.
func (pg *Pager) Info(id uint32) Info {
	p := pg.page(id)
	info := Info{Kind: p.kind, Parents: p.parents, Count: p.count, Alive: p.flags&alive != 0, Dirty: p.flags&dirty != 0,
		Written: p.flags&(dirty|recount) == 0, Siblings: pg.Siblings(id)}
	if p.frame != 0 {
		info.Slots = *pg.slots.At(p.frame)
	}
	return info
}

// Entry returns the directory entry of a page: where the newest checkpoint wrote it.
func (pg *Pager) Entry(id uint32) format.DirEntry { return *pg.entry(id) }

// Parents is how many places lead to a page.
func (pg *Pager) Parents(id uint32) uint32 { return pg.page(id).parents }

// Count returns how many words of a page are not zero, or how many entries live. It may be unknown while Counted
// returns false.
func (pg *Pager) Count(id uint32) uint16 { return pg.page(id).count }

// Counted says whether the count of a page of words is known.
func (pg *Pager) Counted(id uint32) bool { return pg.page(id).flags&counted != 0 }

// Slots returns the summary of a resident identity page.
func (pg *Pager) Slots(leaf uint32) Slots { return *pg.slots.At(pg.page(leaf).frame) }

// Kind says what a page holds.
func (pg *Pager) Kind(id uint32) format.PageKind { return pg.page(id).kind }

// Alive says whether there is a page with this id.
func (pg *Pager) Alive(id uint32) bool { return id < pg.n && pg.page(id).flags&alive != 0 }

// Known reports whether an id that was read from a page names an existing page.
func (pg *Pager) Known(id uint64) bool { return id != 0 && id < uint64(pg.n) && pg.Alive(uint32(id)) }

// Resident says whether a page has a frame.
func (pg *Pager) Resident(id uint32) bool { return pg.page(id).frame != 0 }

// Missing says whether a page must be read, or taken from the shelf, before it can be used.
func (pg *Pager) Missing(id uint32) bool {
	p := pg.page(id)
	return p.flags&alive != 0 && p.frame == 0
}

// Unreadable says whether the last attempt to read a page failed.
func (pg *Pager) Unreadable(id uint32) bool { return pg.page(id).flags&unreadable != 0 }

// MarkUnreadable notes that a page could not be read.
func (pg *Pager) MarkUnreadable(id uint32) { pg.page(id).flags |= unreadable }

// End is the id behind the last one.
func (pg *Pager) End() uint32 { return pg.n }

// Used returns how many ids have a page, including pages that were dropped since the last cut.
func (pg *Pager) Used() int64 { return int64(pg.n) - 1 - int64(pg.ids.Len()) }

// Pages counts the pages. This and the other numbers down to Reads need no lock.
func (pg *Pager) Pages() int64 { return pg.nAlive.Load() }

// DirtyPages counts the pages that changed since the last cut, and the pages of patches that are to be written. A page
// that only got patches counts too: a replay has to read it, and may make it dirty.
func (pg *Pager) DirtyPages() int64 {
	return pg.nDirty.Load() + pg.Patches.fresh.Load() + pg.Patches.dirty.Load()
}

// DeadPages is the number of pages that were dropped since the last cut.
func (pg *Pager) DeadPages() int64 { return pg.nDead.Load() }

// ResidentPages counts the pages in RAM.
func (pg *Pager) ResidentPages() int64 { return pg.nUsed.Load() }

// AnyMissing says whether some page is not in RAM.
func (pg *Pager) AnyMissing() bool { return pg.nUsed.Load() < pg.nAlive.Load() }

// EntryPages counts the pages of identities.
func (pg *Pager) EntryPages() int64 { return pg.nEntries.Load() }

// SharedPages counts the pages with more than one parent.
func (pg *Pager) SharedPages() int64 { return pg.nShared.Load() }

// MostParents is the highest number of parents that a page ever had.
func (pg *Pager) MostParents() uint32 { return pg.crowd.Load() }

// Reads counts the pages that were read from devices.
func (pg *Pager) Reads() int64 { return pg.nReads.Load() }
