package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// refsKept is the reference count that an identity gets when it loses its last reference while counts may be too low
// (doubts.low). It keeps the block until a scrub has counted all references.
const refsKept = 1 << 30

// entryOf returns the entry of an identity and the page with it. The entry is nil if the identity is dead, or if page
// missing must be read first. The caller holds Store.mu.
func (s *state) entryOf(b BID) (entry []byte, leaf, missing uint32) {
	entry, leaf, missing = s.slotEntry(b.slot())
	return ofGeneration(entry, b), leaf, missing
}

// ofGeneration returns the entry of a slot if it is that of identity b, else nil.
func ofGeneration(entry []byte, b BID) []byte {
	if entry != nil && format.EntryGeneration(entry) != b.generation() {
		return nil
	}
	return entry
}

// slotEntry is entryOf for the identity that has the slot now, whatever its generation.
func (s *state) slotEntry(slot uint64) (entry []byte, leaf, missing uint32) {
	data, leaf, missing, _ := s.pg.Lookup(s.identities, pages.EntryShift, slot)
	return liveEntry(data, slot), leaf, missing
}

// liveEntry returns the entry of a slot from its page. It is nil if the slot is dead, or the page is nil.
func liveEntry(page []byte, slot uint64) []byte {
	if page == nil {
		return nil
	}
	if e := format.EntryAt(page, int(slot%format.EntriesPerPage)); format.EntryAddr(e) != 0 {
		return e
	}
	return nil
}

// neighbours finds the entries of identities one after the other. The blocks of a map leaf mostly have theirs side by
// side, so it walks the tree only when the page changes. It is valid for one hold of Store.mu, and until an identity is
// born or killed.
type neighbours struct {
	s             *state
	end           uint64 // slot behind the last page; 0: there is none yet
	page          []byte
	leaf, missing uint32
}

// entryOf is state.entryOf.
func (n *neighbours) entryOf(b BID) (entry []byte, leaf, missing uint32) {
	if end := pages.NextSpan(b.slot(), pages.EntryShift); end != n.end {
		n.end = end
		n.page, n.leaf, n.missing, _ = n.s.pg.Lookup(n.s.identities, pages.EntryShift, b.slot())
	}
	return ofGeneration(liveEntry(n.page, b.slot()), b), n.leaf, n.missing
}

// candidate returns the identity to which an entry of the fingerprint index leads. It returns none if the identity has
// another fingerprint, if its content is lost, or if its device was given up. missing is a page that must be read first
// to decide this; 0: none.
func (s *state) candidate(ref uint64, fp *dedup.Fingerprint) (b BID, entry []byte, missing uint32) {
	e, _, missing := s.slotEntry(ref)
	if e == nil || dedup.Fingerprint(e[:32]) != *fp || format.EntryLost(e) || !s.segs.There(format.EntryAddr(e)) {
		return 0, nil, missing
	}
	return identityAt(BID(ref), 0, e), e, 0
}

// born creates an identity with one reference. Its page is in RAM, or does not exist yet.
func (s *state) born(b BID, e *format.BlockEntry) {
	leaf := s.pg.Ensure(&s.identities, pages.EntryShift, b.slot(), format.EntryPage)
	at := format.EntryAt(s.pg.Data(leaf), int(b.slot()%format.EntriesPerPage))
	if format.EntryAddr(at) != 0 && s.replaying && (format.EntryRefs(at) == 0 || s.gaps.leaked || s.doubts.low.Load()) {
		// The identity in this slot is dead by now. Either only a pin kept it alive at the checkpoint's cut, and the
		// pin was removed before the slot was used again; or this start counts too many references (see unreadable.go).
		s.kill(makeBID(b.slot(), format.EntryGeneration(at)), at, leaf)
		leaf = s.pg.Ensure(&s.identities, pages.EntryShift, b.slot(), format.EntryPage)
		at = format.EntryAt(s.pg.Data(leaf), int(b.slot()%format.EntriesPerPage))
	}
	if format.EntryAddr(at) != 0 || b.generation() < format.EntryGeneration(at) && !s.replaying && !s.adopting {
		format.Invariant("REFS", "identity %d is born twice", b)
	}
	s.newest = max(s.newest, b.generation())
	if gen := s.generationOfPage(b); gen > 0 && s.pg.Count(leaf) == 0 {
		s.pg.SetGenerations(leaf, gen)
	}
	s.refs.touch(b)
	s.refs.moved(b, e.Addr, int32(e.Share()))
	var entry format.Line
	format.PutEntry(entry[:], &format.Entry{Fingerprint: e.Fingerprint, Addr: e.Addr, Sum: e.Sum, Refs: 1, Len: e.Len,
		Encoding: e.Encoding, Index: e.Index, Generation: b.generation()})
	s.pg.SetEntry(&s.identities, leaf, b.slot(), &entry)
	s.segs.AddLive(e.Addr, int32(e.Share()))
	s.stored.Add(1)
	s.nextBID = max(s.nextBID, BID(b.slot()+1))
}

