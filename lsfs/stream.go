package lsfs

import "sync/atomic"

// Each stream has segments of its own, so that data with the same expected life dies together and segments become free
// as a whole instead of by halves:
//
//	log     operations with their new blocks, in the order of the log; stripes (stripes.go) have its label
//	pages   metadata of checkpoints: the next few replace nearly all of it
//	cold    blocks that the cleaner moved, by how often it moved them
//
// Replay follows the log alone. The writes of the other streams look like commits, so that the cleaner finds the
// contents of a segment, whichever stream wrote it. Nothing in them counts until something else names it: a root names
// pages, a move record in the log names moved blocks. Before either is written the stream is made durable (DURABLE).
const (
	streamLog   = 0
	streamPages = 1
	streamCold  = 2 // moved once; the last cold stream takes all blocks that were moved more often
	coldStreams = 3
	// streamPacked, the last cold one, also takes blocks that were packed because they were not written for long.
	streamPacked = streamCold + coldStreams - 1
	// streamCapacity is for blocks that were moved to devices of class capacity.
	streamCapacity = streamCold + coldStreams
)

// rests are the free bytes in the open segments of each stream beside the log.
type rests [restsOfHelpers + 1]atomic.Int64

// restsOfHelpers counts the segments of the crew's helpers apart, because the first mover cannot use their rest.
const restsOfHelpers = streamCapacity + 1

func (r *rests) sum() (bytes int64) {
	for i := range r {
		bytes += r[i].Load()
	}
	return bytes
}
