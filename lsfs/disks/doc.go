// Package disks manages the disks of a pool and the segments on them. It is the floor under the log: it knows segments
// and bytes, but neither commits nor volumes.
//
// The types to know:
//
//	Search       finds the disks of a pool, and refuses what does not belong to it
//	Segments     the table of all segments: their states, and how much of each is in use
//	Census       the sums of that table
//	Graves       which blocks of a segment are known to be dead
//	Superblocks  the copies of the superblock, which name the newest checkpoint and the list of disks
//	Membership   adds, drains, keeps and removes disks while the pool is in use
//
// Format makes a pool. A start calls Search.Import, New and Segments.Load, and replays its log.
//
// # The store above
//
// Membership asks the store on the disks through the interface Store: for a moment between two commits, for a
// checkpoint, and whether the data would fit. It wakes the store when there is more room or a disk to empty. The store
// moves a disk's data, and then calls Membership.Emptied.
//
// # Locks
//
// Membership.changing comes before all locks of the store, and Superblocks.mu before the store's lock. Segments uses
// that lock, which the store passes to New: the live bytes of a segment have to agree with the identities that name it.
//
// # Invariants kept here
//
//	LIVE  a segment becomes free when it has no live bytes and no reader, two checkpoints after its last byte died. A
//	      disk leaves when all of its segments are free. Numbers of segments are never used again
package disks
