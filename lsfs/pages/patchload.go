package pages

import (
	"fmt"
	"sync"

	"github.com/twinsan/twinsan/lsfs/format"
)

// loadRing makes the ring that a root describes, still without content, and appends its pages to list.
func (ps *Patches) loadRing(root *format.Root, list []DirectoryPlace) []DirectoryPlace {
	r := &ps.ring
	r.first = uint64(root.PatchesFrom) * format.PageSize
	r.end, r.pages = r.first, make([]ringPage, len(root.Patches))
	for i, x := range root.Patches {
		r.pages[i].at = x
		r.pages[i].double.at = format.Extent{Addr: root.Doubles[i], Len: x.Len, Sum: x.Sum}
		list = append(list, DirectoryPlace{r.number(i), x})
	}
	return list
}

// loadPage loads the content of one page of the ring. The double of a damaged page may be damaged too.
func (ps *Patches) loadPage(j int, content []byte, damaged bool) {
	f := ps.pg.alloc()
	copy(ps.pg.mem(f), content)
	ps.pages[ps.index(j)].frame = f
	if damaged {
		ps.rewrite(ps.index(j))
	}
}

// beginChains runs loadChains on another goroutine, and returns a function that waits for its result. A panic becomes
// one of that function's caller: a start then tries the previous root.
func (ps *Patches) beginChains() (wait func() (begins []uint16, err error)) {
	wait = sync.OnceValues(ps.loadChains)
	go func() {
		defer func() { _ = recover() }() // each later call panics with the same value
		_, _ = wait()
	}()
	return wait
}

// loadChains gives each page its chain from the loaded ring. It returns for each page the page of the ring on which the
// chain begins, counted from 1. That is 0 if the chain begins before the ring, which only void chains may.
func (ps *Patches) loadChains() (begins []uint16, err error) {
	if len(ps.pages) > 0 {
		begins = make([]uint16, ps.pg.n)
	}
	for i := range ps.pages {
		ps.end = ps.first + uint64(i)*format.PageSize
		for row := format.Patch(ps.from(ps.end)); ; {
			n, err := row.Check()
			if err != nil {
				return nil, fmt.Errorf("page directory: %w", err)
			}
			if n == 0 {
				break
			}
			h := row.Head()
			if ps.pg.n <= h.Page {
				return nil, fmt.Errorf("page directory: a patch of unknown page %d: %w", h.Page, format.ErrInvalid)
			}
			p := ps.pg.page(h.Page)
			if h.Previous != p.chain {
				begins[h.Page] = 0
			} else if h.Previous == 0 {
				begins[h.Page] = uint16(i + 1)
			}
			if p.chain = h.Previous.Then(ps.end); h.Line == format.VoidLine {
				p.chain = 0
			}
			row, ps.end = row[n:], ps.end+uint64(n)
		}
	}
	return begins, nil
}

// endLoad checks the chains against the loaded pages, and counts them. begins is from loadChains.
func (ps *Patches) endLoad(begins []uint16) error {
	if ps.cut = ps.end; len(ps.pages) == 0 {
		return nil
	}
	for id := uint32(1); id < ps.pg.n; id++ {
		p := ps.pg.page(id)
		if p.chain == 0 {
			continue
		}
		// CHECKED: no page is used with a part of its patches.
		if begins[id] == 0 || p.flags&alive == 0 {
			return fmt.Errorf("page directory: the patches of page %d do not fit it: %w", id, format.ErrInvalid)
		}
		ps.beginChain(id, ps.first+uint64(begins[id]-1)*format.PageSize)
		p.count = uint16(ps.patch(p.chain).Head().Live)
	}
	ps.folder.hand, _ = ps.oldest()
	return nil
}
