package replication

import (
	"cmp"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// unfinished is the remaining work of a resync that broke off, for the next attempt (Y10). Chunks and blocks that
// were made equal are still equal, except those written since. Their chunks have newer versions at the owner.
// This is true as long as
//
//	the owner's reign lasts        the owner's log has every operation that the replica was sent
//	the replica's process lives    a loss of power may undo chunks that the replica has answered for (Y9)
//
// It is kept in RAM. In all other cases the next resync begins where the replica's copy says (Y2).
type unfinished struct {
	replica ReplicaID
	process Incarnation // incarnation of the replica's node
	term    uint64      // Volume.term
	from    vol.Seq     // chunks that were newer on either side had to be compared
	seen    vol.Seq     // the replica has stored the stream up to here: newer chunks are work again
	away    *absence    // the list that has the other changes; nil: none was used
	until   Instant     // end of the schedule, with a list
	toured  uint32      // the scattered blocks of the chunks before this one have gone ahead (Y14)
	sent    int64       // bytes, by the last attempt

	mu     sync.Mutex    // guards the rest while chunks or parcels are under way
	chunks vol.Chunks    // to compare
	equal  vol.Chunks    // were made equal
	listed []chunkBlocks // blocks to send, of other chunks; ascending
}

// done records that a chunk is equal.
func (u *unfinished) done(chunk uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.equal.Add(chunk, chunk+1)
	if set := u.blocksOf(chunk); set != nil {
		*set = blockBits{}
	}
}

// delivered records that the replica has stored a parcel with these blocks.
func (u *unfinished) delivered(blocks []vol.BlockNo) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, b := range blocks {
		u.blocksOf(uint32(b / wire.ChunkBlocks)).remove(b % wire.ChunkBlocks)
	}
}

// blocksOf returns the blocks of a chunk that are still to send, or nil if the chunk is not listed.
func (u *unfinished) blocksOf(chunk uint32) *blockBits {
	i, found := slices.BinarySearchFunc(u.listed, chunk, func(x chunkBlocks, c uint32) int {
		return cmp.Compare(x.chunk, c)
	})
	if !found {
		return nil
	}
	return &u.listed[i].blocks
}

// compares adds chunks to compare, in a copy of so many blocks. Their listed blocks are not all that may be left of
// them: a copy of a chunk that is given up may still replace what the stream brings (Y4).
func (u *unfinished) compares(chunks vol.Chunks, blocks uint64) {
	u.dropDone()
	u.chunks = existing(u.chunks.Union(chunks), blocks)
}

// dropDone keeps only the work that is left. No chunk or parcel is under way.
func (u *unfinished) dropDone() {
	u.chunks, u.equal = u.chunks.Without(u.equal), nil
	u.listed = slices.DeleteFunc(u.listed, func(x chunkBlocks) bool { return x.blocks == blockBits{} })
}
