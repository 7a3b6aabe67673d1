package pages

import "github.com/twinsan/twinsan/lsfs/format"

// ring holds patches in the order in which they were made. It is in frames as a whole, and checkpoints store it with
// the directory. A place in it counts bytes and only rises; the format takes it modulo the ring's length.
type ring struct {
	frames *frames
	pages  []ringPage // from first on; the last ones may be empty
	first  uint64     // a multiple of the page size
	end    uint64     // behind the newest patch
}

type ringPage struct {
	directoryPage
	double directoryPage
	frame  uint32
}

// stretch is the part [from, to) of a ring. from is a multiple of the page size.
type stretch struct{ from, to uint64 }

func (s stretch) pages() int { return int((s.to - s.from + format.PageSize - 1) / format.PageSize) }

func pageStart(at uint64) uint64 { return at &^ (format.PageSize - 1) }

// used counts the pages with patches.
func (r *ring) used() int { return stretch{r.first, r.end}.pages() }

// from returns the bytes from a place to the end of its page.
func (r *ring) from(at uint64) []byte {
	return r.frames.mem(r.pages[(at-r.first)/format.PageSize].frame)[at%format.PageSize:]
}

func (r *ring) placeOf(l format.Link) uint64 { return r.first + l.Behind(r.first) }

func (r *ring) patch(l format.Link) format.Patch { return r.from(r.placeOf(l)) }

// next is the place of the next patch: none crosses the end of a page.
func (r *ring) next() uint64 { return max(r.end, pageStart(r.end+format.PatchMax-1)) }

// full says whether the next patch needs another page.
func (r *ring) full() bool { return r.first+uint64(len(r.pages))*format.PageSize <= r.next() }

// extend adds a frame as an empty page.
func (r *ring) extend(frame uint32) {
	clear(r.frames.mem(frame))
	r.pages = append(r.pages, ringPage{frame: frame})
}

// add appends a patch to a ring that is not full, and returns its place.
func (r *ring) add(h format.PatchHead, from, to *format.Line) (at uint64) {
	at = r.next()
	r.end = at + uint64(format.PutPatch(r.from(at), h, from, to))
	return at
}

// shorten frees the pages before a place, and appends their addresses to released.
func (r *ring) shorten(to uint64, released []format.Addr) []format.Addr {
	for ; r.first < to; r.first, r.pages = r.first+format.PageSize, r.pages[1:] {
		r.frames.release(r.pages[0].frame)
		released = r.pages[0].double.release(r.pages[0].release(released))
	}
	return released
}

// number returns the number of pages[i] among the pages of the directory. index is its inverse, for doubles too.
func (r *ring) number(i int) int {
	return format.FirstPatches + int((r.first/format.PageSize+uint64(i))%format.PatchPages)
}

func (r *ring) index(number int) int {
	return int((uint64(number-format.FirstPatches) - r.first/format.PageSize) % format.PatchPages)
}

// put copies pages[i] as it was when the ring ended at a place.
func (r *ring) put(page []byte, i int, end uint64) {
	at := r.first + uint64(i)*format.PageSize
	clear(page[copy(page[:min(end-at, format.PageSize)], r.from(at)):])
}

// describe puts the first n pages into a root.
func (r *ring) describe(root *format.Root, n int) {
	root.PatchesFrom = uint32(r.number(0) - format.FirstPatches)
	root.Patches, root.Doubles = make([]format.Extent, n), make([]format.Addr, n)
	for i, p := range r.pages[:n] {
		root.Patches[i], root.Doubles[i] = p.at, p.double.at.Addr
	}
}
