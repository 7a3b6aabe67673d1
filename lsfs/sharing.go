package lsfs

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// applySharing applies a record of snapshots, whose pages are held.
func (s *state) applySharing(r format.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch r.Kind {
	case format.RecordSnapshot:
		h := r.Op()
		v := s.volumes[vol.ID(h.Volume)]
		if v == nil {
			return fmt.Errorf("snapshot of volume %d: %w", h.Volume, ErrNoVolume)
		}
		at := vol.OpID{Epoch: vol.Epoch(h.Epoch), Seq: vol.Seq(h.Seq)}
		if id := vol.ID(r.Snapshot()); id != 0 && s.holderOf(id) == nil {
			n := s.beginSnapshot(id, v.id, v.size.Load(), v)
			n.point = at
		}
		v.meta.Durable = at
	case format.RecordRollback:
		return s.applyRollback(r)
	case format.RecordFrom:
		return s.applyFrom(r)
	case format.RecordForge:
		id, base := vol.ID(r.Arg(0)), s.holderOf(vol.ID(r.Arg(2)))
		if s.holderOf(id) != nil {
			return fmt.Errorf("forge snapshot %d: %w", id, ErrExists)
		}
		if base == nil && r.Arg(2) != 0 {
			return fmt.Errorf("forge snapshot %d from %d: %w", id, r.Arg(2), ErrNoVolume)
		}
		s.beginSnapshot(id, vol.ID(r.Arg(1)), r.Arg(3), base).content.forging = true
	case format.RecordSeal:
		n := s.snapshots[vol.ID(r.Arg(0))]
		if n == nil {
			return fmt.Errorf("seal snapshot %d: %w", r.Arg(0), ErrNoVolume)
		}
		n.point = vol.OpID{Epoch: vol.Epoch(r.Arg(1)), Seq: vol.Seq(r.Arg(2))}
		n.content.forging = false
	}
	return nil
}

// scanSharing holds the pages that a record of snapshots needs.
func (s *state) scanSharing(r format.Record) {
	tops := func(id uint64) {
		if v := s.holderOf(vol.ID(id)); v != nil {
			s.needs.Top(v.mapTree, uint64(AnnexStart))
			s.needs.Top(v.versions, annexChunk)
		}
	}
	switch r.Kind {
	case format.RecordSnapshot:
		tops(r.Op().Volume)
	case format.RecordRollback:
		tops(r.Op().Volume)
		tops(r.Snapshot())
	case format.RecordForge:
		tops(r.Arg(2))
	}
}

// beginSnapshot makes a snapshot with the map and the versions of base, if there is one.
func (s *state) beginSnapshot(id, of vol.ID, blocks uint64, base *Volume) *Snapshot {
	n := &Snapshot{of: of, blocks: blocks, content: Volume{id: id, bare: true, tailEnd: blocks}}
	c := &n.content
	s.enlist(c)
	c.size.Store(blocks)
	if base != nil {
		s.refs.share()
		c.mapTree = s.pg.ShareMain(base.mapTree, uint64(AnnexStart))
		c.versions = s.pg.ShareMain(base.versions, annexChunk)
		c.setMapped(base.mapped, 0)
		c.floor = base.floor
		if base.mixed() {
			c.forgotten = slices.Clone(base.forgotten)
		}
		c.tailEnd = max(blocks, base.size.Load(), base.tailEnd)
	}
	s.snapshots[id] = n
	return n
}

// applyRollback gives a volume the map of a snapshot. The volume's former trees are shed later.
func (s *state) applyRollback(r format.Record) error {
	h := r.Op()
	v, n := s.volumes[vol.ID(h.Volume)], s.snapshots[vol.ID(r.Snapshot())]
	if v == nil || n == nil || !n.listed() {
		return fmt.Errorf("rollback of volume %d to snapshot %d: %w", h.Volume, r.Snapshot(), ErrNoVolume)
	}
	s.refs.share()
	if t := s.pg.DetachMain(&v.mapTree, uint64(AnnexStart)); t.Top != 0 {
		v.setOld(append(v.old, lead{tree: t}))
	}
	if t := s.pg.DetachMain(&v.versions, annexChunk); t.Top != 0 {
		v.setOld(append(v.old, lead{tree: t, versions: true}))
	}
	from := &n.content
	s.pg.AttachMain(&v.mapTree, from.mapTree)
	v.setMapped(from.mapped, v.annex)
	v.tailEnd = from.tailEnd
	v.size.Store(from.size.Load())
	v.floor = vol.Seq(h.Seq)
	v.meta.Durable = vol.OpID{Epoch: vol.Epoch(h.Epoch), Seq: vol.Seq(h.Seq)}
	s.trimmer.kick()
	return nil
}

// applyFrom makes a volume that shares the map of a snapshot.
func (s *state) applyFrom(r format.Record) error {
	id, n := vol.ID(r.Arg(0)), s.snapshots[vol.ID(r.Arg(4))]
	if s.holderOf(id) != nil {
		return fmt.Errorf("create volume %d: %w", id, ErrExists)
	}
	if n == nil {
		return fmt.Errorf("create volume %d from snapshot %d: %w", id, r.Arg(4), ErrNoVolume)
	}
	from := &n.content
	v := &Volume{id: id, mapped: from.mapped, tailEnd: max(r.Arg(1), from.tailEnd), floor: 1,
		meta: Meta{Replica: r.Replica(), Durable: vol.OpID{Epoch: 0, Seq: 1}}}
	s.enlist(v)
	v.size.Store(r.Arg(1))
	s.refs.share()
	s.pg.AttachMain(&v.mapTree, from.mapTree)
	v.resumeNumbers()
	s.volumes[id] = v
	return nil
}

// abandonForged marks snapshots whose forging a crash or a restart interrupted: the trimmer deletes them.
func (s *state) abandonForged() {
	for _, n := range s.snapshots {
		n.content.stale = n.content.forging && !n.content.deleting
	}
}

func (s *state) roomForSnapshot(v *Volume, limit int) error {
	switch {
	case limit <= len(s.snapshots):
		return fmt.Errorf("snapshot of volume %d: %w", v.id, ErrSnapshots)
	case s.pg.TopCrowded(v.mapTree, s.parentsLast):
		return fmt.Errorf("snapshot of volume %d: %w", v.id, ErrReferences)
	}
	return nil
}

// snapshotUsable returns nil if a snapshot can become a volume's content, else the reason why not.
func (s *state) snapshotUsable(id vol.ID) error {
	n := s.snapshots[id]
	switch {
	case n == nil || !n.listed():
		return fmt.Errorf("snapshot %d: %w", id, ErrNoVolume)
	case s.pg.TopCrowded(n.content.mapTree, s.parentsLast):
		return fmt.Errorf("snapshot %d: %w", id, ErrReferences)
	}
	return nil
}
