package pages

import (
	"math/bits"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
)

// Amendments lets roots carry the changed entries of the directory. In a large pool each page that a checkpoint writes
// has its entry on another page of the directory. An amendment takes 20 bytes in place of that page's 4 KiB.
//
// Each later root repeats an amendment, until its page of the directory is written. That is due when the page's
// amendments have taken as many bytes of roots as the page has. So they never cost much more than they spare.
//
// It belongs to the goroutine that writes checkpoints.
type Amendments struct {
	from    atomic.Int64 // see Allow; 0: not allowed
	pages   []amended    // by page of the directory
	count   int          // stale entries of all pages
	changed int64        // pages, by the running checkpoint
}

// amended tells how the entries on a page of the directory differ from its stored form.
type amended struct {
	stale   [format.DirEntriesPerPage / 64]uint64 // a bit for each entry
	count   uint16                                // of these bits
	paid    uint16                                // bytes of roots, up to the size of a page
	changed bool                                  // by the running checkpoint
}

// amendmentsMax: with more stale entries, a checkpoint writes all pages of the directory that it changes (BOUNDED).
const amendmentsMax = 1 << 20

// Allow lets a checkpoint make amendments if it changes at least so many pages of the directory, until Reset. It needs
// no lock.
func (as *Amendments) Allow(from int) { as.from.Store(int64(from)) }

// Allowed needs no lock.
func (as *Amendments) Allowed() bool { return as.from.Load() > 0 }

// Len counts the amendments of the newest root, while no checkpoint runs.
func (as *Amendments) Len() int { return as.count }

// note records that the running checkpoint has changed the entry of a page.
func (as *Amendments) note(id uint32) {
	if a := as.markStale(id); !a.changed {
		a.changed = true
		as.changed++
	}
}

func (as *Amendments) markStale(id uint32) *amended {
	for len(as.pages) <= int(id/format.DirEntriesPerPage) {
		as.pages = append(as.pages, amended{})
	}
	a, word, bit := &as.pages[id/format.DirEntriesPerPage], id%format.DirEntriesPerPage/64, uint64(1)<<(id%64)
	if a.stale[word]&bit == 0 {
		a.stale[word] |= bit
		a.count++
		as.count++
	}
	return a
}

// choose marks the pages of the directory that the running checkpoint writes. Many unchanged pages may become due at
// once. They take no more of a checkpoint than the amendments do, and the rest waits.
func (as *Amendments) choose(directory []directoryPage) {
	amend, quota := as.pays(), as.count*format.AmendmentSize/format.PageSize+1
	for j := range as.pages {
		a := &as.pages[j]
		a.paid = min(a.paid+a.count*format.AmendmentSize, format.PageSize)
		switch due := a.paid == format.PageSize; {
		case a.changed && (due || !amend):
			directory[j].rewrite = true
		case due && quota > 0:
			directory[j].rewrite = true
			quota--
		}
		a.changed = false
	}
	as.changed = 0
}

// pays says whether the running checkpoint should make new amendments.
func (as *Amendments) pays() bool {
	return as.Allowed() && as.from.Load() <= as.changed && as.count <= amendmentsMax
}

// written ends the amendments of page j of the directory.
func (as *Amendments) written(j int) {
	if j < len(as.pages) {
		as.count -= int(as.pages[j].count)
		as.pages[j] = amended{}
	}
}

// appendTo appends the stale entries of a table to list, by rising id.
func (as *Amendments) appendTo(list []format.Amendment, t *table) []format.Amendment {
	for j := range as.pages {
		for word, rest := range as.pages[j].stale {
			for ; rest != 0; rest &= rest - 1 {
				id := uint32(j*format.DirEntriesPerPage + word*64 + bits.TrailingZeros64(rest))
				list = append(list, format.Amendment{Page: id, Entry: *t.entry(id)})
			}
		}
	}
	return list
}

// load puts the amendments of a root into a table that has the stored pages of the directory.
func (as *Amendments) load(list []format.Amendment, t *table) {
	for _, a := range list {
		*t.entry(a.Page) = a.Entry
		as.markStale(a.Page)
	}
}

// clear forgets all amendments, and allows no new ones.
func (as *Amendments) clear() {
	as.pages, as.count, as.changed = nil, 0, 0
	as.from.Store(0)
}
