package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// A clone changes only the map. Where a whole leaf of the source's map falls on a whole leaf of the destination's,
// both maps lead to one page from then on, and the directory counts its parents. Everywhere else the words are
// copied, and each of their identities gets another reference.
//
// REFS: a shared leaf counts once. Its words are references of the page, not of its parents. One parent more or less
// changes only the count of parents. The page takes its references away when its last parent goes.

// clone is one clone under way.
type clone struct {
	v, src        *Volume
	h             format.OpHead
	start, source uint64
	count         uint64
	most          uint64 // the most blocks in a slice
}

// cloneOf reads the record of a clone or a reclone. The caller has Store.mu.
func (s *state) cloneOf(r format.Record) (c clone, err error) {
	c.h, c.most = r.Op(), s.portions.clone
	if c.v, err = s.target(r.Kind, c.h); err != nil {
		return c, err
	}
	id, start := r.Source()
	c.src, c.start, c.source, c.count = s.holderOf(vol.ID(id)), c.h.Start, start, uint64(c.h.Count)
	switch {
	case c.src == nil:
		err = ErrNoVolume
	case !c.src.holds(start, c.count):
		err = ErrRange
	}
	if err != nil {
		return c, fmt.Errorf("clone of volume %d at %d+%d: %w", id, start, c.count, err)
	}
	return c, nil
}

// backward says that the range is copied from its end on, so that no block is
// overwritten before it is read.
func (c *clone) backward() bool { return c.v == c.src && c.source < c.start }

// sliced says that there is more than one slice.
func (c *clone) sliced() bool { return c.count > c.most }

// slice returns the next slice after the first done blocks, in the order of the clone.
func (c *clone) slice(done uint64) (from, to uint64) {
	from, to = c.start+done, c.start+c.count
	switch {
	case !c.sliced():
	case c.backward():
		from, to = c.start, to-done
		from = max(from, (to-1)/c.most*c.most)
	default:
		to = min(to, (from/c.most+1)*c.most)
	}
	return from, to
}

// pieces calls f for each part of a slice that lies in one leaf of the destination, in the order of the clone.
func (c *clone) pieces(from, to uint64, f func(a, b uint64)) {
	if c.backward() {
		for b := to; from < b; {
			a := max(from, (b-1)&^(format.WordsPerPage-1))
			f(a, b)
			b = a
		}
		return
	}
	for a := from; a < to; {
		b := min(to, pages.NextSpan(a, pages.WordShift))
		f(a, b)
		a = b
	}
}

// wholeLeaf says whether a piece is a whole leaf of both maps.
func (c *clone) wholeLeaf(a, b uint64) bool {
	return b-a == format.WordsPerPage && (c.start-c.source)%format.WordsPerPage == 0
}

// at returns the source block for block a of the destination.
func (c *clone) at(a uint64) uint64 { return a - c.start + c.source }

// requireClone makes the pages of a slice resident and holds them.
func (s *state) requireClone(c *clone, from, to uint64) error {
	return s.requirePages(func() error {
		s.scanClone(c, from, to)
		return nil
	})
}

// scanClone holds the resident pages of a slice and collects the missing ones. It asks for more than the current
// state needs, because an earlier piece of the slice may change which leaves have more than one parent, and with it
// how a later piece is done.
func (s *state) scanClone(c *clone, from, to uint64) {
	slots := uint32(c.most/format.WordsPerPage) + 1
	s.scanVersions(c.v, format.OpHead{Start: from, Count: uint32(to - from)})
	c.pieces(from, to, func(a, b uint64) {
		if c.wholeLeaf(a, b) {
			leaf, _, _, ok := s.needs.Inner(c.src.mapTree, c.at(a))
			if !ok {
				return
			}
			if leaf == 0 || s.pg.Parents(leaf)+slots < s.parentsMax {
				if leaf != 0 && !s.pg.Counted(leaf) && !s.gaps.has(leaf) {
					s.needs.Add(leaf)
				}
				s.scanRange(c.v, a, b, slots)
				return
			}
		}
		for i := c.at(a); i < c.at(b); i = pages.NextSpan(i, pages.WordShift) {
			if leaf, _, _, ok := s.needs.Inner(c.src.mapTree, i); ok && leaf != 0 {
				s.mayForget(c.src, i, leaf)
				s.scanWords(leaf, i, min(c.at(b), pages.NextSpan(i, pages.WordShift)), c.v.mixed())
			}
		}
		s.scanRange(c.v, a, b, slots)
		if c.v == c.src {
			s.scanRange(c.v, a&^(format.WordsPerPage-1), pages.NextSpan(a, pages.WordShift), slots)
		}
	})
}

