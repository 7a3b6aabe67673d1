package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// target finds the volume of an operation and checks the range. Replay reads records from a disk, so a record that no
// writer makes is refused.
func (s *state) target(kind format.RecordKind, h format.OpHead) (*Volume, error) {
	v := s.holderOf(vol.ID(h.Volume))
	if v == nil {
		return nil, fmt.Errorf("record of volume %d: %w", h.Volume, ErrNoVolume)
	}
	if n := uint64(h.Count); !v.holds(h.Start, n) || kind == format.RecordWrite && v.size.Load() < h.Start+n {
		return nil, fmt.Errorf("record of volume %d at %d+%d: %w", h.Volume, h.Start, h.Count, ErrRange)
	}
	return v, nil
}

// scanRange holds the map pages of a range and the identity pages of the blocks that are mapped there.
//
// For a leaf that is shared, it depends on how much of the leaf is in the range:
//
//   - A part: the leaf will be copied. If the copy will not join its family, the pages of all its identities are held.
//     If it will, a write inside of the leaf needs none, unless the leaf is contested.
//   - All of it: the leaf will leave this map. Its identities are needed only if this may remove its last parent.
//     That is impossible if the leaf has more than slots parents, as at most slots of them go between this scan and
//     the change. It is also impossible if a page above the leaf is shared: copying that page first adds a parent.
//
// In a batch other operations may remove parents too. Then slots is pages.ParentsMax, and everything is held.
//
// Many operations of a batch may change the same shared leaf. No map changes while a batch is staged, so known then
// says what earlier scans have done with it.
func (s *state) scanRange(v *Volume, start, end uint64, slots uint32) {
	for i := start; i < end; {
		leaf, span, above, ok := s.needs.Inner(v.mapTree, i)
		from, stop := i, min(end, pages.NextSpan(i, max(span, pages.WordShift)))
		i = stop
		if !ok || leaf == 0 || s.known[leaf].held {
			continue
		}
		parents := s.pg.Parents(leaf)
		shared := parents > 1 || above
		contested := shared && s.contest(leaf, leafAt{v.id, from &^ (format.WordsPerPage - 1)})
		stays := parents > slots || above && slots != pages.ParentsMax
		if stop-from == format.WordsPerPage && stays && (s.pg.Counted(leaf) || s.gaps.has(leaf)) {
			continue
		}
		alone := slots == pages.ParentsMax && from == start && stop == end && !contested
		s.scanLeaf(v, leaf, from, stop, shared, alone)
	}
}

// scanLeaf holds what a change of the blocks [from, to) of one leaf needs. alone says that the change is a write, and
// that nothing reaches the leaf through another place before it.
func (s *state) scanLeaf(v *Volume, leaf uint32, from, to uint64, shared, alone bool) {
	whole, missing := to-from == format.WordsPerPage, len(s.needs.Missing)
	s.scanFamily(leaf)
	if s.gaps.has(leaf) && (whole || v.mixed()) {
		return
	}
	s.mayForget(v, from, leaf)
	// In a mixed copy an identity may be unreadable. Then a leaf must be able to leave its family: see detach.
	all := s.detachable(leaf) || shared && (whole || !s.joinable(leaf) || s.gaps.tolerant && v.mixed())
	switch {
	case all:
		from, to = 0, format.WordsPerPage
	case alone && !whole && (shared || s.inherited(leaf, from, to)):
		to = from // the elder keeps the blocks, so no count changes
	}
	splits := shared || s.pg.Siblings(leaf).Both() // the old identities may get references
	s.scanWords(leaf, from, to, whole || v.mixed() || !splits)
	if all && s.known != nil && !s.gaps.tolerant && s.needs.Complete(missing) {
		s.known[leaf] = scanned{held: true}
	}
}

// scanned is what the scans of a batch have done with a leaf.
type scanned struct {
	first     leafAt // place through which it was reached first
	contested bool   // it was reached through another place, too
	held      bool   // everything is held that any change of it may need
}

// contest notes that a shared leaf is reached through a place, and says whether the batch reaches it through another
// one. Then an earlier operation may copy it or let go of it, and a later one may find the leaf its own.
func (s *state) contest(leaf uint32, through leafAt) bool {
	if s.known == nil {
		return false
	}
	x, met := s.known[leaf]
	if !met {
		x.first = through
	}
	x.contested = x.contested || x.first != through
	s.known[leaf] = x
	return x.contested
}

// scanWords holds a leaf and the identity pages of its blocks [from, to). With gone, unreadable identity pages may be
// left out: the blocks lose references, and gain none that matter.
func (s *state) scanWords(leaf uint32, from, to uint64, gone bool) {
	data := s.pg.Data(leaf)
	if data == nil || s.gaps.has(leaf) {
		s.needs.Add(leaf)
		return
	}
	s.pg.Hold(leaf)
	last := ^uint64(0)
	for ; from < to; from++ {
		b := BID(format.Word(data, int(from)&(format.WordsPerPage-1)))
		if b != 0 && b.slot()/format.EntriesPerPage != last {
			if last = b.slot() / format.EntriesPerPage; !gone || !s.identityUnread(b) {
				s.scanIdentity(b)
			}
		}
	}
}

func (s *state) scanVersions(v *Volume, h format.OpHead) {
	if h.Count == 0 {
		return
	}
	for c := h.Start >> chunkShift; c <= (h.Start+uint64(h.Count)-1)>>chunkShift; c = pages.NextSpan(c,
		pages.WordShift) {
		if _, ok := s.needs.Path(v.versions, pages.WordShift, c); ok {
			continue
		}
		if leaf, first := s.pg.MissingLeaf(v.versions, pages.WordShift, c); leaf != 0 {
			// No number is high enough: a copy that is being made equal, and a forged snapshot, get chunks with
			// versions beyond their own position.
			words := uint64(format.WordsPerPage)
			if end := (max(v.size.Load(), h.Start+uint64(h.Count)) + ChunkBlocks - 1) >> chunkShift; first < end {
				words = min(words, end-first)
			}
			s.gaps.canReplace(leaf, standIn{word: uint64(unknownVersion), words: int(words)})
		}
	}
}
