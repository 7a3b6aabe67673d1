package pages

import (
	"slices"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
)

// Patches lets a page stay clean when a line of it changes. A random write changes three lines of two pages, and a
// checkpoint then writes some 110 bytes for it in place of 8 KiB.
//
// The content of a clean page is its stored form with its chain of patches applied, the oldest first. So a page with
// patches may be evicted. Its chain ends when the page becomes dirty or is dropped: the next checkpoint has the whole
// page, and a patch that makes the chain void. No change needs a patch: without room for one, the page becomes dirty.
type Patches struct {
	pg *Pager
	ring
	allowed atomic.Bool
	most    atomic.Int64 // bytes that the ring may have

	bands  []band   // by id / bandPages
	chains int      // pages that have patches
	ended  []uint32 // pages whose chains have ended since the last cut
	cut    uint64   // end of the ring at the last cut
	stop   uint64   // place from which on the ring takes no changes in this round
	streak [format.EntryPage + 1]streak
	folder folder
	churn  churn

	fresh atomic.Int64 // clean pages that got a patch since the last cut
	dirty atomic.Int64 // pages of the ring and doubles that were begun since the last cut, or have to move
}

// band sums up the chains of pages with consecutive ids.
type band struct {
	chains int
	since  uint64 // none of them begins before this place
}

// bandPages makes a band the pages that one page of the directory describes.
const bandPages = format.DirEntriesPerPage

// streak counts the patches in a row that a page got in this round, among the pages of its kind.
type streak struct{ id, patches uint32 }

const (
	// streakMax: a longer streak is mostly that of a long write or an unmap, which changes the rest of the page too.
	streakMax = 8
	// ringMax bounds the pages of the ring, all of which a start reads: 192 MiB.
	ringMax = format.PatchPages / 4 * 3
	// stockPages is how many empty pages the ring has at the start of a round: enough for 1,200 random writes.
	stockPages = 32
	// voidsPerPage is how many chains one page of the ring can end, at least.
	voidsPerPage = (format.PageSize - format.PatchMax) / format.PatchFixed
)

// Allow lets changes become patches, until Reset. It needs no lock.
func (ps *Patches) Allow() { ps.allowed.Store(true) }

// Limit bounds the bytes of patches, without their doubles; at first to 0. It needs no lock.
func (ps *Patches) Limit(bytes int64) { ps.most.Store(bytes) }

// Pages counts the pages that have patches.
func (ps *Patches) Pages() int { return ps.chains }

// Fresh counts the pages whose changes since the last cut are all patches. It needs no lock.
func (ps *Patches) Fresh() int64 { return ps.fresh.Load() }

// Apply turns the stored form of a clean page into its content. A second call for the same stored form adds the
// patches that were made meanwhile.
func (ps *Patches) Apply(id uint32, stored []byte) {
	var links [format.ChainMax]format.Link
	chain := links[:0]
	for l := ps.pg.page(id).chain; l != 0; l = ps.patch(l).Head().Previous {
		chain = append(chain, l)
	}
	for _, l := range slices.Backward(chain) {
		ps.patch(l).Apply(stored)
	}
}

// putWord sets word i of a resident page.
func (pg *Pager) putWord(id uint32, i int, w uint64) {
	const words = format.LineSize / 8
	if !pg.Patches.takes(id) {
		pg.Patches.churn.changes++
		format.PutWord(pg.Touch(id), i, w)
		return
	}
	line := *format.LineAt(pg.Data(id), i/words)
	format.PutWord(line[:], i%words, w)
	pg.putLine(id, i/words, &line)
	pg.shelf.patch(id, i, w)
}

// putLine sets line i of a resident page. The count of an identity page includes the change already. The caller has the
// committing role.
func (pg *Pager) putLine(id uint32, i int, content *format.Line) {
	p, ps := pg.page(id), &pg.Patches
	ps.churn.changes++
	if !ps.takes(id) || !ps.streak[p.kind].admits(id) {
		*format.LineAt(pg.Touch(id), i) = *content
		return
	}
	h := format.PatchHead{Page: id, Previous: p.chain, Line: uint8(i)}
	if p.kind == format.EntryPage {
		h.Live = uint8(p.count)
	}
	line := format.LineAt(pg.mem(p.frame), i)
	at := ps.add(h, line, content)
	*line = *content
	if at%format.PageSize == 0 {
		ps.dirty.Add(2) // with its double
		ps.folder.grown++
	}
	if p.chain == 0 {
		ps.beginChain(id, at)
	}
	if !ps.isFresh(p.chain) {
		ps.fresh.Add(1)
	}
	p.chain = p.chain.Then(at)
	pg.hold(p.frame) // callers expect a changed page to stay
}

