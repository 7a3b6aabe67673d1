package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/prefetch"
)

// Staging and applying a write touch some twenty cache lines all over the tables of the store. One after the other,
// these misses take more time than the work. So each step first asks for the lines of the whole batch, which the
// processor then loads side by side. Nothing in this file changes the state.

// foreseeMost bounds the blocks that are looked at, so that their lines stay in the processor's cache.
const foreseeMost = 1024

// ForeseePins asks for the places of the index in which Pin looks for these fingerprints. Concurrent calls are allowed.
func (s *Store) ForeseePins(fps []dedup.Fingerprint) {
	for i := range fps {
		s.index.Prefetch(&fps[i])
	}
}

// foreseeEntry asks for the entry of an identity, if its page is in RAM. The caller has Store.mu.
func (s *state) foreseeEntry(b BID) {
	if page, _, _, _ := s.pg.Lookup(s.identities, pages.EntryShift, b.slot()); page != nil {
		prefetch.Line(&format.EntryAt(page, int(b.slot()%format.EntriesPerPage))[0])
	}
}

// probesMost is for how many blocks staging asks at a time. It copies them too, so more would drive the lines of the
// index out of the cache before they are used.
const probesMost = 48

// foreseeProbes asks for the places of the index in which staging looks for equal blocks. It does so for the first
// operations, at least one, and returns their number.
func (s *state) foreseeProbes(ops []*Op) (n int) {
	for asked := 0; n < len(ops) && asked < probesMost; n++ {
		blocks := ops[n].Blocks[:min(len(ops[n].Blocks), foreseeMost)]
		for i := range blocks {
			s.index.Prefetch(&blocks[i].Fingerprint)
		}
		asked += len(blocks)
	}
	return n
}

// foreseeApply asks for the words and entries that the writes of a batch change, and for all that ends with the blocks
// that they replace. The pages are held, but other work has taken the processor's cache while the commit was written.
func (s *state) foreseeApply(b *batch) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.ways.reset()
	for _, op := range b.ops {
		v := s.volumes[op.Volume]
		if op.err != nil || v == nil || !op.Kind.fills() {
			continue
		}
		s.ways.toVersion(v, uint64(op.Start))
		for i := range min(int(op.Count), foreseeMost-len(s.ways.words)) {
			s.ways.toWord(v, uint64(op.Start)+uint64(i))
		}
	}
	for i := range b.fresh[:min(len(b.fresh), foreseeMost)] {
		s.ways.toBorn(s.identities, b.fresh[i].bid)
	}
	old := s.ways.walk(&s.needs, s.identities)
	for i := range old {
		if w := &old[i]; w.Leaf != nil {
			e := format.EntryAt(w.Leaf, int(w.Index%format.EntriesPerPage))
			s.index.Prefetch((*dedup.Fingerprint)(e))
			s.l1.Prefetch(uint64(makeBID(w.Index, format.EntryGeneration(e))))
			s.segs.Prefetch(format.EntryAddr(e))
		}
	}
}
