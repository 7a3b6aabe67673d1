package pages

import "github.com/twinsan/twinsan/lsfs/format"

// A start needs every page of patches, and parity rebuilds only one page of a commit. So each has a double: a second
// copy in another commit. A small checkpoint writes the two close together, where one flaw of a disk may take both. A
// later checkpoint moves the double away.

// apartBytes is the distance that a page and its double should have: 16 pages of flash.
const apartBytes = 256 << 10

// Double returns the place of the double of page j of the directory; 0: it has none.
func (ps *Patches) Double(j int) format.Addr {
	if j < format.FirstPatches || format.FirstDoubles <= j {
		return 0
	}
	return ps.pages[ps.index(j)].double.at.Addr
}

// rewrite makes the next checkpoint write pages[i] and its double if roots can name one.
func (ps *Patches) rewrite(i int) {
	p := &ps.pages[i]
	p.rewrite, p.double.rewrite = true, ps.allowed.Load() || p.double.at.Addr != 0
}

// mayPart says whether a double stands too close to its page, and would not if it were written behind an address.
func (p *ringPage) mayPart(behind format.Addr) bool {
	return near(p.at.Addr, p.double.at.Addr) && !near(p.at.Addr, behind)
}

func near(a, b format.Addr) bool {
	return b != 0 && a.Segment() == b.Segment() && max(a, b)-min(a, b) < apartBytes
}

// loadDoubles calls take with the address of each double. Root version 7 has none, and the device of one may be gone:
// a pass then folds the patches that stand only once.
func (ps *Patches) loadDoubles(take func(format.Addr) bool) {
	for i := range ps.pages {
		if d := &ps.pages[i].double; d.at.Addr == 0 || !take(d.at.Addr) {
			*d = directoryPage{}
			ps.beginPass(ps.first + uint64(i+1)*format.PageSize)
		}
	}
}
