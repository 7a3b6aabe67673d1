package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// merged is the result of a merge.
type merged struct {
	words  int64 // of maps
	blocks int64 // identities that ended with it
	bytes  int64 // their stored bytes
}

// mergeBlocks makes words of a volume's map name other identities with the same content. It leaves out words that
// changed since they were looked for, and words that need an unreadable page.
func (s core) mergeBlocks(volume vol.ID, words []format.Merge) (done merged, err error) {
	err = s.inRole(func() error { return s.runMerges(volume, words, &done) })
	return done, err
}

func (s core) runMerges(volume vol.ID, words []format.Merge, done *merged) error {
	live := words[:0]
	for _, m := range words {
		ok, err := s.stillMerges(volume, &m)
		if err != nil && !unreadable(err) {
			return err
		}
		// An earlier word may take the last reference from the identity that this one would get. Then no start could
		// replay the record. Such a word is left for the next pass.
		if ok && !slices.ContainsFunc(live, func(x format.Merge) bool { return x.From == m.To }) {
			live = append(live, m)
		}
	}
	if len(live) == 0 {
		return nil
	}
	b := &s.batch
	at := b.buf[format.CommitHeaderSize:]
	format.PutMergeHead(at, uint64(volume), len(live))
	for i := range live {
		format.PutMerge(at, i, &live[i])
	}
	b.end, b.n = format.CommitHeaderSize+format.MergeSize(len(live)), 1
	stored, bytes := s.stored.Load(), s.segs.Data()
	if err := s.write(); err != nil {
		return err
	}
	if err := s.applyBatch(); err != nil {
		return err
	}
	*done = merged{words: int64(len(live)), blocks: stored - s.stored.Load(), bytes: bytes - s.segs.Data()}
	return nil
}

// stillMerges says whether the block is still mapped to the old identity, and both identities can be merged. It holds
// all pages that the merge needs.
func (s *state) stillMerges(volume vol.ID, m *format.Merge) (bool, error) {
	for {
		s.needs.Reset()
		s.mu.RLock()
		v := s.holderOf(volume)
		if v == nil || v.deleting {
			s.mu.RUnlock()
			return false, nil
		}
		leaf, _ := s.needs.Path(v.mapTree, pages.WordShift, m.Block)
		s.scanSiblings(leaf)
		s.scanIdentity(BID(m.From))
		s.scanIdentity(BID(m.To))
		ok := false
		if len(s.needs.Missing) == 0 {
			data, _, _, _ := s.pg.Lookup(v.mapTree, pages.WordShift, m.Block)
			from, _, _ := s.entryOf(BID(m.From))
			to, _, _ := s.entryOf(BID(m.To))
			ok = data != nil && format.Word(data, int(m.Block)&(format.WordsPerPage-1)) == m.From &&
				mergeable(from, to) && !format.EntryLost(to) && format.EntryRefs(to) < s.refsMax-mergesMax
		}
		s.mu.RUnlock()
		if len(s.needs.Missing) == 0 {
			return ok, nil
		}
		if err := s.pg.FaultAll(s.needs.Missing, true); err != nil {
			return false, err
		}
	}
}
