package pages

import (
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/prefetch"
)

// Way is the walk from the top of a tree to the leaf of one index.
type Way struct {
	Tree  Tree
	Index uint64
	Leaf  []byte // the content of the leaf, after Walk; nil if there is none, or a page is missing

	page, frame uint32 // of the next step; page 0: the walk is over
	span        uint
}

// Walk holds the paths of many ways, as Path does for one. All ways go down by one page before the first of them goes
// on: the steps of different ways do not depend on each other, so the processor waits for the memory of many pages at
// the same time. In a large pool that takes most of the time of a walk. Walk also asks for the memory of the
// places in the leaves.
func (n *Needs) Walk(ways []Way, shift uint) {
	pg, left := n.pg, 0
	for i := range ways {
		w := &ways[i]
		w.Leaf, w.page = nil, 0
		if w.Tree.Top == 0 {
			continue
		}
		if w.span = shift + 9*uint(w.Tree.Height-1); w.Index>>w.span != 0 {
			n.Page(w.Tree.Top) // a change puts pages above it
			continue
		}
		w.page = w.Tree.Top
		left++
	}
	for left > 0 {
		for i := range ways {
			ways[i].frame = pg.page(ways[i].page).frame // page 0 has none
		}
		left = 0
		for i := range ways {
			w := &ways[i]
			if w.page == 0 {
				continue
			}
			if w.frame == 0 {
				n.Add(w.page)
				w.page = 0
				continue
			}
			pg.use(w.frame)
			pg.hold(w.frame)
			data := pg.mem(w.frame)
			if w.span == shift {
				w.Leaf, w.page = data, 0
				prefetch.Line(&data[w.Index&(1<<shift-1)*(format.PageSize>>shift)])
				if shift == EntryShift {
					prefetch.Line(pg.slots.At(w.frame))
				}
				continue
			}
			w.span -= 9
			if w.page = uint32(format.Word(data, int(w.Index>>w.span)&(format.WordsPerPage-1))); w.page != 0 {
				left++
			}
		}
	}
}
