package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// A merge removes a duplicate. Map entries that name one identity get another one with the same content, and the first
// identity ends with its last reference. The record in the log lists the changed words: volume, block, old and new
// identity. Replay finds the old identities in place, because only records change maps.
//
// A merge changes a shared leaf in place, for all maps that lead to it, because the content of their blocks stays the
// same. So it copies no page, and needs no room for one.
//
// REFS: a word of a shared leaf counts as one reference, however many parents the leaf has. Its siblings
// are merged one by one, like any other leaves.

// mergesMax bounds the words of one merge, because operations wait for it. The identity pages of so many words are not
// much more than 1 MiB.
const mergesMax = 128

// scanMerge holds the pages of a merge and collects the missing ones.
func (s *state) scanMerge(r format.Record) {
	volume, n := r.Merges()
	v := s.holderOf(vol.ID(volume))
	if v == nil {
		return // applyMerge returns the error
	}
	var m format.Merge
	for i := range n {
		r.Merge(i, &m)
		if leaf, ok := s.needs.Path(v.mapTree, pages.WordShift, m.Block); ok {
			s.scanSiblings(leaf)
		} else if leaf, _ := s.pg.MissingLeaf(v.mapTree, pages.WordShift, m.Block); leaf != 0 {
			s.mayForget(v, m.Block, leaf)
		}
		s.scanIdentity(BID(m.From))
		s.scanIdentity(BID(m.To))
	}
}

// applyMerge applies the record of a merge. Its pages are held.
func (s *state) applyMerge(r format.Record) error {
	volume, n := r.Merges()
	v := s.holderOf(vol.ID(volume))
	if v == nil {
		return fmt.Errorf("merge in volume %d: %w", volume, ErrNoVolume)
	}
	var m format.Merge
	for i := range n {
		r.Merge(i, &m)
		data, leaf, _, _ := s.pg.Lookup(v.mapTree, pages.WordShift, m.Block)
		slot := int(m.Block) & (format.WordsPerPage - 1)
		from, _, _ := s.entryOf(BID(m.From))
		to, _, _ := s.entryOf(BID(m.To))
		if data == nil || m.From == 0 || format.Word(data, slot) != m.From || !mergeable(from, to) {
			if s.gaps.replacing {
				continue // a page with the block or an identity was unreadable, and is replaced by this start
			}
			return fmt.Errorf("merge of identity %d into %d at block %d of volume %d: %w", m.From, m.To, m.Block,
				volume, format.ErrInvalid)
		}
		(&neighbours{s: s}).addRef(BID(m.To))
		format.PutWord(s.pg.Touch(leaf), slot, m.To)
		s.exchange(s.kinOf(leaf), slot, m.From, m.To)
	}
	return nil
}

// mergeable says whether two entries (nil: dead) belong to different identities with the same content, both of them
// named by maps. An identity that no map names lives by a pin alone, and replay may find it dead.
func mergeable(from, to []byte) bool {
	return from != nil && to != nil && &from[0] != &to[0] &&
		format.EntryRefs(from) > 0 && format.EntryRefs(to) > 0 && [32]byte(from[:32]) == [32]byte(to[:32])
}
