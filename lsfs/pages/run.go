package pages

import (
	"cmp"
	"slices"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// standing is a page that is not in RAM, and its place.
type standing struct {
	id uint32
	format.DirEntry
}

// stands says whether a page is still at its place, and still not in RAM.
func (pg *Pager) stands(p standing) bool { return pg.Missing(p.id) && *pg.entry(p.id) == p.DirEntry }

func sortByAddress(list []standing) {
	slices.SortFunc(list, func(a, b standing) int { return cmp.Compare(a.Addr, b.Addr) })
}

// run is pages of one segment, in the order of their addresses. One read takes them, and all that stands between them.
type run []standing

// runBytes bounds the length of a run's read.
const runBytes = 256 << 10

// reaches says whether the run takes in the page at a later address, with at most gap bytes between the two.
func (r run) reaches(at format.Addr, gap int) bool {
	return len(r) == 0 || at.Segment() == r[0].Addr.Segment() && int(at-r[0].Addr) <= r.bytes()+gap &&
		at-r[0].Addr <= runBytes-format.PageSize
}

// bytes is the length of the run's read.
func (r run) bytes() int { return int(r[len(r)-1].Addr-r[0].Addr) + format.PageSize }

// part is the place of a page in the run's read.
func (r run) part(p standing, read *device.Read) []byte {
	return read.P[p.Addr-r[0].Addr:][:format.PageSize]
}

// intact returns the content of a page from the run's read, or nil if the read has failed or the page is damaged.
func (r run) intact(p standing, read *device.Read) []byte {
	// CHECKED: no page is used before its checksum agrees with the directory.
	if page := r.part(p, read); read.Err == nil && format.Checksum(page) == p.Sum {
		return page
	}
	return nil
}
