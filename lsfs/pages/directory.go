package pages

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
)

// directoryPage is a page of the page directory on a device.
type directoryPage struct {
	at      format.Extent
	rewrite bool // the running or next checkpoint writes it
}

// Directory returns the places of the directory pages on the devices.
func (pg *Pager) Directory() []format.Extent {
	list := make([]format.Extent, len(pg.stood))
	for j := range pg.stood {
		list[j] = pg.stood[j].at
	}
	return list
}

// DirectoryPage returns the place of page j of the directory. ok is false behind the last one.
func (pg *Pager) DirectoryPage(j int) (at format.Extent, ok bool) {
	if len(pg.stood) <= j {
		return format.Extent{}, false
	}
	return pg.stood[j].at, true
}

// RewriteDirectory makes a checkpoint write page j of the directory to another place, if the page is still at address
// a.
func (pg *Pager) RewriteDirectory(j int, a format.Addr) {
	if j < len(pg.stood) && pg.stood[j].at.Addr == a {
		pg.stood[j].rewrite = true
	}
}

// entryChanged makes the running checkpoint write the directory page that holds the entry of a page.
func (pg *Pager) entryChanged(id uint32) {
	if j := int(id / format.DirEntriesPerPage); j < len(pg.stood) {
		pg.stood[j].rewrite = true
	}
}

// entries are the directory entries of page j of the directory.
func (pg *Pager) entries(j int) []format.DirEntry {
	first := j * format.DirEntriesPerPage
	return pg.dir[first/perPart][first%perPart:][:format.DirEntriesPerPage]
}

// Load begins to load the directory of a checkpoint, whose ids were below end. LoadDirectory follows for each page of
// the directory, and then LoadPages.
func (pg *Pager) Load(end uint32, directory []format.Extent) {
	pg.n = max(end, 1)
	pg.grow(pg.n)
	pg.stood = make([]directoryPage, len(directory))
	for j, x := range directory {
		pg.stood[j].at = x
	}
}

// LoadDirectory loads the content of page j of the directory. With rewrite the next checkpoint writes that page to
// another place.
func (pg *Pager) LoadDirectory(j int, content []byte, rewrite bool) {
	pg.stood[j].rewrite = rewrite
	format.ParseDirPage(content, pg.entries(j))
}

// ClearTable writes zeros to the page table, which is empty between Load and LoadPages. So LoadPages does not wait for
// the kernel to find its memory. ClearTable may run beside LoadDirectory.
func (pg *Pager) ClearTable() {
	for _, part := range pg.pages {
		clear(part)
	}
}

// LoadPages registers the pages that the directory names. It calls take with the address of each page; take returns
// false if no page can be there.
func (pg *Pager) LoadPages(take func(format.Addr) bool) error {
	for id := uint32(1); id < pg.n; id++ {
		e := pg.entry(id)
		if e.Addr == 0 {
			pg.ids = append(pg.ids, id)
			continue
		}
		if e.Kind != format.WordPage && e.Kind != format.EntryPage || e.Parents() == 0 || !take(e.Addr) {
			return fmt.Errorf("page directory: page %d at %x of kind %d with %d parents: %w", id, uint64(e.Addr),
				e.Kind, e.Parents(), format.ErrInvalid)
		}
		p := pg.page(id)
		p.kind, p.flags, p.parents = e.Kind, alive, e.Parents()
		if e.Kind == format.EntryPage {
			p.count = uint16(e.Count())
			pg.nEntries.Add(1)
		}
		if p.parents > 1 {
			pg.nShared.Add(1)
			pg.crowd.Store(max(pg.crowd.Load(), p.parents))
		}
		pg.nAlive.Add(1)
	}
	return nil
}
