package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// Staging and applying a write touch some twenty cache lines all over the tables of the store. One after the other,
// these misses take more time than the work. So each step first asks for the lines of the whole batch, which the
// processor then loads side by side. Nothing in this file changes the state.

// foreseeMost bounds the blocks that are looked at, so that their lines stay in the processor's cache.
const foreseeMost = 1024

// foreseeProbes asks for the places of the index in which staging looks for equal blocks.
func (s *state) foreseeProbes(ops []*Op) {
	left := foreseeMost
	for _, op := range ops {
		blocks := op.Blocks[:min(len(op.Blocks), left)]
		for i := range blocks {
			s.index.Prefetch(&blocks[i].Fingerprint)
		}
		left -= len(blocks)
	}
}

// foreseeApply asks for the words and entries that the writes of a batch change, and for all that ends with the blocks
// that they replace. The pages are held, but other work has taken the processor's cache while the commit was written.
func (s *state) foreseeApply(b *batch) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	words, versions := s.ways.words[:0], s.ways.versions[:0]
	for _, op := range b.ops {
		v := s.volumes[op.Volume]
		if op.err != nil || v == nil || op.Kind != OpWrite && op.Kind != OpCopy {
			continue
		}
		versions = append(versions, pages.Way{Tree: v.versions, Index: uint64(op.Start) >> chunkShift})
		for i := range min(int(op.Count), foreseeMost-len(words)) {
			words = append(words, pages.Way{Tree: v.mapTree, Index: uint64(op.Start) + uint64(i)})
		}
	}
	s.needs.Walk(versions, pages.WordShift)
	s.needs.Walk(words, pages.WordShift)
	old, born := s.mappedTo(words), versions[:0]
	s.needs.Walk(old, pages.EntryShift)
	for i := range b.fresh[:min(len(b.fresh), foreseeMost)] {
		born = append(born, pages.Way{Tree: s.identities, Index: b.fresh[i].bid.slot()})
	}
	s.needs.Walk(born, pages.EntryShift)
	for i := range old {
		if w := &old[i]; w.Leaf != nil {
			e := format.EntryAt(w.Leaf, int(w.Index%format.EntriesPerPage))
			s.index.Prefetch((*dedup.Fingerprint)(e))
			s.l1.Prefetch(uint64(makeBID(w.Index, format.EntryGeneration(e))))
			s.segs.Prefetch(format.EntryAddr(e))
		}
	}
	s.ways.words, s.ways.versions = words, born
}

// mappedTo turns ways that were walked to words of maps into ways to the identities that these words name. The result
// takes their memory.
func (s *state) mappedTo(words []pages.Way) []pages.Way {
	mapped := words[:0]
	for i := range words {
		if w := &words[i]; w.Leaf != nil {
			if b := BID(format.Word(w.Leaf, int(w.Index)&(format.WordsPerPage-1))); b != 0 {
				mapped = append(mapped, pages.Way{Tree: s.identities, Index: b.slot()})
			}
		}
	}
	return mapped
}
