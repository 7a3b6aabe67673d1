package lsfs

import (
	"context"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/vol"
)

// Volume returns a volume, nil if it does not exist or is being deleted.
func (s *Store) Volume(id vol.ID) *Volume {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v := s.volumes[id]; v != nil && !v.deleting {
		return v
	}
	return nil
}

// Volumes lists the volumes in the order of their ids.
func (s *Store) Volumes() []vol.ID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	ids := make([]vol.ID, 0, len(s.volumes))
	for id, v := range s.volumes {
		if !v.deleting && id != SalvageVolume {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// CreateVolume makes an empty volume, durable on return. While an earlier volume with this id is still being deleted,
// the error is ErrExists.
func (s *Store) CreateVolume(ctx context.Context, id vol.ID, blocks uint64, replica [16]byte) (*Volume, error) {
	if id == 0 || id == SalvageVolume || blocks == 0 || VolumeBlocksMax < blocks {
		return nil, fmt.Errorf("create volume %d of %d blocks: %w", id, blocks, ErrRange)
	}
	if err := s.do(ctx, &task{kind: taskCreate, volume: id, blocks: blocks, replica: replica}); err != nil {
		return nil, err
	}
	if v := s.Volume(id); v != nil {
		return v, nil
	}
	return nil, ErrNoVolume
}

// DeleteVolume removes a volume. The volume is gone for good on return; its space is freed in the background, also
// after a restart.
func (s *Store) DeleteVolume(ctx context.Context, id vol.ID) error {
	if err := s.do(ctx, &task{kind: taskDelete, volume: id}); err != nil {
		return err
	}
	s.trimmer.kick()
	return nil
}

// takes returns true if there is a volume or forged snapshot that an operation applies to.
func (s *Store) takes(op *Op) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v := s.holderOf(op.Volume)
	return v != nil && v.takes(op.Kind)
}

// SetMeta replaces the whole meta, including Durable, EpochLog and State. It is durable on return, and takes its place
// in the order of operations. On a volume with operations under way use UpdateMeta.
func (v *Volume) SetMeta(ctx context.Context, m Meta) error {
	return v.s.do(ctx, &task{kind: taskMeta, volume: v.id, meta: &m})
}

// UpdateMeta changes the meta after all operations that were appended before. change gets the meta as it is then. It
// runs once, on the committing goroutine, must not block, and replaces slices rather than modify them. The new meta is
// durable on return. If Durable has changed, the next operation has the sequence after it.
func (v *Volume) UpdateMeta(ctx context.Context, change func(*Meta)) error {
	return v.s.do(ctx, &task{kind: taskMeta, volume: v.id, change: change})
}

// Resize changes the size. Blocks behind a smaller end are freed in the background. To grow over blocks that are still
// being freed, Resize waits for them. The new size is durable on return.
func (v *Volume) Resize(ctx context.Context, blocks uint64) error {
	if blocks == 0 || VolumeBlocksMax < blocks {
		return fmt.Errorf("resize to %d blocks: %w", blocks, ErrRange)
	}
	return v.s.doTrimmed(ctx, &task{kind: taskResize, volume: v.id, blocks: blocks})
}
