package replication

import (
	"context"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/vol"
)

// Pool is what replication needs of this node's store. *lsfs.Store is one
// through Local.
type Pool interface {
	// Append queues an operation for the next commit. Kick starts the commit and may carry it out; Wake
	// has another goroutine do that, for callers that must not wait for a device. Operations of one
	// volume become durable in the order of Append; op.Done reports it.
	Append(op *lsfs.Op)
	Kick()
	Wake()
	// OnCommit sets the hook that runs after the Done calls of one commit or several.
	OnCommit(func())
	// Failure returns the error that has stopped the store for good, nil while it works.
	Failure() error
	// Pin finds a stored block by its fingerprint and keeps it, until Unpin or until an operation that
	// refers to it is done.
	Pin(fp *dedup.Fingerprint) (lsfs.BID, bool)
	Unpin(id lsfs.BID)
	// ForeseePins says that Pin will be called soon with these fingerprints. It only saves time.
	ForeseePins(fps []dedup.Fingerprint)
	// Recall is like Pin, but does I/O if it has to.
	Recall(ctx context.Context, fp *dedup.Fingerprint) (lsfs.BID, bool)
	// ReadFingerprint reads the stored form of a block; Data lies in buf.
	ReadFingerprint(ctx context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error)
	Room() lsfs.Room
	// SeekRoom has a nearly full pool reduce its data further, and returns true while that may free room. It does no
	// I/O.
	SeekRoom() bool

	Copy(id vol.ID) Copy // nil when this node has none
	CreateCopy(ctx context.Context, id vol.ID, blocks uint64, replica ReplicaID) (Copy, error)
	DeleteCopy(ctx context.Context, id vol.ID) error
	Copies() []vol.ID
	// Forgotten returns the chunks that a mixed copy, or a snapshot that is being forged, needs once more: a write
	// could not read their metadata. It may do I/O.
	Forgotten(ctx context.Context, id vol.ID) (vol.Chunks, error)

	SnapshotPool
}

