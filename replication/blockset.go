package replication

import (
	"math/bits"
	"sync/atomic"

	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// blockSet is a set of blocks, in chunks. A chunk that it has is complete: the set has every block of it that was
// added. When the set is full, or after an operation on very many blocks, it takes no further chunks.
type blockSet struct {
	chunks map[uint32]blockBits
	room   *atomic.Int64
	full   bool       // it takes no more chunks, so it may lack some that were added
	whole  vol.Chunks // chunks of which every block counts as added; they are not in chunks
}

const (
	// missedRoom bounds the chunks in all sets of a node. They take 50 bytes each.
	missedRoom = 1 << 20
	// spanMost bounds the chunks of one operation, because it is listed under the mutex of the volume.
	spanMost = 4096
	// An unmap or a clone of runLeast chunks or more is kept as a run: a host may trim terabytes in a minute. A set has
	// runsMost of these, in 128 KiB; further ones take room for each chunk.
	runLeast, runsMost = 16, 1 << 14
	// newsMost bounds the spans of one note. With more, the whole list is written again.
	newsMost = 1 << 16
)

func newBlockSet(room *atomic.Int64) blockSet {
	return blockSet{chunks: map[uint32]blockBits{}, room: room}
}

func (b *blockSet) add(s span) {
	if s.all || s.count > spanMost*wire.ChunkBlocks {
		b.free() // nothing about the chunks of the span can be said, and the others are not worth the search
		return
	}
	start, end := s.start, s.start+vol.BlockNo(s.count)
	r := wholeChunks(start, end)
	if r.End < r.First+runLeast || b.chunks == nil || runsMost <= len(b.whole) {
		b.addBlocks(start, end)
		return
	}
	b.addBlocks(start, vol.BlockNo(r.First)*wire.ChunkBlocks)
	b.addBlocks(vol.BlockNo(r.End)*wire.ChunkBlocks, end)
	b.whole.Add(r.First, r.End)
	had := len(b.chunks)
	for chunk := r.First; chunk < r.End; chunk++ {
		delete(b.chunks, chunk)
	}
	b.room.Add(int64(had - len(b.chunks)))
}

// wholeChunks returns the chunks that lie entirely in the blocks [start, end). If there are none, End is at most First.
func wholeChunks(start, end vol.BlockNo) vol.ChunkRun {
	return vol.ChunkRun{First: uint32((start + wire.ChunkBlocks - 1) / wire.ChunkBlocks),
		End: uint32(end / wire.ChunkBlocks)}
}

// addBlocks adds the blocks [at, end), chunk by chunk.
func (b *blockSet) addBlocks(at, end vol.BlockNo) {
	for at < end {
		chunk, from := uint32(at/wire.ChunkBlocks), at%wire.ChunkBlocks
		to := min(from+end-at, wire.ChunkBlocks)
		at += to - from
		set, known := b.chunks[chunk]
		if !known && (b.whole.Has(chunk) || !b.takes()) {
			continue
		}
		set.add(from, to)
		b.chunks[chunk] = set
	}
}

// takes makes room for one more chunk, or returns false.
func (b *blockSet) takes() bool {
	if !b.full && b.room.Add(-1) < 0 {
		b.room.Add(1)
		b.full = true
	}
	return !b.full
}

// free drops all chunks and takes no more.
func (b *blockSet) free() {
	b.room.Add(int64(len(b.chunks)))
	b.chunks, b.whole, b.full = nil, nil, true
}

// chunkBlocks are some blocks of a chunk.
type chunkBlocks struct {
	chunk  uint32
	blocks blockBits
}

// blockBits has a bit for each block of a chunk.
type blockBits [wire.ChunkBlocks / 64]uint64

func (b *blockBits) has(i vol.BlockNo) bool { return b[i/64]&(1<<(i%64)) != 0 }

// add adds the blocks [from, to) of the chunk.
func (b *blockBits) add(from, to vol.BlockNo) {
	for ; from < to; from++ {
		b[from/64] |= 1 << (from % 64)
	}
}

func (b *blockBits) join(other *blockBits) {
	for i := range b {
		b[i] |= other[i]
	}
}

func (b *blockBits) remove(i vol.BlockNo) { b[i/64] &^= 1 << (i % 64) }

func (b *blockBits) count() (n int) {
	for _, word := range b {
		n += bits.OnesCount64(word)
	}
	return n
}

// list appends the numbers of the blocks to dst.
func (b *blockBits) list(chunk uint32, dst []vol.BlockNo) []vol.BlockNo {
	for i, word := range b {
		for ; word != 0; word &= word - 1 {
			dst = append(dst, vol.BlockNo(chunk)*wire.ChunkBlocks+vol.BlockNo(64*i+bits.TrailingZeros64(word)))
		}
	}
	return dst
}