// generationOfPage returns the generation with which the dead slots of a page begin that is created for b. If the page
// existed before, its slots must not get a generation that they have had. They have had none above b's, which was given
// out last. Replay may create the page at another moment than the first run did, so it uses the highest generation of
// the whole store.
func (s *state) generationOfPage(b BID) uint16 {
	if s.replaying {
		return s.newest
	}
	if s.adopting {
		return 0 // adoption adds identities in any order, and nothing names older ones
	}
	return b.generation()
}

// ref adds a reference to an identity. Replay and adoption may find the identity dead, and a new block in a stripe has
// none yet: then ref creates it.
func (s *state) ref(b BID, e *format.BlockEntry) {
	at, leaf, missing := s.entryOf(b)
	if at == nil || e.Striped {
		if missing != 0 {
			format.Invariant("REFS", "page %d of identity %d is not resident", missing, b)
		}
		if !s.replaying && !s.adopting && !e.Striped {
			format.Invariant("REFS", "identity %d is referred to but dead", b)
		}
		if s.replaying && e.Striped {
			s.segs.Visit(e.Addr.Segment(), streamLog)
		} else if s.replaying {
			s.segs.Visit(e.Addr.Segment(), streamCold) // the cleaner moved it there while only a pin kept it alive
		}
		s.born(b, e)
		return
	}
	s.refs.touch(b)
	s.setRefs(b, at, leaf, format.EntryRefs(at)+1)
}

// addRef adds a reference to an identity that a map names, and which is therefore alive. It returns the identity that
// the copied map entry must name: b, or unknownBlock if b's page is unreadable, because no reference can be counted
// there.
func (n *neighbours) addRef(b BID) BID {
	s := n.s
	at, leaf, missing := n.entryOf(b)
	switch {
	case missing != 0 && s.gaps.has(missing):
		return unknownBlock
	case at == nil && missing == 0 && (b == unknownBlock || s.doubts.dangles()):
		return b
	}
	if at == nil || format.EntryRefs(at) == 0 || format.EntryRefs(at) == 1<<32-1 {
		format.Invariant("REFS", "identity %d takes no reference (page %d missing)", b, missing)
	}
	s.refs.touch(b)
	s.setRefs(b, at, leaf, format.EntryRefs(at)+1)
	return b
}

// unref removes a reference. An identity without references ends, unless it is pinned.
// REFS: increments of an operation come before its decrements, so no count passes zero.
func (s *state) unref(b BID) {
	at, leaf, missing := s.entryOf(b)
	if missing != 0 && s.gaps.has(missing) {
		s.leak()
		return
	}
	halted := s.doubts.low.Load()
	if at == nil || format.EntryRefs(at) == 0 {
		if b == unknownBlock || s.doubts.dangles() {
			return
		}
		format.Invariant("REFS", "identity %d loses a reference that it does not have", b)
	}
	s.refs.touch(b)
	n := format.EntryRefs(at) - 1
	if n == 0 && halted {
		n = refsKept
		s.doubts.high.Store(true)
	}
	s.setRefs(b, at, leaf, n)
}

// setRefs sets the reference count of an identity with entry at. With 0 the identity ends, unless it is pinned.
func (s *state) setRefs(b BID, at []byte, leaf, n uint32) {
	if n == 0 && !s.pins.hold(b) {
		s.kill(b, at, leaf)
		return
	}
	entry := format.Line(at)
	format.PutEntryRefs(entry[:], n)
	s.pg.SetEntry(&s.identities, leaf, b.slot(), &entry)
}

// reapDormant ends an identity that has neither references nor pins. Its page is resident.
func (s *state) reapDormant(b BID) {
	at, leaf, _ := s.entryOf(b)
	if at == nil || format.EntryRefs(at) != 0 || s.pins.hold(b) {
		return
	}
	if s.doubts.low.Load() {
		s.refs.touch(b)
		s.setRefs(b, at, leaf, refsKept)
		s.doubts.high.Store(true)
		return
	}
	s.kill(b, at, leaf)
}

func (s *state) kill(b BID, at []byte, leaf uint32) {
	fp := dedup.Fingerprint(at[:32])
	s.refs.touch(b)
	s.refs.moved(b, format.EntryAddr(at), -int32(format.EntryShare(at)))
	s.segs.AddLive(format.EntryAddr(at), -int32(format.EntryShare(at)))
	// Replay and adoption may bring the identity back, and the members of a group share their bytes.
	if !s.replaying && !s.adopting && format.EntryEncoding(at) != dedup.ZstdGroup {
		s.segs.Bury(format.EntryAddr(at), format.EntryLen(at))
	}
	entry := format.Line(at)
	format.KillEntry(entry[:])
	s.stored.Add(-1)
	s.pg.SetEntry(&s.identities, leaf, b.slot(), &entry)
	s.index.Remove(&fp, b.slot())
	s.l1.Remove(uint64(b))
}

func (s *state) scanIdentity(b BID) {
	if _, ok := s.needs.Path(s.identities, pages.EntryShift, b.slot()); !ok && s.gaps.replacing {
		if leaf, first := s.pg.MissingLeaf(s.identities, pages.EntryShift, b.slot()); leaf != 0 {
			s.gaps.canReplace(leaf, standIn{word: first})
		}
	}
}
