package pages

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
)

// directoryPage is a page of the page directory on a device. Pages of entries have numbers from 0 on, pages of patches
// from format.FirstPatches on, their doubles from format.FirstDoubles on, and pages of elders from
// format.FirstElders on.
type directoryPage struct {
	at      format.Extent
	rewrite bool // the running or next checkpoint writes it
}

// release appends the address of the page, if it was written.
func (d *directoryPage) release(released []format.Addr) []format.Addr {
	if d.at.Addr == 0 {
		return released
	}
	return append(released, d.at.Addr)
}

// directoryPage returns page j of the directory, or nil.
func (pg *Pager) directoryPage(j int) *directoryPage {
	switch {
	case j < len(pg.stood):
		return &pg.stood[j]
	case format.FirstElders <= j:
		if p := pg.families.part(j - format.FirstElders); p != nil {
			return &p.directoryPage
		}
	case format.FirstPatches <= j && pg.Patches.index(j) < len(pg.Patches.pages):
		p := &pg.Patches.pages[pg.Patches.index(j)]
		if format.FirstDoubles <= j {
			return &p.double
		}
		return &p.directoryPage
	}
	return nil
}

// DirectoryPlace is where a page of the directory stands on a device.
type DirectoryPlace struct {
	Number int
	format.Extent
}

// Directory lists the pages of the directory that stand on the devices.
func (pg *Pager) Directory() (list []DirectoryPlace) {
	add := func(first, n int) {
		for j := first; j < first+n; j++ {
			if at := pg.DirectoryPage(j); at.Addr != 0 {
				list = append(list, DirectoryPlace{j, at})
			}
		}
	}
	add(0, len(pg.stood))
	add(format.FirstElders, len(pg.families.parts))
	for i := range pg.Patches.pages {
		add(pg.Patches.number(i), 1)
		add(pg.Patches.number(i)+format.PatchPages, 1)
	}
	return list
}

// DirectoryBytes is about the most that a checkpoint writes of pages of entries and of elders. It needs no lock.
func (pg *Pager) DirectoryBytes() int64 {
	n := pg.nStood.Load()
	return (n + n*format.DirEntriesPerPage/format.EldersPerPage) * format.PageSize
}

// DirectoryPage returns the place of page j of the directory. Its address is 0 if there is no such page.
func (pg *Pager) DirectoryPage(j int) format.Extent {
	if d := pg.directoryPage(j); d != nil {
		return d.at
	}
	return format.Extent{}
}

// RewriteDirectory makes a checkpoint write page j of the directory to another place, if the page is still at address
// a.
func (pg *Pager) RewriteDirectory(j int, a format.Addr) {
	if d := pg.directoryPage(j); d != nil && d.at.Addr == a && !d.rewrite {
		d.rewrite = true
		if format.FirstPatches <= j && j < format.FirstElders {
			pg.Patches.dirty.Add(1)
		}
	}
}

// putDirectory encodes page j of the directory.
func (pg *Pager) putDirectory(page []byte, j int) {
	switch ps := &pg.Patches; {
	case j < format.FirstPatches:
		format.PutDirPage(page, pg.entries(j))
	case j < format.FirstElders:
		ps.put(page, ps.index(j), ps.cut)
	default:
		format.PutElders(page, &pg.families.parts[j-format.FirstElders].stored)
	}
}

// Load begins to load the directory of a checkpoint, and returns the pages of that directory, without doubles.
// LoadDirectory follows for each of them, and then LoadPages.
func (pg *Pager) Load(root *format.Root) []DirectoryPlace {
	pg.n = max(root.Pages, 1)
	pg.grow(pg.n)
	pg.stood = make([]directoryPage, len(root.Directory))
	pg.nStood.Store(int64(len(pg.stood)))
	var list []DirectoryPlace
	for j, x := range root.Directory {
		pg.stood[j].at = x
		list = append(list, DirectoryPlace{j, x})
	}
	for n, x := range root.Elders {
		if x.Addr != 0 {
			pg.families.makePart(n).at = x
			list = append(list, DirectoryPlace{format.FirstElders + n, x})
		}
	}
	return pg.Patches.loadRing(root, list)
}

// LoadDirectory loads the content of page j of the directory. With rewrite the next checkpoint writes that page to
// another place.
func (pg *Pager) LoadDirectory(j int, content []byte, rewrite bool) {
	pg.directoryPage(j).rewrite = rewrite
	switch {
	case j < format.FirstPatches:
		format.ParseDirPage(content, pg.entries(j))
	case j < format.FirstElders:
		pg.Patches.loadPage(j, content, rewrite)
	default:
		format.ParseElders(content, &pg.families.parts[j-format.FirstElders].stored)
	}
}

// ClearTable writes zeros to the page table, which is empty between Load and LoadPages. So LoadPages does not wait for
// the kernel to find its memory. ClearTable may run beside LoadDirectory, and begins at the other end.
func (pg *Pager) ClearTable() {
	for _, part := range slices.Backward(pg.states) {
		clear(part)
	}
}

// LoadPages registers the pages that the directory and its amendments name. It calls take with the address of each page
// and of each double; take returns false if no page can be there.
func (pg *Pager) LoadPages(amendments []format.Amendment, take func(format.Addr) bool) error {
	pg.Amendments.load(amendments, &pg.table)
	chains := pg.Patches.beginChains() // it sets only the chains of the pages, and the loop below all else
	defer chains()
	var all, identities int64
	for id := uint32(1); id < pg.n; id++ {
		e := pg.entry(id)
		if e.Addr == 0 {
			pg.ids.push(id)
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
			identities++
		}
		if p.parents > 1 {
			pg.nShared.Add(1)
			pg.crowd.Store(max(pg.crowd.Load(), p.parents))
		}
		all++
	}
	pg.nAlive.Add(all)
	pg.nEntries.Add(identities)
	begins, err := chains()
	if err != nil {
		return err
	}
	if err := pg.Patches.endLoad(begins); err != nil {
		return err
	}
	pg.Patches.loadDoubles(take)
	return pg.loadFamilies()
}
