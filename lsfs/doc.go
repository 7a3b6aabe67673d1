// Package lsfs is the log-structured store of one node: a pool of devices, and
// on it one replica of each volume that the node holds.
//
// The types to know are Store (the pool), Volume (one replica) and Op (one
// reduced operation, as it is logged and as it travels between nodes).
//
// # Flow
//
// All writes go to the end of one log over all devices. The log is the store; there is
// no second journal. Append queues an operation, and Kick commits the queued operations:
//
//   - Records and payload are staged, and written to the log as one commit. Its header has
//     its own address and a hash of the commit before.
//   - The payload of a long commit may go to several disks instead, and is flushed there first.
//   - One flush makes the commit durable. If all its operations are Relaxed, a later flush does.
//   - The records are applied to the pages of maps and identities in RAM.
//   - The operations are reported as done.
//
// Replay passes the same records to the same function (apply), so the two cannot drift.
//
// A map page leads from a block number to a block identity (BID). An identity page leads
// from there to address, checksum, fingerprint and reference count. The page directory has
// the place of each page. Changed pages stay in RAM until a checkpoint writes them, beside
// the log; then it writes the directory, the root and the superblocks. Of a page with small
// changes it writes only these, as patches in the directory. A start loads the root and
// replays the log behind it.
//
// # The floor
//
// The floor works on devices, segments and bytes, and never on a volume. Package disks finds the devices of a pool,
// changes their list, and has the table of their segments. Above it, in this package:
//
//	log.go flush.go logreader.go logahead.go  writing, flushing and reading the log
//	stream.go outlet.go          segments that are written beside the log
//	pagereader.go parity.go      reading pages of metadata, and repairing them from parity
//	readcontext.go fetch.go group.go flight.go  from identities to bytes; groups of cold blocks; one read for many
//	seeks.go spindle.go flashreads.go  scattered reads of capacity disks and of flash, which hold up no others
//	heat.go                      which blocks return to flash
//	damage.go failure.go         reports of damage; the error that stops the store
//
// # The core
//
//	state.go totals.go           the state that the log produces: maps, identities, segments, and their counters
//	bid.go identity.go pintable.go allot.go  identities of blocks: references and pins; giving out new ones
//	apply.go scan.go             what a record does to the state, and the pages (package pages) that it needs
//	unmap.go clone.go merge.go annex.go  the larger changes; blocks behind a volume's end
//	leaves.go sharing.go shed.go shedscan.go changed.go  maps that share pages: making, freeing and comparing them
//	family.go, familyscan.go     copies of a leaf that share its references
//	gaps.go unreadable.go correct.go  going on without unreadable metadata; correcting counters
//	mapcount.go                  counts the mapped blocks of a volume anew, while operations go on
//	forgotten.go                 blocks that a mixed copy has to get again
//	outage.go startoutage.go     a disk that refuses reads for a while
//	queue.go committer.go        queued operations and tasks, and the role that commits them
//	gather.go take.go            how long a commit waits for more operations; which ones share it
//	batch.go commit.go task.go movetask.go snapshotrecord.go  how they become a commit
//	sliced.go                    room for long unmaps and clones, and checkpoints inside them
//	stripes.go trial.go          long commits that use several disks at once; whether that pays
//	warm.go                      which written blocks enter the cache
//	checkpoint.go backlog.go load.go replay.go stored.go  how the state gets to a device and back
//	checkpointloop.go discard.go  when a checkpoint is taken unasked; discards between checkpoints
//	squeeze.go                   takes pages out of RAM, only for the ordeal of package replication
//	fold.go                      when patches are folded into their pages
//	fault.go foresee.go ways.go  reading many pages before they are needed; asking for their memory
//	forecast.go fill.go          whether a replay reads all pages; filling frames and index after a start
//	limits.go throttle.go        the free space that each kind of work must leave; delays before it runs out
//	admit.go reserve.go budget.go  whether an operation fits; room kept for volumes; RAM for metadata
//	yield.go                     pauses of background work
//	tenant.go lost.go            what package disks asks when the list of devices changes; devices that were given up
//	repairroom.go                which repairs may take the last room
//	lastroom.go startroom.go     what a full pool refuses; the free segments that a start needs
//	resolve.go spots.go          from blocks of a volume to their places: for a read; for a tour
//	volumes.go snapshot.go read.go versions.go repair.go extents.go pin.go devices.go  what callers see
//
// # Rooms above the core
//
// Background work is in rooms: types with fields and a lock of their own. Each room declares the few methods that it
// needs as an interface. Type core (core.go) implements all of these interfaces: it walks identities and maps at a
// consistent moment (walk.go, ownerwalk.go, slotwindow.go), holds segments, reads blocks, and commits tasks. The core
// calls no room. It changes a level, a doubt or a signal (shortage.go, doubts.go, chore.go), and the room that waits
// for this looks again.
//
//	cleaner.go victims.go stall.go  when to clean, and which segments; deciding that the pool is full
//	pagepass.go                  keeps the cleaner from moving the same pages again and again
//	ranking.go                     the best segments of a scan
//	emptying.go mover.go         moving all live data out of a segment
//	crew.go heads.go             more movers, which keep several disks busy
//	written.go                   which blocks were written to a segment
//	segmentcopy.go               which parts of a segment a mover reads
//	segmentread.go unread.go     reading a segment, around its bad sectors; trying again later
//	cold.go recompress.go pressure.go  compressing cold blocks anew, eight at a time; sooner for a resync
//	tier.go flashscan.go drain.go  blocks that move between classes of devices, or leave a device
//	drainroom.go                   the free segments that a drain needs before it begins
//	trim.go                      freeing the blocks behind new ends, and of deleted volumes and snapshots
//	background.go growth.go      when blocks that are stored twice are merged
//	duplicates.go mergemark.go pairs.go pairproof.go  finding and merging them
//	scrub.go scrubpass.go        passes that verify all that is stored, and repair it; their phases:
//	scrubpages.go refcheck.go scrubblocks.go scrubsegments.go scrubcommits.go scrubproof.go
//	repairer.go repairwalk.go repairtour.go  finding intact copies of many damaged blocks. These come from:
//	scrubrepair.go refetch.go repairchosen.go  a scrub; the cleaner, or a device that was given up; a read
//	placelist.go repairqueue.go  the places of such blocks; their copies under way
//	explain.go                   what the bytes of a pool are used for
//	check.go checkrefs.go rest.go dump.go  verifying all counters while operations wait; printing the store for people
//	salvage.go adopt.go          beginning a pool anew with the blocks of the remaining devices
//	readahead.go l2.go           reading ahead of sequential streams; the cache on flash
//
// # Roles and locks
//
// One goroutine at a time has the committing role (queue.busy). It is the committer, or a
// caller of Kick that finds nothing under way and at most two operations queued. Only the role
// takes operations, applies records and cuts checkpoints. The checkpoint goroutine, the
// cleaner, the trimmer and the goroutine that fills the fingerprint index work beside it.
// When they want a change, they give the role a task, which comes before operations.
//
// The goroutines that read ahead and that write the flash cache only read the store. The
// goroutine that merges duplicates also only reads it, and makes each change by a task.
//
// Lock order: mover.turn, a head or moving.posting, disks.Membership.changing, committing role, logWriter.turn,
// flusher.turn, flusher.mu, queue.mu, disks.Superblocks.mu, state.mu, then without order among them the shards of pins,
// checkpointer.mu, the index and the cache. Across I/O only the role, the turns, the locks of movers and the two locks
// of package disks are held; logWriter.turn means "one commit in flight".
//
// state.mu guards pages, directory, segments and volumes. It is held while a request walks
// them, never for I/O: a walk that misses a page releases the lock, reads the page, and
// begins again. The reader count of a segment protects its bytes on the device. It is
// raised under state.mu, and a segment with readers is not reused.
//
// # Invariants kept here
//
//	DURABLE    Done is called without an error only after the flush of the commit, unless
//	           that is relaxed; a failed write or flush stops the store for good (poison)
//	ATOMIC-4K  a block is old or new: replay cuts off a commit that is not whole, and a
//	           map that a start reads names only blocks that are durable
//	ORDERED    operations of a volume are applied in sequence without gaps
//	REFS       references of an identity = words in map leaves that name it, where a shared
//	           leaf counts once, and a word that a leaf's elder has in the same place does not
//	           count; parents of a page = places that lead to it; increments come before
//	           decrements, in the commit that changes the map
//	LIVE       live bytes of a segment = its stored bytes that identities name; the members of
//	           a group share the group's bytes. A segment is reused when no checkpoint that a
//	           start may load, no replay and no reader needs it. That is two checkpoints after
//	           its last byte died, so the newest checkpoint and the one before can be opened
//	BOUNDED    frames, index, caches and read buffers have fixed sizes; replay is
//	           bounded by the bytes between checkpoints
//	CHECKED    pages and blocks are verified with checksums that are stored apart from them
//
// # Shared pages
//
// A snapshot, a volume made from a snapshot, and a rollback each make two trees share their
// top page. OpClone makes maps share leaves (512 blocks) where both ranges contain a whole
// leaf. The directory counts the parents of a page; when only this count changes, only the
// directory entry is written, not the page.
//
// A page with more than one parent never changes. Before anything below it changes, the
// shared pages on the way are copied from the top down (own), and last the leaf (unshare).
// The copy of a leaf mostly shares the references of the original (family.go). If it does not,
// or if a leaf may lose its last parent, an operation touches more identities than those of its
// own blocks. The scan that holds its pages then includes all identities of the leaf.
//
// A snapshot takes no space when it is taken. Later writes take space for the pages that
// they copy: Admit and AdmitUnmap count these pages.
package lsfs