// applyClone applies a clone, in slices.
func (s *state) applyClone(r format.Record, from uint64, cut func(done uint64) error) error {
	s.mu.RLock()
	c, err := s.cloneOf(r)
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	for done := from; ; {
		a, b := c.slice(done)
		if c.sliced() {
			s.nextRound()
		}
		if err := s.requireClone(&c, a, b); err != nil {
			return err
		}
		s.mu.Lock()
		c.pieces(a, b, func(a, b uint64) { s.clonePiece(&c, a, b) })
		s.stamp(c.v, a, b, c.h.Seq)
		if done += b - a; done == c.count {
			if r.Kind == format.RecordClone {
				c.v.meta.Durable = vol.OpID{Epoch: vol.Epoch(c.h.Epoch), Seq: vol.Seq(c.h.Seq)}
			}
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		if cut != nil {
			if err := cut(done); err != nil {
				return err
			}
		}
	}
}

// clonePiece makes blocks [a, b), which lie in one leaf, equal to their source.
func (s *state) clonePiece(c *clone, a, b uint64) {
	if c.wholeLeaf(a, b) {
		from, _, _, _ := s.pg.LeafOf(c.src.mapTree, c.at(a))
		if from == 0 {
			s.dropLeaf(c.v, a)
			return
		}
		if s.shareLeaf(c.v, a, from) {
			return
		}
	}
	words := s.words[:b-a]
	s.readWords(c.src.mapTree, c.at(a), words)
	// REFS: increments come before decrements.
	entries := neighbours{s: s}
	for i, w := range words {
		if w != 0 {
			words[i] = uint64(entries.addRef(BID(w)))
		}
	}
	s.unshare(c.v, a, b, true)
	for i, w := range words {
		s.setWord(c.v, a+uint64(i), w)
	}
}

// clonePages returns an upper bound of the pages that a clone makes. The caller has Store.mu.
func (s *state) clonePages(c *clone) (n int64) {
	n = 2 + int64(c.count>>(2*pages.WordShift)) // inner pages, where the map grows
	if s.pg.SharedPages() > 0 && c.count > 0 {
		n += s.pg.CopyCost(c.v.mapTree, c.start, false) + s.pg.CopyCost(c.v.mapTree, c.start+c.count-1, false)
		n += s.pg.CopyCost(c.v.versions, c.start>>chunkShift, true) + s.pg.CopyCost(c.v.versions,
			(c.start+c.count-1)>>chunkShift, true)
	}
	c.pieces(c.start, c.start+c.count, func(a, b uint64) {
		if c.wholeLeaf(a, b) {
			leaf, _, _, _ := s.pg.LeafOf(c.src.mapTree, c.at(a))
			if leaf == 0 || s.pg.Parents(leaf) < s.parentsMax {
				return
			}
		}
		if leaf, _, _, shared := s.pg.LeafOf(c.v.mapTree, a); leaf == 0 || shared {
			n++
		}
	})
	return n
}

// AdmitClone says whether a clone of count blocks would find room for the pages that it makes, as Admit does for a
// write, and whether its blocks can take another reference. It looks only at blocks whose metadata is in RAM: for the
// others there is room between refsMax and refsLast. Ranges that no clone can have are admitted: the clone itself
// reports the error.
func (v *Volume) AdmitClone(start vol.BlockNo, source vol.ID, sourceStart vol.BlockNo, count uint32) bool {
	s := v.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	c := clone{v: v, src: s.holderOf(source), start: uint64(start), source: uint64(sourceStart), count: uint64(count),
		most: s.portions.clone}
	if c.src == nil || c.src.forging || ClonedBlocksMax < count || !v.holds(c.start, c.count) ||
		!c.src.holds(c.source, c.count) {
		return true
	}
	pages := s.clonePages(&c)
	kept := int64(0)
	if !v.Reserved() {
		if kept = s.keptLocked(); c.src.Reserved() {
			kept += int64(count) * reservedBlock // see besides
		}
	}
	full := s.usable.Load() < s.charged()+s.waiting.Load()+pages*format.PageSize+kept
	full = full || s.spent(replacing(count)) || pages > 2 && s.refusing() || c.sliced() && !s.bears(replacing(count))
	if full || s.pg.Crowded(v.mapTree, c.start, c.start+c.count, s.parentsLast) {
		return false
	}
	room := true
	c.pieces(c.start, c.start+c.count, func(a, b uint64) {
		room = room && (c.wholeLeaf(a, b) || s.roomForRefs(c.src, c.at(a), c.at(b), s.refsMax) == nil)
	})
	return room
}

// stageClone checks a clone before it is logged: its metadata can be read, no identity gets too many references, and
// there is room for its pages.
func (s *Store) stageClone(r format.Record, admitted, refuse bool) error {
	s.mu.RLock()
	c, err := s.cloneOf(r)
	var pages int64
	if err == nil {
		if c.src.deleting || c.src.forging {
			err = fmt.Errorf("clone of volume %d: %w", c.src.id, ErrNoVolume)
		}
		pages = s.clonePages(&c)
		if err == nil && s.pg.Crowded(c.v.mapTree, c.start, c.start+c.count, s.parentsLast) {
			err = fmt.Errorf("volume %d: a copy of shared metadata: %w", c.v.id, ErrReferences)
		}
	}
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	add := s.batch.bytes + int64(len(s.batch.fresh))*identityCost + (s.batch.copies+pages)*format.PageSize
	if refuse && pages > 2 || !admitted && s.usable.Load()+s.slack < s.charged()+add {
		s.stats.spaceRefused.Add(1)
		return fmt.Errorf("volume %d: clone of %d blocks: %w", c.v.id, c.count, s.room.noSpace())
	}
	for done := uint64(0); done < c.count; {
		a, b := c.slice(done)
		if c.sliced() {
			s.nextRound()
		}
		if err := s.requireClone(&c, a, b); err != nil {
			return err
		}
		s.mu.RLock()
		c.pieces(a, b, func(a, b uint64) {
			if err == nil && !c.wholeLeaf(a, b) {
				err = s.roomForRefs(c.src, c.at(a), c.at(b), s.refsLast)
			}
		})
		s.mu.RUnlock()
		if err != nil {
			return err
		}
		s.batch.reached += reachOf(s.pg)
		done += b - a
	}
	s.batch.copies += pages
	return nil
}