// Copy is this node's replica of a volume in the pool.
type Copy interface {
	Blocks() uint64
	Resize(ctx context.Context, blocks uint64) error
	// Admit returns true if there is room for a write of these blocks. It does no I/O: overwritten blocks count as
	// freed only if their metadata is in RAM, where ReadOld leaves it.
	Admit(start vol.BlockNo, blocks []dedup.Block) bool
	// Takes returns the room that a write of these blocks takes, before the overwritten ones are freed.
	Takes(blocks []dedup.Block) int64
	// Grows returns true if a write of these blocks takes more room than it frees. It counts as Admit does.
	Grows(start vol.BlockNo, blocks []dedup.Block) bool
	// ReadOld reads the metadata on which Admit, AdmitUnmap, Grows, UnmapGrows and Kept depend for a range. It blocks.
	ReadOld(ctx context.Context, start vol.BlockNo, count uint32) error
	// UnmapPart returns how many of count blocks the next unmap should have: fewer if room is short. It does no I/O.
	UnmapPart(start vol.BlockNo, count uint32) uint32
	// AdmitUnmap is Admit for an unmap, which needs room if metadata is shared.
	AdmitUnmap(start vol.BlockNo, count uint32) bool
	// UnmapGrows is Grows for an unmap.
	UnmapGrows(start vol.BlockNo, count uint32) bool
	// Kept returns true if snapshots or clones refer to the content of a range, so that changing it
	// frees nothing. It does no I/O, and also returns true if it needs metadata that is not in RAM.
	Kept(start vol.BlockNo, count uint32) bool
	// Reserved returns true if every pool with a copy keeps room for the whole volume. Then the free room for other
	// volumes does not matter for this one. SnapshotTakes returns how much room a snapshot of it takes from them.
	Reserved() bool
	SnapshotTakes() int64
	// Encroaches returns true if writes of so many bytes might take room that this pool keeps for other volumes.
	Encroaches(bytes int64) bool
	// Unreadable returns true if a change of the range needs metadata that could not be read before; it
	// does no I/O.
	Unreadable(start vol.BlockNo, count uint32) bool
	// AdmitClone returns true if there is room for the metadata of a clone; it does no I/O.
	AdmitClone(start vol.BlockNo, source vol.ID, sourceStart vol.BlockNo, count uint32) bool
	// TryRead serves from memory only; Read may do I/O. off counts bytes, in sectors.
	TryRead(off uint64, dst []byte) bool
	Read(ctx context.Context, off uint64, dst []byte) error
	// ReadChosen reads the stored forms of the blocks start+index[k] with their fingerprints, all at once: up to
	// wire.ChunkBlocks ascending ones, all in the volume or all in its annex. Data lies in buf.
	ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block, buf []byte) error
	// ByPlace sorts blocks by where they are stored, as far as it knows without I/O: blocks that follow each other
	// then are read together. If it knows little, it leaves them as they are.
	ByPlace(blocks []vol.BlockNo)
	// Tour returns an empty tour of the rotating disks, or nil if none would pay. It and the tour may do I/O.
	Tour() *tour.Tour
	// Expect reads the metadata of blocks that will be asked for one by one. It only saves time.
	Expect(blocks []vol.BlockNo)
	// Fingerprints reads fingerprints, the zero value for holes.
	Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error
	// Extents lists the mapped and unmapped runs of [start, end) in dst, up to its capacity, but at
	// least one.
	Extents(ctx context.Context, start, end vol.BlockNo, dst []lsfs.Extent) ([]lsfs.Extent, error)
	// EmptyChunks returns those of the chunks that are holes. It may miss some.
	EmptyChunks(ctx context.Context, chunks vol.Chunks) (vol.Chunks, error)
	// UnsharedChunks returns the chunks that may differ from those of a snapshot, without the annex.
	UnsharedChunks(ctx context.Context, snapshot vol.ID) (vol.Chunks, error)
	// Meta and SetMeta read and change the replica's position and state; changes are durable on return.
	Meta() lsfs.Meta
	SetMeta(ctx context.Context, m lsfs.Meta) error
	// ChangedChunks lists chunks with a version above since; ChunkVersions reads versions from first on.
	ChangedChunks(ctx context.Context, since vol.Seq) (vol.Chunks, error)
	ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error
	// AdmitSnapshot and AdmitRollback return the reason why the operation would be refused, or nil;
	// they do no I/O.
	AdmitSnapshot() error
	AdmitRollback(snapshot vol.ID) error
	// AdmitState returns true if there is room for a change of the ordered state; it does no I/O.
	AdmitState() bool
	// Repair replaces a damaged block by an intact copy from another replica. lsfs.ErrNoSpace: there is
	// no room to store it, but the next read finds it in memory.
	Repair(ctx context.Context, block vol.BlockNo, intact dedup.Block) error
	// RepairChosen is Repair for the blocks start+index[k] that are not known to be intact, as far as donor has them.
	RepairChosen(ctx context.Context, start vol.BlockNo, index []uint32, donor lsfs.Donor) (replaced int, err error)
	// PinAt pins the block at a place, as Pin does, if it has this fingerprint.
	PinAt(block vol.BlockNo, fp *dedup.Fingerprint) (lsfs.BID, bool)
	// GiveUp marks a damaged block that no other replica has: no write refers to it any more. again:
	// the block can be read now, from an equal block, or it has changed. lsfs.ErrOutage: not yet.
	GiveUp(ctx context.Context, block vol.BlockNo, fp dedup.Fingerprint, loss lsfs.Loss) (again bool, err error)
}

// SnapshotPool has the snapshots of a pool.
type SnapshotPool interface {
	// Snapshot returns a snapshot, or nil. Snapshots lists those of a volume in the order of their
	// points, or all for 0.
	Snapshot(id vol.ID) SnapshotCopy
	Snapshots(of vol.ID) []SnapshotCopy
	// ChangedRanges lists the runs of equal and of different blocks in two snapshots or copies from start on, in dst
	// up to its capacity, and returns where they end. It may do I/O.
	ChangedRanges(ctx context.Context, from, to vol.ID, start vol.BlockNo, dst []lsfs.Extent) ([]lsfs.Extent,
		vol.BlockNo, error)
	// DeleteSnapshot is durable on return; lsfs.ErrNoVolume when there is none.
	DeleteSnapshot(ctx context.Context, id vol.ID) error
	// CreateCopyFrom creates a copy with the content of a snapshot, at operation {0, 1};
	// lsfs.ErrNoVolume when the snapshot is not here.
	CreateCopyFrom(ctx context.Context, id vol.ID, blocks uint64, replica ReplicaID, snapshot vol.ID) (Copy, error)
	// ForgeSnapshot begins a snapshot of volume of, with the content of base. OpCopy changes it until
	// SealSnapshot completes it or AbandonSnapshot deletes it. Forged returns it meanwhile, and Forgeries lists
	// it as Snapshots lists complete ones.
	ForgeSnapshot(ctx context.Context, id, of, base vol.ID, blocks uint64) error
	Forged(id vol.ID) SnapshotCopy
	Forgeries(of vol.ID) []SnapshotCopy
	SealSnapshot(ctx context.Context, id vol.ID, point vol.OpID) error
	AbandonSnapshot(ctx context.Context, id vol.ID) error
}

