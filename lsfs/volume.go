package lsfs

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

const (
	chunkShift = 8
	// ChunkBlocks is the number of blocks in a chunk (1 MiB), the unit of versions.
	ChunkBlocks = 1 << chunkShift
	// VolumeBlocksMax bounds a volume: 128 TiB.
	VolumeBlocksMax = 1 << 35
	// AnnexStart is the first block of a volume's annex: AnnexBlocks addresses behind the end of every volume. They
	// belong to the volume, but do not count in its size.
	AnnexStart  vol.BlockNo = 1 << 35
	AnnexBlocks             = 1 << 34
)

// SalvageVolume is the hidden volume that maps the blocks a salvage kept. No caller may create it; EndSalvage deletes
// it.
const SalvageVolume vol.ID = 1 << 63

// Meta is the small state of a volume. Its slices are never modified in place.
type Meta struct {
	// Replica is drawn anew when the replica is created.
	Replica [16]byte
	// Promised is the epoch below which the replica refuses everything (W2).
	Promised vol.Epoch
	// EpochLog holds, per epoch, its number and the sequence of its OpEpoch, oldest first.
	EpochLog []vol.OpID
	// Durable is the last operation on stable storage.
	Durable vol.OpID
	// Inconsistent: a resync has begun and not ended (Y2).
	Inconsistent bool
	// SyncFrom is where that resync began. In a consistent copy it is the position from which a new owner is making
	// all copies equal, until that has ended (M3). The store sets it to zero if an inconsistent copy loses what it
	// knew about blocks: then all of the copy has to be compared.
	SyncFrom vol.OpID
	// State is the value of the last OpState.
	State []byte
}

// Volume is one volume's replica in this store. Its methods may be called
// concurrently; after the volume is deleted they return ErrNoVolume.
type Volume struct {
	s  *Store
	id vol.ID

	size atomic.Uint64 // blocks; changed under Store.mu

	// Guarded by Store.mu.
	tailEnd  uint64 // blocks in [size, tailEnd) may still be mapped, and are freed in the background
	mapped   uint64 // mapped blocks before the annex
	annex    uint64 // mapped blocks of the annex
	deleting bool
	mapTree  pages.Tree
	versions pages.Tree
	meta     Meta
	floor    vol.Seq // least version of every chunk before the annex
	old      []lead  // trees that a rollback left, to be shed
	bare     bool    // the content of a snapshot: no annex, no operations
	forging  bool    // bare, and not a snapshot yet
	stale    bool    // forging since before the store was opened: it will be deleted

	forgotten vol.Chunks // whole leaves that may have unknown blocks; it matters only while the volume is mixed

	streams streams

	built vol.Seq // last sequence in a commit; belongs to the committing role
}

// ID is the volume's id.
func (v *Volume) ID() vol.ID { return v.id }

// Blocks is the size of the volume.
func (v *Volume) Blocks() uint64 { return v.size.Load() }

// MappedBlocks is the number of blocks that are not holes, without the annex (see
// AnnexMapped).
func (v *Volume) MappedBlocks() uint64 {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	return v.mapped
}

// Meta returns the volume's meta as of the last commit. Its slices must not be modified.
func (v *Volume) Meta() Meta {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	return v.meta
}

// takes reports whether operations of a kind may change this volume, or this snapshot that is being forged. The caller
// has Store.mu.
func (v *Volume) takes(kind OpKind) bool {
	if v.bare {
		return v.forging && !v.stale && !v.deleting && (kind == OpCopy || kind == OpUnmap)
	}
	return !v.deleting
}

// SnapshotsMax bounds the snapshots of a pool: each takes 75 bytes in the root of every checkpoint. AdmitSnapshot
// refuses more (ErrSnapshots). Of snapshots that another node admitted, the store takes up to twice as many.
const SnapshotsMax = 1 << 16

// Snapshot is the content of a volume at one operation, without its annex. It never
// changes. Its methods may be called concurrently; after it is deleted they return
// ErrNoVolume. It outlives its volume.
type Snapshot struct {
	content Volume // bare
	of      vol.ID
	blocks  uint64   // the size of content falls to 0 when it is deleted
	point   vol.OpID // guarded by Store.mu while it is forged
}

// listed reports whether the snapshot is visible to callers of the store. The caller has Store.mu.
func (n *Snapshot) listed() bool { return !n.content.deleting && !n.content.forging }