// takes says whether the next change of a page can be a patch. The directory must name its newest stored form.
func (ps *Patches) takes(id uint32) bool {
	p := ps.pg.page(id)
	return p.flags&(dirty|cut|staged) == 0 && p.frame != 0 && p.chain.Len() < format.ChainMax &&
		ps.next() < ps.stop && (!ps.churn.high || ps.pg.busy(p.frame) || ps.pg.shelf.has(id))
}

// admits counts a change of a page, and says whether its streak is short.
func (s *streak) admits(id uint32) bool {
	if s.id != id {
		*s = streak{id: id}
	}
	s.patches++
	return s.patches <= streakMax
}

// isFresh says whether a chain has grown since the last cut.
func (ps *Patches) isFresh(l format.Link) bool { return l != 0 && ps.cut <= ps.placeOf(l) }

// beginChain counts the chain of a page, whose first patch is at a place.
func (ps *Patches) beginChain(id uint32, at uint64) {
	for len(ps.bands) <= int(id/bandPages) {
		ps.bands = append(ps.bands, band{})
	}
	b := &ps.bands[id/bandPages]
	if b.chains == 0 || at < b.since {
		b.since = at
	}
	b.chains++
	ps.chains++
}

// endChain takes the patches from a page that becomes dirty or dead. It gets no new ones before the next cut.
func (ps *Patches) endChain(id uint32) {
	p := ps.pg.page(id)
	if p.chain == 0 {
		return
	}
	if ps.isFresh(p.chain) {
		ps.fresh.Add(-1)
	}
	p.chain = 0
	ps.bands[id/bandPages].chains--
	ps.chains--
	ps.ended = append(ps.ended, id)
}

// oldest returns the band whose chains reach farthest back, and how far.
func (ps *Patches) oldest() (n int, since uint64) {
	since = ps.end
	for i, b := range ps.bands {
		if b.chains > 0 && b.since < since {
			n, since = i, b.since
		}
	}
	return n, since
}

// ringLimit is the number of pages up to which the ring takes changes (BOUNDED). It takes frames that no page needs, or
// else a small part of all. It leaves room to end all chains. A ring of more than half of the pages would save little.
func (ps *Patches) ringLimit() int {
	pages := int(ps.pg.Pages())
	frames := max((ps.pg.max-pages)/2, ps.pg.max/24)
	return min(ringMax, frames, pages/2, int(ps.most.Load()/format.PageSize)) - (ps.chains+len(ps.ended))/voidsPerPage
}

// beginRound gives the ring the frames for a round. Taking a frame in the middle of a change could evict a page that
// the change has found resident.
func (ps *Patches) beginRound() {
	if !ps.allowed.Load() {
		return
	}
	clear(ps.streak[:])
	ps.churn.judge(int(ps.pg.Pages()), ps.pg.max)
	n := max(0, min(ps.used()+stockPages, ps.ringLimit()))
	for len(ps.pages) < n {
		ps.extend(ps.pg.alloc())
	}
	ps.stop = ps.first + uint64(n)*format.PageSize
}

// beginCut makes the chains void that have ended. It returns the part of the ring that a checkpoint of this moment
// needs, and the end of that part that no checkpoint has written.
func (ps *Patches) beginCut() (needed, unwritten stretch) {
	if ps.chains == 0 { // nothing of the ring is needed, not even its last page
		ps.ended, ps.end = ps.ended[:0], pageStart(ps.end+format.PageSize-1)
	}
	var none format.Line
	for _, id := range ps.ended {
		if ps.full() {
			ps.extend(ps.pg.alloc())
		}
		ps.add(format.PatchHead{Page: id, Line: format.VoidLine}, &none, &none)
	}
	_, since := ps.oldest()
	needed = stretch{pageStart(since), ps.end}
	if ps.cut < ps.end {
		unwritten = stretch{max(needed.from, pageStart(ps.cut)), ps.end}
	}
	ps.passIfLate(needed)
	ps.ended, ps.cut = ps.ended[:0], ps.end
	ps.fresh.Store(0)
	ps.dirty.Store(0)
	return needed, unwritten
}

// clear forgets all patches, and allows no new ones.
func (ps *Patches) clear(pg *Pager) {
	ps.pg, ps.ring = pg, ring{frames: &pg.frames}
	ps.bands, ps.chains, ps.ended, ps.cut = nil, 0, nil, 0
	ps.stop, ps.folder, ps.churn = 0, folder{}, churn{}
	ps.allowed.Store(false)
	ps.fresh.Store(0)
	ps.dirty.Store(0)
}
