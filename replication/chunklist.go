package replication

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// A list of chunks is sent as one u32 per chunk. If that is longer than a frame it is sent as runs:
// runsMark, then first chunk and count of each run. After a rollback every chunk of a volume has
// changed; that is one run, and the annex. Runs may include unchanged chunks, which only costs
// comparing them. Part of the wire format, do not change.
const (
	runsMark = 0xffffffff
	// annexRunMax bounds the chunks that runs may name in an annex: 1 TiB, enough for the point in time
	// copies of some hosts. Chunks before the annex are bounded by the size of the volume.
	annexRunMax = 1 << 20
	annexFirst  = uint64(lsfs.AnnexStart) / wire.ChunkBlocks
	annexEnd    = annexFirst + lsfs.AnnexBlocks/wire.ChunkBlocks
)

// changedList encodes the list of chunks with a version above since.
func changedList(ctx context.Context, c Copy, since vol.Seq) ([]byte, error) {
	chunks, err := c.ChangedChunks(ctx, since)
	if err != nil {
		return nil, err
	}
	return appendChunks(chunks, wire.MaxData), nil
}

// appendChunks encodes chunks in at most limit bytes, some dozens at least.
func appendChunks(chunks vol.Chunks, limit int) (list []byte) {
	if chunks.Count()*4 <= limit {
		for c := range chunks.All() {
			list = binary.LittleEndian.AppendUint32(list, c)
		}
		return list
	}
	parts := []vol.Chunks{chunks.Without(annexChunks), chunks.Within(annexChunks)} // no run is in both
	// Merge runs whose gap is below gap, and double it until the list fits.
	for gap := uint32(1); ; gap *= 2 {
		list = binary.LittleEndian.AppendUint32(list[:0], runsMark)
		for _, runs := range parts {
			for len(runs) > 0 && len(list) <= limit {
				n := 1
				for n < len(runs) && runs[n].First-runs[n-1].End < gap {
					n++
				}
				list = binary.LittleEndian.AppendUint32(list, runs[0].First)
				list = binary.LittleEndian.AppendUint32(list, runs[n-1].End-runs[0].First)
				runs = runs[n:]
			}
		}
		if len(list) <= limit || gap > 1<<30 {
			return list
		}
	}
}

// parseChunks decodes a list of appendChunks, for a volume of the given number of blocks.
func parseChunks(list []byte, blocks uint64) (chunks vol.Chunks, err error) {
	if len(list)%4 != 0 {
		return nil, fmt.Errorf("%w: list of chunks", wire.ErrFrame)
	}
	if len(list) < 4 || binary.LittleEndian.Uint32(list) != runsMark {
		single := make([]uint32, len(list)/4)
		for i := range single {
			single[i] = binary.LittleEndian.Uint32(list[i*4:])
		}
		return vol.ChunksOf(single...), nil
	}
	if list = list[4:]; len(list)%8 != 0 {
		return nil, fmt.Errorf("%w: list of runs of chunks", wire.ErrFrame)
	}
	own := (blocks + wire.ChunkBlocks - 1) / wire.ChunkBlocks
	for at, next := 0, uint64(0); at < len(list); at += 8 {
		first, count := uint64(binary.LittleEndian.Uint32(list[at:])), uint64(binary.LittleEndian.Uint32(list[at+4:]))
		end := first + count
		if first < next || count == 0 || end > annexEnd || first < annexFirst && end > own {
			return nil, fmt.Errorf("%w: run of %d chunks at %d", wire.ErrFrame, count, first)
		}
		chunks.Add(uint32(first), uint32(end))
		next = end
	}
	if annex := chunks.Within(annexChunks).Count(); annex > annexRunMax {
		return nil, fmt.Errorf("%w: runs of %d chunks in an annex", wire.ErrFrame, annex)
	}
	return chunks, nil
}

// annexChunks are all chunks of an annex.
var annexChunks = vol.Chunks{{First: uint32(annexFirst), End: uint32(annexEnd)}}

// allChunks returns the chunks of so many blocks, without the annex.
func allChunks(blocks uint64) (all vol.Chunks) {
	all.Add(0, uint32((blocks+wire.ChunkBlocks-1)/wire.ChunkBlocks))
	return all
}

// existing returns those of the chunks that are in a copy of so many blocks, or in its annex.
func existing(chunks vol.Chunks, blocks uint64) vol.Chunks {
	return chunks.Within(allChunks(blocks).Union(annexChunks))
}

// replaced returns true if the changed chunks are the whole volume, as after a rollback.
func replaced(chunks vol.Chunks, blocks uint64) bool {
	return blocks > 0 && len(allChunks(blocks).Without(chunks)) == 0
}

// chunkRange returns the range of blocks of a chunk, in a copy with the given number of blocks or in
// its annex. The range is empty for a chunk beyond either.
func chunkRange(chunk uint32, blocks uint64) (start, end vol.BlockNo) {
	start = vol.BlockNo(chunk) * wire.ChunkBlocks
	return start, start + blocksWithin(start, wire.ChunkBlocks, blocks)
}

// blocksWithin returns how many of count blocks from start on lie in a copy of the given size, or in its annex.
func blocksWithin(start, count vol.BlockNo, size uint64) vol.BlockNo {
	end := vol.BlockNo(size)
	if start >= lsfs.AnnexStart {
		end = lsfs.AnnexStart + lsfs.AnnexBlocks
	}
	return min(count, max(start, end)-start)
}
