package lsfs

import "github.com/twinsan/twinsan/lsfs/format"

// portions bounds how much the store does at once: under one hold of a lock, in one commit, or before a checkpoint may
// be cut. All stores use the values of shipped, except in tests: smaller values there let a few hundred blocks reach
// code that otherwise takes millions. A start must use the same values as the process before it, because a root records
// how far an operation has come that is applied in slices.
type portions struct {
	unmap, clone  uint64 // blocks of a slice: whole leaves, a power of two of them
	shed          int64  // leaves of a slice
	ops, blocks   int    // of a batch
	commits       int    // that replay reads before it applies them
	pages         int    // of a commit of a checkpoint
	amend         int    // changed pages of the directory from which on a checkpoint makes amendments
	moves, merges int    // of a task

	stripe         int // least bytes of a write to a stripe
	stripeSegments int // of the pool, for each stripe
	trials         int // commits between two that take the slower way, see trial
}

// movesPerTask bounds the moves that are logged and applied at once, because operations wait for them.
const movesPerTask = 512

var shipped = portions{
	unmap: unmapSlice, clone: cloneSlice, shed: shedLeaves, ops: batchOps, blocks: batchBlocks,
	commits: windowCommits, pages: pagesPerCommit, amend: pagesPerCommit, moves: movesPerTask, merges: mergesMax,
	stripe: stripeLeast, stripeSegments: stripeSegments, trials: trialsApart,
}

// unmapSlice is the largest number of blocks that are unmapped while the lock is held once. A larger unmap is applied
// in slices. A slice covers 8 pages of the map and, at worst, 16 MiB of identity pages.
const unmapSlice = 8 * format.WordsPerPage

// cloneSlice is the largest number of blocks of a clone that are applied while the lock is held once. A larger clone
// is applied in slices, alone in its commit. Four leaves need 16 MiB of identity pages at worst: those of the cloned
// blocks and those of the replaced blocks.
const cloneSlice = 4 * format.WordsPerPage

const pagesPerCommit = 240 // with header and record just under 1 MiB

const (
	// batchOps and batchBlocks bound the pages that one batch holds in RAM.
	batchOps    = 1024
	batchBlocks = 2 * unmapSlice
	// minTail: a batch must fit the rest of the open segment, unless this rest is less than 1/minTail of a segment.
	minTail = 64
)
