package lsfs

import (
	"context"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// Admit says whether a write would find room, for a caller that must know this before it gives the write a sequence
// number. It does no I/O. A write that is appended at once, with Op.Admitted, is not refused for lack of space.
//
// An overwritten block whose metadata is not in RAM counts as freeing nothing: it may be short, or shared. So a caller
// that gets false reads that metadata (ReadOld), and asks again.
func (v *Volume) Admit(start vol.BlockNo, blocks []dedup.Block) bool {
	s := v.s
	if s.spent(replacing(uint32(len(blocks)))) {
		return false
	}
	add := v.Takes(blocks)
	over := s.charged() + s.waiting.Load() + add - s.usable.Load()
	if full := s.reserved.full.Load(); full > 0 && over+full+int64(len(blocks))*reservedBlock > 0 {
		if !v.Reserved() {
			over += s.kept()
		} else if over -= s.slack / 2; over > 0 && unpromised(s) >= -s.slack/2 {
			over = 0 // the room that is kept is still there, and holds whatever is queued
		}
	}
	shared, refusing := s.pg.SharedPages() > 0, s.refusing()
	if add > 0 && refusing {
		return false
	}
	if !shared && (add == 0 || over <= 0) || !refusing && s.copiesFit(over) {
		return true
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	end := uint64(start) + uint64(len(blocks))
	edges := s.sharedEdges(v, uint64(start), end)
	if edges > 0 && (refusing || s.pg.Crowded(v.mapTree, uint64(start), end, s.parentsLast)) {
		return false
	}
	// A write that takes no more than it frees is admitted even to a full pool.
	freed := s.freedWith(v, start, uint32(len(blocks)), 0)
	return add == 0 && edges == 0 || min(over, add)+edges*format.PageSize <= freed
}

// copiesFit says whether any operation can copy its shared pages, in a pool that is so many bytes over its usable size.
func (s *state) copiesFit(over int64) bool {
	return over+edgesMost*format.PageSize <= 0 && s.pg.MostParents() < s.parentsLast
}

// ReadOld reads the metadata on which Admit, AdmitUnmap, Grows, UnmapGrows and Kept depend for a range.
func (v *Volume) ReadOld(ctx context.Context, start vol.BlockNo, count uint32) error {
	s := v.s
	err := v.Fingerprints(ctx, start, make([]dedup.Fingerprint, count))
	s.fetchMissing(func(missing []uint32) []uint32 {
		for i := uint64(start); i < uint64(start)+uint64(count); i = pages.NextSpan(i, pages.WordShift) {
			leaf, _, _, _ := s.pg.LeafOf(v.mapTree, i)
			missing = s.appendMissingFamily(missing, leaf)
		}
		return missing
	})
	return err
}

// Grows says whether the new blocks of a write take more room than the overwritten ones free. It counts as Admit does.
func (v *Volume) Grows(start vol.BlockNo, blocks []dedup.Block) bool {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	return v.s.freedWith(v, start, uint32(len(blocks)), 0) < v.Takes(blocks)
}

// Takes returns the room that a write of these blocks takes, before the overwritten ones are freed.
func (v *Volume) Takes(blocks []dedup.Block) int64 {
	if v.yields() {
		return takenBy(blocks) + besides(blocks)
	}
	return takenBy(blocks)
}

// takenBy is the room that the blocks take that are neither zero nor references.
func takenBy(blocks []dedup.Block) (bytes int64) {
	for i := range blocks {
		if n := len(blocks[i].Data); n > 0 {
			bytes += int64(n) + identityCost
		}
	}
	return bytes
}

// UnmapPart returns how many of count blocks the next unmap should have. That is all of them, unless the pool lacks
// room for the pages that may change. A shorter part ends with a leaf of the map.
func (v *Volume) UnmapPart(start vol.BlockNo, count uint32) uint32 {
	part := count
	for part > format.WordsPerPage && !v.s.bears(part) {
		part = max(part/2, format.WordsPerPage)
		part -= uint32((start + vol.BlockNo(part)) % format.WordsPerPage)
	}
	return part
}

// AdmitUnmap says whether an unmap would find room, as Admit does for a write. An unmap needs room only where map
// pages are shared, and while the pool frees nothing.
func (v *Volume) AdmitUnmap(start vol.BlockNo, count uint32) bool {
	s := v.s
	if s.spent(count) {
		return false
	}
	over := s.charged() + s.waiting.Load() - s.usable.Load()
	if s.pg.SharedPages() == 0 || s.copiesFit(over) {
		return true
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	edges := s.sharedEdges(v, uint64(start), uint64(start)+uint64(count))
	if edges > 0 && s.pg.Crowded(v.mapTree, uint64(start), uint64(start)+uint64(count), s.parentsLast) {
		return false
	}
	return edges == 0 || !s.refusing() && over+edges*format.PageSize <= s.freedBy(v, start,
		min(count, uint32(s.cfg.portions.unmap)))
}

// UnmapGrows says whether the shared pages that an unmap has to copy take more room than its blocks free. It counts as
// Grows does.
func (v *Volume) UnmapGrows(start vol.BlockNo, count uint32) bool {
	s := v.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	copies := s.sharedEdges(v, uint64(start), uint64(start)+uint64(count)) * format.PageSize
	return s.freedWith(v, start, min(count, uint32(s.cfg.portions.unmap)), 0) < copies
}

// Kept says whether a snapshot or a clone leads to the blocks of the range as well. Then overwriting or unmapping the
// range frees nothing, and takes room for pages of the map. It does no I/O; blocks whose map pages are not in RAM
// count as kept, and so do all blocks while the pool frees nothing and has no room to spare.
func (v *Volume) Kept(start vol.BlockNo, count uint32) bool {
	s := v.s
	if s.spent(replacing(count)) {
		return true
	}
	if s.pg.SharedPages() == 0 {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := uint64(start); i < uint64(start)+uint64(count); {
		_, missing, span, shared := s.pg.LeafOf(v.mapTree, i)
		if missing != 0 || shared {
			return true
		}
		i = pages.NextSpan(i, max(span, pages.WordShift))
	}
	return false
}

// fits says whether a write keeps the pool within its usable size, after subtracting the blocks that it overwrites,
// or takes no more than it frees. add is what the whole batch takes, own what this write takes. The pages are held.
func (s *Store) fits(v *Volume, op *Op, add, own int64) bool {
	s.mu.RLock()
	freed := s.freedBy(v, op.Start, op.Count)
	s.mu.RUnlock()
	return own <= freed || s.charged()+add-freed <= s.usable.Load()+s.slack
}

// holdsMissing says whether the remaining devices can take so many bytes in place of blocks of a lost one. Such blocks
// count as stored, but replacing them frees no space.
func (r *room) holdsMissing(bytes int64) bool {
	missing := r.state.segs.Missing()
	return missing == 0 || r.state.charged()-max(missing-bytes, 0) <= r.usable.Load()+r.slack
}

// freedBy sums the stored bytes that only the given range refers to. A block whose metadata is not resident counts as
// a whole one. The caller has Store.mu.
func (r *room) freedBy(v *Volume, start vol.BlockNo, count uint32) (freed int64) {
	return r.freedWith(v, start, count, dedup.BlockSize+identityCost)
}

// freedWith is freedBy, where a block whose metadata is not resident counts unknown bytes.
func (r *room) freedWith(v *Volume, start vol.BlockNo, count uint32, unknown int64) (freed int64) {
	s, kept, siblings := r.state, false, kin{}
	replaceable := r.holdsMissing(int64(count) * dedup.BlockSize)
	for i := uint64(start); i < uint64(start)+uint64(count); i++ {
		if i == uint64(start) || i%format.WordsPerPage == 0 {
			leaf, _, _, shared := s.pg.LeafOf(v.mapTree, i)
			kept, siblings = leaf != 0 && shared, s.residentKin(leaf)
		}
		if kept {
			continue // other parents of the leaf keep its blocks
		}
		data, _, missing, _ := s.pg.Lookup(v.mapTree, pages.WordShift, i)
		if data == nil {
			if missing != 0 {
				freed += unknown
			}
			continue
		}
		word := int(i) & (format.WordsPerPage - 1)
		if w := format.Word(data, word); w != 0 && siblings.names(word, w) == 0 {
			e, _, missing := s.entryOf(BID(w))
			switch {
			case missing != 0 || siblings.unknown > 0:
				freed += unknown
			case e != nil && format.EntryRefs(e) == 1 && (replaceable || s.segs.There(format.EntryAddr(e))):
				freed += int64(format.EntryShare(e)) + identityCost
			}
		}
	}
	return freed
}
