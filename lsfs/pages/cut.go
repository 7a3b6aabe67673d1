package pages

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/prefetch"
)

// Cut is the state of all pages at one moment. A checkpoint writes this state while the pages go on changing:
//
//	Begin                             the pages that are dirty become pages of the cut
//	Sort                              they are put in order
//	TakePages, PlacePages             until there are none left
//	End                               the directory learns of pages that were dropped or shared, of families
//	                                  and of patches
//	TakeDirectory, PlaceDirectory     until there are none left
//	Describe, DescribeEntries         the root gets the directory
//
// The next checkpoint uses the same Cut again. All but Begin belongs to the goroutine that writes checkpoints.
type Cut struct {
	pg       *Pager
	list     []uint32 // pages dirty or dead at the cut
	tallies  []tally  // of each page in list
	moved    []parentsOf
	elders   []elderOf
	drops    []uint32
	table    table         // the entries of the pager's table at End; the pager may add more
	patches  stretch       // of the ring
	added    stretch       // the end of patches that no checkpoint has written
	end      uint32        // the id after the last one at the cut
	next     int           // position in list, or in the pages of the directory
	taken    []uint32      // pages taken and not placed yet
	last     format.Addr   // of the page of the directory that was written last
	released []format.Addr // see Released
	spared   atomic.Int64  // see Spared
}

// tally has the numbers of a page at the cut that the directory records.
type tally struct {
	id      uint32
	parents uint32
	count   uint16
}

// parentsOf is a page that stays in place, but has another number of parents.
type parentsOf struct{ id, parents uint32 }

// Cut makes the state that checkpoints use.
func (pg *Pager) Cut() *Cut { return &Cut{pg: pg} }

// Left returns how many pages of the cut are not written yet. It needs no lock.
func (c *Cut) Left() int64 { return c.pg.nLeft.Load() }

// Spared counts the pages of which the last cut has only new patches. A start from the checkpoint before may make all
// of them dirty. Spared needs no lock.
func (c *Cut) Spared() int64 { return c.spared.Load() }

// Released lists the addresses of the stored pages that are dead when the checkpoint is durable.
func (c *Cut) Released() []format.Addr { return c.released }

// Begin makes the current state the one that the checkpoint writes.
func (c *Cut) Begin() {
	pg := c.pg
	c.list, pg.dirty = pg.dirty, c.list[:0]
	c.drops, c.moved, c.tallies, c.released, c.next = c.drops[:0], c.moved[:0], c.tallies[:0], c.released[:0], 0
	c.taken = c.taken[:0]
	c.elders, pg.families.changes = pg.families.changes, c.elders[:0]
	for _, id := range pg.moved {
		p := pg.page(id)
		if p.flags&recount == 0 {
			continue // dropped since
		}
		if p.flags &^= recount; p.flags&dirty == 0 {
			c.moved = append(c.moved, parentsOf{id, p.parents})
		}
	}
	pg.moved = pg.moved[:0]
	live := c.list[:0]
	for _, id := range c.list {
		p := pg.page(id)
		if p.flags&dead != 0 {
			p.flags = 0
			c.drops = append(c.drops, id)
			pg.ids.push(id)
			continue
		}
		p.flags = p.flags&^dirty | cut
		live = append(live, id)
		c.tallies = append(c.tallies, tally{id, p.parents, p.count})
	}
	c.list = live
	pg.nLeft.Store(int64(len(live)) + pg.Patches.dirty.Load())
	c.spared.Store(pg.Patches.Fresh())
	c.patches, c.added = pg.Patches.beginCut()
	pg.nDirty.Store(0)
	pg.nDead.Store(0)
	c.end = pg.n
}

// Sort puts the pages of the cut in the order of their ids, so that the page table and the directory are passed from
// front to back and not at random. It needs no lock.
func (c *Cut) Sort() {
	slices.SortFunc(c.tallies, func(a, b tally) int { return cmp.Compare(a.id, b.id) })
	for i, t := range c.tallies {
		c.list[i] = t.id
	}
}

// TakePages copies the next pages of the cut into buf, at most limit, and returns their ids: none when all are
// taken. PlacePages follows for all pages taken since the last one.
func (c *Cut) TakePages(buf []byte, limit int) []uint32 {
	pg := c.pg
	from := c.next + len(c.taken)
	ids := c.list[from:min(from+limit, len(c.list))]
	c.taken = append(c.taken, ids...)
	for _, id := range ids {
		if p := pg.page(id); p.flags&cut != 0 {
			prefetch.Line(&pg.mem(p.frame)[0]) // the processor follows with the rest of the page
		}
	}
	for i, id := range ids {
		p := pg.page(id)
		pg.countWrite(p.frame)
		to := buf[i*format.PageSize:][:format.PageSize]
		switch saved := pg.saved[id]; {
		case saved != 0:
			copy(to, pg.mem(saved))
			pg.release(saved)
			delete(pg.saved, id)
		case p.flags&cut != 0:
			copy(to, pg.mem(p.frame))
			p.flags = p.flags&^cut | staged
			if pg.Patches.churn.high && pg.shelf.admits(id) { // so its next changes can be patches
				pg.makeSpare()
				pg.shelf.put(id, to)
			}
		default:
			format.Invariant("REFS", "page %d of the cut is gone", id)
		}
	}
	return ids
}

