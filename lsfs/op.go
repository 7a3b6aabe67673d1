package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// BID is a block identity: the only name that maps and caches use for a stored block. It is local to one pool and never
// given out twice (see allot.go). Zero is the hole: a block that reads as zeros.
type BID uint64

// OpKind is the kind of a logged operation. Part of the disk and wire formats, do not change.
type OpKind uint8

const (
	// OpWrite replaces Count blocks from Start by Blocks.
	OpWrite OpKind = 1
	// OpUnmap makes Count blocks from Start read as zeros and drops their mappings.
	OpUnmap OpKind = 2
	// OpEpoch opens an epoch: (ID.Epoch, ID.Seq) is appended to the volume's epoch
	// log. It takes a sequence number of its own and carries no blocks.
	OpEpoch OpKind = 3
	// OpState replaces the volume's small ordered state (persistent reservations
	// and the like), an opaque value of up to 64 KiB in State.
	OpState OpKind = 4
	// OpCopy is OpWrite for one resynchronised range of a replica that is not in sync: it has no sequence number of its
	// own (ID.Seq is the source's chunk version, stored as the version of the chunk) and does not advance the volume's
	// durable sequence number.
	OpCopy OpKind = 5
	// OpClone makes Count blocks from Start equal to those from SourceStart of volume Source, as these are at the
	// operation's place in the log. It adds references, and shares whole map pages where the ranges allow it. Source
	// may be Volume; overlapping ranges end as if the source was read first. The operation has a sequence number of
	// Volume's. Either range may lie in an annex. The caller keeps the source range unchanged until Done, and makes
	// sure that every replica that gets the operation has the source.
	OpClone OpKind = 6
	// OpSnapshot makes snapshot Snapshot of Volume, as the volume is at this place of its stream. It takes a sequence
	// number, costs one record and shares all pages. If the snapshot exists already, only the sequence number is taken.
	// The same is true of Snapshot 0.
	OpSnapshot OpKind = 7
	// OpRollback gives Volume the content of snapshot Snapshot; the annex stays. It takes a sequence number, which
	// becomes the lowest version of every chunk. Start is the new size of Volume in blocks, at least the snapshot's.
	// While blocks behind the snapshot's end are still being freed, Volume gets the snapshot's size instead; Resize
	// then waits for them. The operation fails with ErrNoVolume if the snapshot does not exist.
	OpRollback OpKind = 8
	// OpClear is to OpUnmap what OpCopy is to OpWrite. Every chunk that it touches gets the version ID.Seq, also one
	// that was a hole before.
	OpClear OpKind = 9
	// OpReclone is to OpClone what OpCopy is to OpWrite. It takes whatever the source has at its place in the log, so
	// the source may change meanwhile.
	OpReclone OpKind = 10
)

// Aside says whether operations of this kind stand outside the stream of their volume, without a number of their own.
func (k OpKind) Aside() bool { return k == OpCopy || k == OpClear || k == OpReclone }

// fills, empties and clones say whether operations of this kind replace a range by the blocks that they bring, by
// holes, or by another range.
func (k OpKind) fills() bool   { return k == OpWrite || k == OpCopy }
func (k OpKind) empties() bool { return k == OpUnmap || k == OpClear }
func (k OpKind) clones() bool  { return k == OpClone || k == OpReclone }

// ClonedBlocksMax bounds the blocks of one OpClone or OpReclone: 64 MiB.
const ClonedBlocksMax = 16 << 10

// Extent is a run of blocks that are all mapped, or all holes.
type Extent struct {
	Blocks uint64
	Mapped bool
	// Same: the content is equal on both sides. Only ChangedRanges sets it.
	Same bool
}

// Op is one reduced operation of one volume, as it is logged and as it travels to replicas. The caller owns it until
// Append and again after Done.
//
// For OpWrite and OpCopy len(Blocks) == Count. A block whose Data is nil and
// whose Encoding is not Zero is a reference: its fingerprint was pinned before
// (Volume.Pin), and Pinned holds the block identity at the same index.
type Op struct {
	Kind   OpKind
	Volume vol.ID
	ID     vol.OpID
	Start  vol.BlockNo
	Count  uint32
	Blocks []dedup.Block
	Pinned []BID
	State  []byte
	// Warm: hosts are likely to read the blocks of this OpWrite soon (heartbeats, locks, journals). New ones enter the
	// cache on this node, even if the blocks that they replace were not read.
	Warm bool

	// Relaxed: an OpWrite or OpCopy is done when it is written and visible, before it is durable. It becomes durable
	// with the next operation that is not relaxed, and after Config.FlushInterval at the latest. Until then a power cut
	// may undo it, together with all later operations.
	Relaxed bool

	// Admitted: Volume.Admit or AdmitClone has allowed this operation, so it is stored even beyond the usable size, and
	// if the cleaner has given up since. A write may free less than Admit has counted, because another one has come to
	// share the old blocks.
	Admitted bool

	// Sole: this node has the only good copy of the volume. Then an OpWrite, OpUnmap or OpClone does not fail for
	// unreadable metadata, nor for lack of room while the log has some, so that later operations can go on. It takes
	// its sequence number and changes nothing; Done gets no error, and Refused is the *CorruptError or ErrNoSpace.
	Sole    bool
	Refused error

	Source      vol.ID // OpClone, OpReclone: a volume or a snapshot
	SourceStart vol.BlockNo
	Snapshot    vol.ID // OpSnapshot, OpRollback

	// Done is called once, by the committing goroutine. The operation has then failed, or it is visible to Read and
	// durable on this node (unless Relaxed). Operations of one volume are done in the order of Append. Done must not
	// block or call Append.
	Done func(op *Op, err error)
	// Ctx belongs to the caller.
	Ctx any

	next *Op // the store's queue
	err  error
	task *task // of an opTask
	recordBytes,
	payloadBytes uint32
	pages int64 // its share of room.waitingPages
	// timely: the store did not refuse growing operations when this one was admitted or appended.
	timely bool
}

// changesBlocks says whether the operation changes the map of a volume block by block.
func (op *Op) changesBlocks() bool {
	return op.Kind.fills() || op.Kind.empties() || op.Kind.clones()
}

// touched is the number of identities that the operation may change.
func (op *Op) touched() uint32 {
	if op.Kind.empties() {
		return op.Count
	}
	return replacing(op.Count)
}

// replacing is the number of identities that change when so many blocks are replaced: the old ones lose a reference,
// and duplicates and cloned blocks gain one.
func replacing(blocks uint32) uint32 { return 2 * blocks }
