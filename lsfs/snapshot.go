package lsfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// ID is the snapshot's id. Snapshots and volumes share one range of ids.
func (n *Snapshot) ID() vol.ID { return n.content.id }

// Volume is the volume that the snapshot was taken of. It may be deleted by now.
func (n *Snapshot) Volume() vol.ID { return n.of }

// Point is the operation that took the snapshot.
func (n *Snapshot) Point() vol.OpID { return n.point }

// Blocks is the size of the volume at that operation. It stays when the snapshot is deleted, so that a reader meets
// ErrNoVolume and does not take the snapshot for empty.
func (n *Snapshot) Blocks() uint64 { return n.blocks }

// MappedBlocks is the number of blocks that are not holes.
func (n *Snapshot) MappedBlocks() uint64 { return n.content.MappedBlocks() }

// Read is Volume.Read.
func (n *Snapshot) Read(ctx context.Context, off uint64, dst []byte) error {
	return n.content.Read(ctx, off, dst)
}

// Fingerprints is Volume.Fingerprints.
func (n *Snapshot) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	return n.content.Fingerprints(ctx, start, dst)
}

// ByPlace is Volume.ByPlace.
func (n *Snapshot) ByPlace(blocks []vol.BlockNo) { n.content.ByPlace(blocks) }

// Expect is Volume.Expect.
func (n *Snapshot) Expect(blocks []vol.BlockNo) { n.content.Expect(blocks) }

// Extents is Volume.Extents.
func (n *Snapshot) Extents(ctx context.Context, start, end vol.BlockNo, dst []Extent) ([]Extent, error) {
	return n.content.Extents(ctx, start, end, dst)
}

// ChunkVersions is Volume.ChunkVersions, as they were at the snapshot.
func (n *Snapshot) ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error {
	return n.content.ChunkVersions(ctx, first, dst)
}

// ChangedChunks is Volume.ChangedChunks, as it was at the snapshot.
func (n *Snapshot) ChangedChunks(ctx context.Context, since vol.Seq) (vol.Chunks, error) {
	return n.content.ChangedChunks(ctx, since)
}

// EmptyChunks is Volume.EmptyChunks.
func (n *Snapshot) EmptyChunks(ctx context.Context, chunks vol.Chunks) (vol.Chunks, error) {
	return n.content.EmptyChunks(ctx, chunks)
}

// Forgotten is Volume.Forgotten, for a snapshot that is being forged.
func (n *Snapshot) Forgotten(ctx context.Context) (vol.Chunks, error) {
	return n.content.Forgotten(ctx)
}

// Digest is Volume.Digest: equal for snapshots of equal content.
func (n *Snapshot) Digest(ctx context.Context) ([32]byte, error) { return n.content.Digest(ctx) }

// Repair is Volume.Repair.
func (n *Snapshot) Repair(ctx context.Context, no vol.BlockNo, b dedup.Block) error {
	return n.content.Repair(ctx, no, b)
}

// RepairChosen is Volume.RepairChosen.
func (n *Snapshot) RepairChosen(ctx context.Context, start vol.BlockNo, index []uint32, donor Donor) (int, error) {
	return n.content.RepairChosen(ctx, start, index, donor)
}

// PinAt is Volume.PinAt.
func (n *Snapshot) PinAt(no vol.BlockNo, fp *dedup.Fingerprint) (BID, bool) {
	return n.content.PinAt(no, fp)
}

// GiveUp is Volume.GiveUp.
func (n *Snapshot) GiveUp(ctx context.Context, no vol.BlockNo, fp dedup.Fingerprint, loss Loss) (bool, error) {
	return n.content.GiveUp(ctx, no, fp, loss)
}

// Snapshot returns a snapshot, nil if it does not exist, is being deleted or is not
// sealed yet.
func (s *Store) Snapshot(id vol.ID) *Snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if n := s.snapshots[id]; n != nil && n.listed() {
		return n
	}
	return nil
}

// Forged returns a snapshot that is being forged, so that it can be checked before it is sealed. It returns nil if
// there is none.
func (s *Store) Forged(id vol.ID) *Snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if n := s.snapshots[id]; n != nil && n.unsealed() {
		return n
	}
	return nil
}

// unsealed says whether the snapshot is being forged. The caller has Store.mu.
func (n *Snapshot) unsealed() bool {
	return n.content.forging && !n.content.stale && !n.content.deleting
}

// Snapshots lists the snapshots of a volume, or all when of is 0, in the order of their
// volumes and then of their points.
func (s *Store) Snapshots(of vol.ID) []*Snapshot { return s.snapshotsOf(of, (*Snapshot).listed) }

// Forgeries lists the snapshots of a volume that are being forged, or those of all volumes when of is 0.
func (s *Store) Forgeries(of vol.ID) []*Snapshot { return s.snapshotsOf(of, (*Snapshot).unsealed) }