// PlacePages records that the taken pages were written side by side from base on, with these checksums. It returns
// how many of them are pages of identities.
func (c *Cut) PlacePages(base format.Addr, sums []uint32) (identities int64) {
	pg := c.pg
	for i, id := range c.taken {
		p := pg.page(id)
		p.flags &^= staged
		e := format.DirEntry{Addr: base + format.Addr(i*format.PageSize), Sum: sums[i], Kind: p.kind}
		then := c.tallies[c.next+i]
		e.SetParents(then.parents)
		if p.kind == format.EntryPage {
			e.SetCount(then.count)
			identities++
		}
		c.setEntry(id, e)
	}
	c.next += len(c.taken)
	pg.nLeft.Add(-int64(len(c.taken)))
	c.taken = c.taken[:0]
	return identities
}

// setEntry gives a page a new place. The old place is released when the checkpoint is durable.
func (c *Cut) setEntry(id uint32, e format.DirEntry) {
	d := c.pg.entry(id)
	if d.Addr != 0 {
		c.released = append(c.released, d.Addr)
	}
	*d = e
	c.pg.Amendments.note(id)
}

// End brings the directory in line with the cut once all of its pages are written.
func (c *Cut) End() {
	pg := c.pg
	for _, id := range c.drops {
		c.setEntry(id, format.DirEntry{})
	}
	for _, m := range c.moved {
		pg.entry(m.id).SetParents(m.parents)
		pg.Amendments.note(m.id)
	}
	pg.families.store(c.elders)
	c.released = pg.Patches.shorten(c.patches.from, c.released)
	for i := c.patches.pages() - c.added.pages(); i < c.patches.pages(); i++ {
		pg.Patches.rewrite(i)
	}
	for len(pg.stood) < c.directoryPages() {
		pg.stood = append(pg.stood, directoryPage{rewrite: true})
	}
	pg.nStood.Store(int64(len(pg.stood)))
	pg.Amendments.choose(pg.stood)
	c.table, c.next = table{dirs: pg.dirs}, 0
}

func (c *Cut) directoryPages() int {
	return int((c.end + format.DirEntriesPerPage - 1) / format.DirEntriesPerPage)
}

func (c *Cut) elderPages() int { return int((c.end + format.EldersPerPage - 1) / format.EldersPerPage) }

// directoryNumber returns the number of the ith page of the cut's directory.
func (c *Cut) directoryNumber(i int) int {
	if i < c.directoryPages() {
		return i
	}
	if i -= c.directoryPages(); i < c.elderPages() {
		return format.FirstElders + i
	}
	return c.pg.Patches.number(i - c.elderPages())
}

// Describe puts the pages of elders and of patches into a root, once the directory is written.
func (c *Cut) Describe(root *format.Root) {
	root.Pages, root.Elders = c.end, c.pg.families.places(c.elderPages())
	c.pg.Patches.describe(root, c.patches.pages())
}

// DescribeEntries adds the pages of entries, and the entries that these lack. It needs no lock: only the checkpoint
// changes them.
func (c *Cut) DescribeEntries(root *format.Root) {
	root.Directory = slices.Grow(root.Directory[:0], c.directoryPages())
	for j := range c.directoryPages() {
		root.Directory = append(root.Directory, c.pg.stood[j].at)
	}
	root.Amendments = c.pg.Amendments.appendTo(root.Amendments[:0], &c.table)
}

// TakeDirectory copies the next pages of the directory that are due into buf, at most limit, and returns their
// numbers: none when all are written.
func (c *Cut) TakeDirectory(buf []byte, limit int) []uint32 {
	c.taken = c.taken[:0]
	take := func(j int) {
		c.pg.putDirectory(buf[len(c.taken)*format.PageSize:][:format.PageSize], j)
		c.taken = append(c.taken, uint32(j))
	}
	doubles := c.directoryPages() + c.elderPages() + c.patches.pages()
	for ; c.next < doubles && len(c.taken) < limit; c.next++ {
		j := c.directoryNumber(c.next)
		if d := c.pg.directoryPage(j); d != nil && d.rewrite {
			take(j)
		}
	}
	if len(c.taken) > 0 {
		return c.taken // doubles get commits of their own
	}
	for ring := &c.pg.Patches.ring; c.next < doubles+c.patches.pages() && len(c.taken) < limit; c.next++ {
		if p := &ring.pages[c.next-doubles]; p.double.rewrite || p.mayPart(c.last) {
			take(ring.number(c.next-doubles) + format.PatchPages)
		}
	}
	if len(c.taken) == 0 {
		c.pg.nLeft.Store(0)
	}
	return c.taken
}

// PlaceDirectory records where the directory pages taken last were written, as PlacePages does.
func (c *Cut) PlaceDirectory(base format.Addr, sums []uint32) {
	for i, j := range c.taken {
		d := c.pg.directoryPage(int(j))
		c.released = d.release(c.released)
		d.at = format.Extent{Addr: base + format.Addr(i*format.PageSize), Len: format.PageSize, Sum: sums[i]}
		d.rewrite, c.last = false, d.at.Addr
		c.pg.Amendments.written(int(j))
	}
}
