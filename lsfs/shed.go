package lsfs

import (
	"math"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// Shedding frees the trees of a deleted volume or snapshot, and the trees that a volume had before a rollback. It
// walks only pages with one parent. From a shared page it takes one parent away and goes no deeper. It works in slices
// that are logged one by one, and removes finished entries from the pages themselves. So it can go on from any point,
// also after a restart.

// lead is a tree that only the list Volume.old leads to.
type lead struct {
	tree     pages.Tree
	versions bool // a tree of chunk versions; else a map, whose leaves hold identities
}

const (
	// shedLeaf is what a leaf of a map takes from a slice's budget; a word of a page above takes one. At worst the
	// leaf ends 512 identities on as many pages.
	shedLeaf = 64
	// shedLeaves is the number of leaves in one slice, as for an unmap, if there is enough room.
	shedLeaves = 8
)

// applyShed sheds one slice.
func (s *state) applyShed(r format.Record) error {
	return s.shed(vol.ID(r.Arg(0)), r.Arg(1))
}

// applyGone removes a volume or snapshot that has been shed, with all that a replay may find to be left of its trees.
func (s *state) applyGone(r format.Record) error {
	id := vol.ID(r.Arg(0))
	s.mu.Lock()
	if v := s.holderOf(id); v != nil {
		v.deleting = true
	}
	s.mu.Unlock()
	if err := s.shed(id, math.MaxUint64); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.holderOf(id); v != nil {
		s.reserved.totals.count(v, -1)
	}
	delete(s.volumes, id)
	delete(s.snapshots, id)
	return nil
}

// shed frees what a volume or snapshot does not need any more, until the budget is spent.
func (s *state) shed(id vol.ID, budget uint64) error {
	defer s.gaps.tolerate()()
	s.needs.Reset()
	for {
		if len(s.needs.Missing) == 0 {
			s.nextRound()
		}
		s.needs.Reset()
		s.mu.Lock()
		more := false
		// Release the lock after each leaf, so that readers can go on.
		if v := s.holderOf(id); v != nil && budget > 0 {
			more = s.shedStep(v, &budget)
		}
		s.mu.Unlock()
		if !more {
			return nil
		}
		if err := s.gaps.read(s.needs.Missing); err != nil {
			return err
		}
	}
}

// shedStep does the next step: one leaf, or the words of one page that lead to shared pages. If pages are missing it
// only notes them in s.needs. It returns whether there was anything to do.
func (s *state) shedStep(v *Volume, budget *uint64) bool {
	var t *pages.Tree
	versions := false
	n := len(v.old)
	switch {
	case n > 0:
		t, versions = &v.old[n-1].tree, v.old[n-1].versions
	case !v.deleting:
		return false
	case v.mapTree.Top != 0:
		t = &v.mapTree
	case v.versions.Top != 0:
		t, versions = &v.versions, true
	default:
		return false
	}
	if t.Top != 0 {
		gone := s.shedTree(t, versions, budget)
		if n == 0 && !versions {
			v.uncount(gone)
		}
	}
	if n > 0 && t.Top == 0 {
		v.setOld(v.old[:n-1])
	}
	return true
}

// uncount subtracts freed blocks from the counts of a deleted volume. Blocks in pages that other maps share are not
// counted one by one: they go with the last page.
func (v *Volume) uncount(n uint64) {
	if v.mapTree.Top == 0 {
		v.setMapped(0, 0)
		return
	}
	annex := min(v.annex, n) // the annex is behind the rest, so it goes first
	v.setMapped(v.mapped-min(v.mapped, n-annex), v.annex-annex)
}

// shedTree removes the last leaf of a tree that nothing else leads to, or the last words that lead to shared pages. It
// returns the number of blocks in the leaf if the tree is a map.
func (s *state) shedTree(t *pages.Tree, versions bool, budget *uint64) (blocks uint64) {
	pg := s.pg
	spend := func(n uint64) { *budget -= min(*budget, n) }
	var path [pages.HeightMax]uint32
	var slots [pages.HeightMax]int
	id := t.Top
	level := t.Height - 1
	if n := pg.Parents(id); n > 1 {
		pg.SetParents(id, n-1)
		*t = pages.Tree{}
		spend(1)
		return 0
	}
	for ; level > 0; level-- {
		data := pg.Data(id)
		if data == nil {
			s.needs.Add(id)
			return 0
		}
		pg.Hold(id)
		slot := format.WordsPerPage - 1
		words := pg.Count(id)
		for ; ; slot-- {
			w := uint32(format.Word(data, slot))
			if w == 0 {
				continue
			}
			parents := pg.Parents(w)
			if parents == 1 {
				path[level], slots[level], id = id, slot, w
				break
			}
			// The page below has other parents: only this one goes.
			pg.SetParents(w, parents-1)
			format.PutWord(pg.Touch(id), slot, 0)
			data = pg.Data(id)
			words--
			pg.SetCount(id, words)
			spend(1)
			if words == 0 {
				s.dropUp(t, id, level, &path, &slots)
				return 0
			}
			if *budget == 0 {
				return 0
			}
		}
	}
	if !versions {
		was := len(s.needs.Missing)
		if s.scanRelease(id); len(s.needs.Missing) > was {
			return 0
		}
		s.release(id)
		blocks = uint64(pg.Count(id))
	}
	spend(shedLeaf)
	s.dropUp(t, id, 0, &path, &slots)
	return blocks
}

// dropUp deletes a page at a level of a tree, and the pages above that become empty.
func (s *state) dropUp(t *pages.Tree, id uint32, level uint8, path *[pages.HeightMax]uint32,
	slots *[pages.HeightMax]int) {
	s.pg.Drop(id)
	for level++; level < t.Height; level++ {
		id = path[level]
		format.PutWord(s.pg.Touch(id), slots[level], 0)
		if n := s.pg.Count(id) - 1; n > 0 {
			s.pg.SetCount(id, n)
			return
		}
		s.pg.Drop(id)
	}
	*t = pages.Tree{}
}
