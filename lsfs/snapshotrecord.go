package lsfs

import (
	"cmp"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
)

// stageSnapshot checks an OpSnapshot or OpRollback before it is logged.
func (s *Store) stageSnapshot(v *Volume, op *Op) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if op.Kind == OpRollback {
		return s.snapshotUsable(op.Snapshot)
	}
	if op.Snapshot == 0 {
		return nil
	}
	if s.volumes[op.Snapshot] != nil {
		return fmt.Errorf("snapshot %d of volume %d: %w", op.Snapshot, v.id, ErrExists)
	}
	if s.snapshots[op.Snapshot] != nil {
		return nil
	}
	return cmp.Or(v.allKnown(), s.roomForSnapshot(v, 2*SnapshotsMax))
}

// putSize encodes the record that follows a rollback: the new size of the volume. So no replica ever shows the size of
// the snapshot, and programs that expect no size in a rollback find it here.
func (s *Store) putSize(at []byte, op *Op) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var size uint64
	if n := s.snapshots[op.Snapshot]; n != nil { // else the rollback is refused
		if size = n.content.size.Load(); size >= n.content.tailEnd {
			size = max(size, uint64(op.Start))
		}
	}
	format.AppendVolume(at[:0], format.RecordResize, uint64(op.Volume), size)
}

// snapshotTask is task.record for a task of snapshots. v is the volume or snapshot with the task's id, or nil.
func (s *Store) snapshotTask(t *task, v *Volume, buf []byte) ([]byte, error) {
	s.mu.RLock()
	buf, err := s.snapshotRecord(t, v, buf)
	s.mu.RUnlock()
	if err != nil || len(buf) == 0 {
		return buf, err
	}
	r, _, err := format.NextRecord(buf)
	switch { // find out before anything is logged whether the metadata can be read
	case err != nil:
	case r.Kind == format.RecordForge:
		err = s.require(r)
	case r.Kind == format.RecordShed:
		err = s.requireShed(v, r.Arg(1))
	}
	return buf, err
}

func (s *Store) snapshotRecord(t *task, v *Volume, buf []byte) ([]byte, error) {
	none := func() ([]byte, error) { return nil, fmt.Errorf("snapshot %d: %w", t.volume, ErrNoVolume) }
	switch t.kind {
	case taskShed:
		if v == nil || len(v.old) == 0 && (!v.deleting || v.mapTree.Top == 0 && v.versions.Top == 0) {
			return buf, nil
		}
		leaves := s.roomToShed(s.cfg.portions.shed)
		if leaves == 0 {
			return buf, nil // the trimmer will wait
		}
		return format.AppendVolume(buf, format.RecordShed, uint64(t.volume), uint64(leaves*shedLeaf)), nil
	case taskForget:
		if v == nil || !v.bare || v.deleting || t.of != 0 && !v.forging || t.of == 0 && v.forging {
			return none()
		}
		return format.AppendVolume(buf, format.RecordDelete, uint64(t.volume)), nil
	case taskSeal:
		switch n := s.snapshots[t.volume]; {
		case n == nil || v.deleting || v.stale || !v.forging && n.point != t.point:
			return none()
		case !v.forging:
			return buf, nil
		}
		if err := v.allKnown(); err != nil {
			return nil, fmt.Errorf("seal snapshot %d: %w", t.volume, err)
		}
		return format.AppendVolume(buf, format.RecordSeal, uint64(t.volume), uint64(t.point.Epoch),
			uint64(t.point.Seq)), nil
	case taskFrom:
		if v != nil {
			return nil, fmt.Errorf("create volume %d: %w", t.volume, ErrExists)
		}
		if err := s.snapshotUsable(t.base); err != nil {
			return nil, err
		}
		from := &s.snapshots[t.base].content
		if size := from.size.Load(); t.blocks < size {
			return nil, fmt.Errorf("create volume %d of %d blocks from a snapshot of %d: %w", t.volume, t.blocks, size,
				ErrRange)
		} else if size < t.blocks && size < from.tailEnd {
			return nil, errTail
		}
		return format.AppendFrom(buf, uint64(t.volume), t.blocks, t.replica, uint64(t.base)), nil
	case taskForge:
		if v != nil && v.bare && (v.deleting || v.stale) {
			return nil, errTail
		}
		if v != nil {
			return nil, fmt.Errorf("forge snapshot %d: %w", t.volume, ErrExists)
		}
		if 2*SnapshotsMax <= len(s.snapshots) {
			return nil, fmt.Errorf("forge snapshot %d: %w", t.volume, ErrSnapshots)
		}
		if t.base != 0 {
			base := s.holderOf(t.base)
			if base == nil || base.deleting || base.forging {
				return nil, fmt.Errorf("forge snapshot %d from %d: %w", t.volume, t.base, ErrNoVolume)
			}
			if s.pg.TopCrowded(base.mapTree, s.parentsLast) {
				return nil, fmt.Errorf("forge snapshot %d from %d: %w", t.volume, t.base, ErrReferences)
			}
			if size := base.size.Load(); size < t.blocks && size < base.tailEnd {
				return nil, errTail
			}
		}
		return format.AppendVolume(buf, format.RecordForge, uint64(t.volume), uint64(t.of), uint64(t.base), t.blocks),
			nil
	}
	return nil, fmt.Errorf("task %d: %w", t.kind, ErrInvalidOp)
}
