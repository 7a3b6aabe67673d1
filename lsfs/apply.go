package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// apply carries out one logged record. It is the only way in which the store changes, live and in replay, so the two
// cannot drift. from is the number of blocks of a huge unmap or clone that are already done. cut is called between
// slices.
//
// All pages are made resident first and are held until the round ends, so nothing can fail once something has
// changed. held says that the caller has already done this.
func (s *state) apply(r format.Record, held bool, from uint64, cut func(done uint64) error) error {
	switch r.Kind {
	case format.RecordUnmap, format.RecordClear, format.RecordTrim:
		return s.applyUnmap(r, from, cut)
	case format.RecordClone, format.RecordReclone:
		return s.applyClone(r, from, cut)
	case format.RecordSnapshot, format.RecordRollback, format.RecordFrom, format.RecordForge, format.RecordSeal:
		if err := s.require(r); err != nil {
			return err
		}
		return s.applySharing(r)
	case format.RecordShed:
		return s.applyShed(r)
	case format.RecordGone:
		return s.applyGone(r)
	}
	if !held {
		if err := s.require(r); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch r.Kind {
	case format.RecordWrite, format.RecordCopy:
		return s.applyWrite(r)
	case format.RecordMove:
		s.applyMove(r)
		return nil
	case format.RecordMerge:
		return s.applyMerge(r)
	}
	return s.applyVolume(r)
}

// require makes the pages that a record needs resident and holds them.
func (s *state) require(r format.Record) error {
	return s.requirePages(func() error { return s.scan(r) })
}

// requirePages reads and holds the pages that scan collects in needs, until it misses none. scan runs under the read
// lock.
func (s *state) requirePages(scan func() error) error {
	for {
		s.needs.Reset()
		s.mu.RLock()
		err := scan()
		s.mu.RUnlock()
		if err != nil || len(s.needs.Missing) == 0 {
			return err
		}
		if err := s.gaps.read(s.needs.Missing); err != nil {
			return err
		}
	}
}

// scan holds the resident pages that a record needs, and collects the missing ones.
func (s *state) scan(r format.Record) error {
	switch r.Kind {
	case format.RecordWrite, format.RecordCopy:
		h := r.Op()
		v, err := s.target(r.Kind, h)
		if err != nil {
			return err
		}
		s.scanRange(v, h.Start, h.Start+uint64(h.Count), pages.ParentsMax)
		s.scanVersions(v, h)
		last := ^uint64(0)
		for i := range int(h.Count) {
			if b := BID(r.BlockBID(i)); b != 0 && b.slot()/format.EntriesPerPage != last {
				s.scanIdentity(b)
				last = b.slot() / format.EntriesPerPage
			}
		}
	case format.RecordMove:
		var m format.Move
		for i := range r.Count() {
			if r.Move(i, &m); !s.identityUnread(BID(m.BID)) { // a block whose identity is unreadable is not moved
				s.scanIdentity(BID(m.BID))
			}
		}
	case format.RecordMerge:
		s.scanMerge(r)
	default:
		s.scanSharing(r)
	}
	return nil
}

func (s *state) applyWrite(r format.Record) error {
	h := r.Op()
	v, err := s.target(r.Kind, h)
	if err != nil {
		return err
	}
	var e format.BlockEntry
	for i := range int(h.Count) {
		r.Block(i, &e)
		if e.BID == 0 {
			continue
		}
		if !s.segs.Valid(e.Addr, uint32(e.Len)) {
			return fmt.Errorf("record of volume %d names address %x: %w", h.Volume, uint64(e.Addr), format.ErrInvalid)
		}
		if e.Ref {
			s.ref(BID(e.BID), &e)
		} else {
			s.born(BID(e.BID), &e)
		}
		if dedup.IsLost(e.Encoding, int(e.Len)) {
			s.lost.note(Place{v.id, vol.BlockNo(h.Start) + vol.BlockNo(i), 1}, BID(e.BID))
		}
	}
	s.unshare(v, h.Start, h.Start+uint64(h.Count), true)
	for i := range int(h.Count) {
		s.setWord(v, h.Start+uint64(i), r.BlockBID(i))
	}
	s.stamp(v, h.Start, h.Start+uint64(h.Count), h.Seq)
	if r.Kind == format.RecordWrite {
		v.meta.Durable = vol.OpID{Epoch: vol.Epoch(h.Epoch), Seq: vol.Seq(h.Seq)}
	}
	return nil
}

// applyMove gives blocks their new addresses if they are still where the record expects them. A move to the same
// address marks the block as damaged (GiveUp).
func (s *state) applyMove(r format.Record) {
	var m format.Move
	for i := range r.Count() {
		r.Move(i, &m)
		at, leaf, _ := s.entryOf(BID(m.BID))
		if at == nil || format.EntryAddr(at) != m.Old || !s.segs.Valid(m.New, uint32(m.Len)) {
			continue
		}
		if s.replaying {
			s.segs.Visit(m.New.Segment(), streamCold) // filled beside the log (see tiers), it may be free in the root
		}
		var e format.Entry
		format.ParseEntry(at, &e)
		was, lost := int32(e.Share()), e.Lost()
		s.segs.AddLive(e.Addr, -was)
		s.refs.moved(BID(m.BID), e.Addr, -was)
		e.Addr, e.Sum, e.Len, e.Encoding, e.Index = m.New, m.Sum, m.Len, m.Encoding, m.Index
		e.Damaged = m.New == m.Old
		var entry format.Line
		format.PutEntry(entry[:], &e)
		s.pg.SetEntry(&s.identities, leaf, BID(m.BID).slot(), &entry)
		if lost && !e.Lost() {
			s.index.Insert(&e.Fingerprint, BID(m.BID).slot())
		}
		s.segs.AddLive(e.Addr, int32(e.Share()))
		s.refs.moved(BID(m.BID), e.Addr, int32(e.Share()))
	}
}

func (s *state) applyVolume(r format.Record) error {
	if r.Kind == format.RecordCreate {
		id := vol.ID(r.Arg(0))
		if s.holderOf(id) != nil {
			return fmt.Errorf("create volume %d: %w", id, ErrExists)
		}
		v := &Volume{id: id, tailEnd: r.Arg(1), meta: Meta{Replica: r.Replica()}}
		s.enlist(v)
		v.size.Store(r.Arg(1))
		v.resumeNumbers()
		s.volumes[id] = v
		return nil
	}
	v := s.holderOf(vol.ID(r.Arg(0)))
	if v == nil || v.bare && r.Kind != format.RecordDelete {
		return fmt.Errorf("record of volume %d: %w", r.Arg(0), ErrNoVolume)
	}
	switch r.Kind {
	case format.RecordEpoch:
		h := r.Op()
		id := vol.OpID{Epoch: vol.Epoch(h.Epoch), Seq: vol.Seq(h.Seq)}
		log := v.meta.EpochLog
		if len(log) >= format.EpochLogMax {
			log = log[1:]
		}
		v.meta.EpochLog = append(log[:len(log):len(log)], id)
		v.meta.Durable = id
	case format.RecordState:
		h := r.Op()
		v.meta.State = append([]byte(nil), r.State()...)
		v.meta.Durable = vol.OpID{Epoch: vol.Epoch(h.Epoch), Seq: vol.Seq(h.Seq)}
	case format.RecordDelete:
		v.deleting = true
		v.tailEnd = annexEnd
		v.size.Store(0)
	case format.RecordResize:
		n := r.Arg(1)
		v.tailEnd = max(v.tailEnd, v.size.Load(), n)
		v.size.Store(n)
	case format.RecordMeta:
		var m format.Meta
		if err := r.Meta(&m); err != nil {
			return err
		}
		v.meta = metaOf(&m)
	default:
		return fmt.Errorf("record kind %d: %w", r.Kind, format.ErrInvalid)
	}
	return nil
}