func (s *state) snapshotsOf(of vol.ID, match func(*Snapshot) bool) []*Snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var list []*Snapshot
	for _, n := range s.snapshots {
		if match(n) && (of == 0 || n.of == of) {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b *Snapshot) int {
		return cmp.Or(cmp.Compare(a.of, b.of), cmp.Compare(a.point.Seq, b.point.Seq),
			cmp.Compare(a.content.id, b.content.id))
	})
	return list
}

// AdmitSnapshot returns the error that an OpSnapshot of the volume would get now, or nil. It is for a caller that must
// know this before it gives the operation a sequence number. The error is ErrSnapshots, ErrReferences, or ErrNoSpace
// for a reserved volume and in the last free segments. AdmitSnapshot does no I/O.
func (v *Volume) AdmitSnapshot() error {
	s := v.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	return errors.Join(s.roomForSnapshot(v, SnapshotsMax), s.keepsPromise(v), s.roomToSnapshot(v.id))
}

// AdmitRollback returns the error that an OpRollback of the volume would get now, or nil: ErrNoVolume if the snapshot
// is not here, ErrReferences, or ErrNoSpace in the last free segments. It does no I/O.
func (v *Volume) AdmitRollback(snapshot vol.ID) error {
	s := v.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	return cmp.Or(s.snapshotUsable(snapshot), s.roomToSnapshot(v.id))
}

// DeleteSnapshot removes a snapshot. The snapshot is gone for good on return. The space that only it used is freed in
// the background, also after a restart. The error is ErrNoVolume if there is no such snapshot.
func (s *Store) DeleteSnapshot(ctx context.Context, id vol.ID) error {
	if err := s.do(ctx, &task{kind: taskForget, volume: id}); err != nil {
		return err
	}
	s.trimmer.kick()
	return nil
}

// CreateVolumeFrom makes a volume with the content of a snapshot, durable on return. The volume shares all pages of
// the snapshot, so this takes one record. blocks is at least the snapshot's size. The volume begins at operation {0,
// 1}, which is the version of all its chunks: so an empty replica knows what to fetch. The error is ErrNoVolume if the
// snapshot is not here.
func (s *Store) CreateVolumeFrom(ctx context.Context, id vol.ID, blocks uint64, replica [16]byte,
	snapshot vol.ID) (*Volume, error) {
	if id == 0 || blocks == 0 || VolumeBlocksMax < blocks {
		return nil, fmt.Errorf("create volume %d of %d blocks: %w", id, blocks, ErrRange)
	}
	if err := s.doTrimmed(ctx, &task{kind: taskFrom, volume: id, blocks: blocks, replica: replica,
		base: snapshot}); err != nil {
		return nil, err
	}
	if v := s.Volume(id); v != nil {
		return v, nil
	}
	return nil, ErrNoVolume
}

// ForgeSnapshot begins snapshot id of volume of, on a replica that missed it. The snapshot starts with the content of
// base, a volume or snapshot in this store, or empty if base is 0. It is cut to blocks, the size of the missing
// snapshot. Until SealSnapshot it takes OpCopy and OpUnmap, addressed to id, with the source's chunk version as
// ID.Seq. It is not listed, and the next start deletes it. If an earlier snapshot of this id is still being deleted,
// ForgeSnapshot waits for that. The error is ErrExists if the snapshot exists already, and ErrNoVolume if base is not
// here.
func (s *Store) ForgeSnapshot(ctx context.Context, id, of, base vol.ID, blocks uint64) error {
	if id == 0 || of == 0 || id == base || blocks == 0 || VolumeBlocksMax < blocks {
		return fmt.Errorf("forge snapshot %d of %d blocks: %w", id, blocks, ErrRange)
	}
	return s.doTrimmed(ctx, &task{kind: taskForge, volume: id, of: of, base: base, blocks: blocks})
}

// SealSnapshot turns a forged snapshot into a normal one, taken at point. It is durable on return. A second call
// changes nothing. The error is ErrNoVolume if the snapshot is not being forged, and a *CorruptError while it has
// forgotten chunks.
func (s *Store) SealSnapshot(ctx context.Context, id vol.ID, point vol.OpID) error {
	if n := s.Forged(id); n != nil {
		if _, err := n.Forgotten(ctx); err != nil { // drops the notes of chunks that were brought again
			return err
		}
	}
	return s.do(ctx, &task{kind: taskSeal, volume: id, point: point})
}

// AbandonSnapshot deletes a snapshot that is being forged. The error is ErrNoVolume if there is none.
func (s *Store) AbandonSnapshot(ctx context.Context, id vol.ID) error {
	if err := s.do(ctx, &task{kind: taskForget, volume: id, of: id}); err != nil {
		return err
	}
	s.trimmer.kick()
	return nil
}
