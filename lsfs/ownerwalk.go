package lsfs

import (
	"context"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// owners says what leads to a page: the kinds of its holders (volumes, snapshots, holders that are being freed, a
// salvage), and the volume to which all of them belong. Owners are only ever added; see join.
type owners uint32

const (
	ownedByVolume owners = 1 << iota
	ownedBySnapshot
	ownedByLeaving
	ownedBySalvage
	ownerShift = 4
	ownerMany  = 1<<28 - 1 // several volumes, or their snapshots
	ownerFlags = 1<<ownerShift - 1
)

// join returns the owners of both sets.
func (o owners) join(p owners) owners {
	flags := (o | p) & ownerFlags
	a, b := o>>ownerShift, p>>ownerShift
	switch {
	case a == 0 || a == b:
		a = b
	case b != 0:
		a = ownerMany
	}
	return a<<ownerShift | flags
}

// group is 1 + the index of the volume, if only this volume and its snapshots lead there.
func (o owners) group() int { return int(o >> ownerShift) }

// ownerWalk walks trees that share pages, and notes the owners of each page. It skips the pages below a shared page if
// the same owner is already noted there. So thousands of snapshots cost little more than their differences.
type ownerWalk struct {
	s      *Store
	leaf   walkedPage
	inUse  int64              // pages, when the walk began
	owners pages.List[owners] // by page
	pauses yielding
	path   [pages.HeightMax]uint32
}

// ownerWalk makes a walk. The caller closes it.
func (c core) ownerWalk() *ownerWalk {
	return &ownerWalk{s: c.Store, leaf: walkedPage{buf: device.AlignedBuffer(format.PageSize)}, inUse: c.pg.Pages()}
}

func (w *ownerWalk) close() { device.FreeAligned(w.leaf.buf) }

// begin forgets all owners. It finds the memory for them now, without the lock.
func (w *ownerWalk) begin() {
	w.s.mu.RLock()
	end := w.s.pg.End()
	w.s.mu.RUnlock()
	w.owners = pages.List[owners]{}
	w.owners.Grow(end)
}

// pages calls f with the owners of each page that is still in use. It releases the read lock from time to time.
func (w *ownerWalk) pages(f func(o owners)) {
	w.s.mu.RLock()
	defer w.s.mu.RUnlock()
	for id := range uint32(w.owners.Len()) {
		if o := *w.owners.At(id); o != 0 && w.s.pg.Alive(id) {
			f(o)
		}
		admitWriters(&w.s.mu, id)
	}
}

// holder walks all trees of a volume or snapshot: its map, its chunk versions, and the trees that a rollback has
// replaced. Pages of replaced trees get the owners `left`, all other pages `mine`. holder calls f for the leaves of the
// map, and old for those of the replaced trees.
func (w *ownerWalk) holder(ctx context.Context, v *Volume, mine, left owners, whole bool, f func(page []byte),
	old func(page []byte)) error {
	if err := w.leaves(ctx, func() pages.Tree { return v.mapTree }, mine, whole, f); err != nil {
		return err
	}
	if err := w.leaves(ctx, func() pages.Tree { return v.versions }, mine, whole, nil); err != nil {
		return err
	}
	for k := 0; ; k++ {
		w.s.mu.RLock()
		over := len(v.old) <= k
		w.s.mu.RUnlock()
		if over {
			return nil
		}
		if err := w.leaves(ctx, func() pages.Tree { return treeOf(v, k) }, left, false, old); err != nil {
			return err
		}
	}
}

// leaves calls f under the read lock for each leaf of a tree of words, in order, with its content. f must not keep the
// page. If f is nil, leaves are not read. With whole the walk skips nothing; otherwise it skips pages that mine is
// known to lead to.
func (w *ownerWalk) leaves(ctx context.Context, of func() pages.Tree, mine owners, whole bool,
	f func(page []byte)) error {
	clear(w.path[:])
	for i := uint64(0); i != ^uint64(0); {
		if err := ctx.Err(); err != nil {
			return err
		}
		began := time.Now()
		next, missing, err := w.step(of, mine, whole, i, f)
		if err == nil && missing != 0 {
			err = w.s.pg.Fault(missing, false)
		}
		if err != nil {
			return err
		}
		w.s.yield(&w.pauses, time.Since(began), ctx.Done())
		i = next
	}
	return nil
}

// step visits the leaf of index i and returns the index behind it. If a page must be read first, it returns i again.
func (w *ownerWalk) step(of func() pages.Tree, mine owners, whole bool, i uint64,
	f func(page []byte)) (next uint64, missing uint32, err error) {
	s := w.s
	s.mu.RLock()
	t := of()
	if t.Top == 0 || i>>(pages.WordShift+9*uint(t.Height-1)) != 0 {
		s.mu.RUnlock()
		return ^uint64(0), 0, nil
	}
	id := t.Top
	span := pages.WordShift + 9*uint(t.Height-1)
	for level := t.Height - 1; ; level-- {
		if w.path[level] != id {
			if !w.enter(id, mine) && !whole {
				s.mu.RUnlock()
				return pages.NextSpan(i, span), 0, nil
			}
			w.path[level] = id
			clear(w.path[:level])
		}
		if level == 0 {
			break
		}
		data := s.pg.Data(id)
		if data == nil {
			s.mu.RUnlock()
			return i, id, nil
		}
		span -= 9
		if id = uint32(format.Word(data, int(i>>span)&(format.WordsPerPage-1))); id == 0 {
			s.mu.RUnlock()
			return pages.NextSpan(i, span), 0, nil
		}
	}
	next = pages.NextSpan(i, span)
	if f == nil {
		w.path[0] = 0
		s.mu.RUnlock()
		return next, 0, nil
	}
	if data := w.leaf.content(s.pg, id); data != nil {
		f(data)
		w.path[0] = 0
		s.mu.RUnlock()
		return next, 0, nil
	}
	return i, 0, w.leaf.unlockAndRead(s)
}

// enter notes that mine leads to a page, and returns whether this is new.
func (w *ownerWalk) enter(id uint32, mine owners) bool {
	w.owners.Grow(id + 1)
	o := w.owners.At(id)
	was := *o
	*o = was.join(mine)
	return *o != was
}