// SnapshotCopy is a snapshot in this node's pool. It never changes. After its deletion its methods fail
// with lsfs.ErrNoVolume.
type SnapshotCopy interface {
	ID() vol.ID
	Volume() vol.ID  // the volume that it was taken of
	Point() vol.OpID // the operation that took it
	Blocks() uint64
	// These methods are as in Copy, for the content of the snapshot.
	Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error
	ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block, buf []byte) error
	ByPlace(blocks []vol.BlockNo)
	Tour() *tour.Tour
	Expect(blocks []vol.BlockNo)
	EmptyChunks(ctx context.Context, chunks vol.Chunks) (vol.Chunks, error)
	ChangedChunks(ctx context.Context, since vol.Seq) (vol.Chunks, error)
	ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error
	Repair(ctx context.Context, block vol.BlockNo, intact dedup.Block) error
	RepairChosen(ctx context.Context, start vol.BlockNo, index []uint32, donor lsfs.Donor) (replaced int, err error)
	PinAt(block vol.BlockNo, fp *dedup.Fingerprint) (lsfs.BID, bool)
	GiveUp(ctx context.Context, block vol.BlockNo, fp dedup.Fingerprint, loss lsfs.Loss) (again bool, err error)
}

// appendOne has a pool store an operation that is not part of any stream, and waits for it.
func appendOne(ctx context.Context, pool Pool, op *lsfs.Op) error {
	done := make(chan error, 1)
	op.Done = func(_ *lsfs.Op, err error) { done <- err }
	pool.Append(op)
	pool.Kick()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Local wraps a node's store as a Pool.
func Local(s *lsfs.Store) Pool { return localPool{s} }

type localPool struct{ *lsfs.Store }

func (p localPool) Copy(id vol.ID) Copy {
	if v := p.Volume(id); v != nil {
		return v
	}
	return nil
}

func (p localPool) CreateCopy(ctx context.Context, id vol.ID, blocks uint64, replica ReplicaID) (Copy, error) {
	v, err := p.CreateVolume(ctx, id, blocks, replica)
	if err != nil {
		return nil, err
	}
	return v, nil
}

func (p localPool) DeleteCopy(ctx context.Context, id vol.ID) error {
	return p.DeleteVolume(ctx, id)
}
func (p localPool) Copies() []vol.ID { return p.Volumes() }

func (p localPool) Forgotten(ctx context.Context, id vol.ID) (vol.Chunks, error) {
	if v := p.Volume(id); v != nil {
		return v.Forgotten(ctx)
	}
	if x := p.Store.Forged(id); x != nil {
		return x.Forgotten(ctx)
	}
	return nil, lsfs.ErrNoVolume
}

func (p localPool) Snapshot(id vol.ID) SnapshotCopy {
	if s := p.Store.Snapshot(id); s != nil {
		return s
	}
	return nil
}

func (p localPool) Forged(id vol.ID) SnapshotCopy {
	if s := p.Store.Forged(id); s != nil {
		return s
	}
	return nil
}

func (p localPool) Snapshots(of vol.ID) []SnapshotCopy { return snapshotCopies(p.Store.Snapshots(of)) }
func (p localPool) Forgeries(of vol.ID) []SnapshotCopy { return snapshotCopies(p.Store.Forgeries(of)) }

func snapshotCopies(list []*lsfs.Snapshot) []SnapshotCopy {
	out := make([]SnapshotCopy, len(list))
	for i, s := range list {
		out[i] = s
	}
	return out
}

func (p localPool) CreateCopyFrom(ctx context.Context, id vol.ID, blocks uint64, replica ReplicaID,
	snapshot vol.ID) (Copy, error) {
	v, err := p.CreateVolumeFrom(ctx, id, blocks, replica, snapshot)
	if err != nil {
		return nil, err
	}
	return v, nil
}

// chunkSource is the source of a chunk's contents: a copy or a snapshot.
type chunkSource interface {
	sparse
	Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error
	ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block, buf []byte) error
	ByPlace(blocks []vol.BlockNo)
	Tour() *tour.Tour
	Expect(blocks []vol.BlockNo)
	ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error
	Repair(ctx context.Context, block vol.BlockNo, intact dedup.Block) error
	RepairChosen(ctx context.Context, start vol.BlockNo, index []uint32, donor lsfs.Donor) (replaced int, err error)
	GiveUp(ctx context.Context, block vol.BlockNo, fp dedup.Fingerprint, loss lsfs.Loss) (again bool, err error)
}

// partBytes bounds the data of one logged operation. With its records it fits a segment of every pool,
// and the smallest segments have 256 KiB. And the first parts of a long write are sent while the rest
// is still being reduced.
const partBytes = 256<<10 - blockSize
