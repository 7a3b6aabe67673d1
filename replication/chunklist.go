package replication

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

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

// appendChunks encodes ascending chunks in at most limit bytes, some dozens at least.
func appendChunks(chunks []uint32, limit int) (list []byte) {
	if len(chunks)*4 <= limit {
		for _, c := range chunks {
			list = binary.LittleEndian.AppendUint32(list, c)
		}
		return list
	}
	// Merge runs whose gap is at most gap, and double it until the list fits.
	for gap := uint32(1); ; gap *= 2 {
		list = binary.LittleEndian.AppendUint32(list[:0], runsMark)
		for i := 0; i < len(chunks) && len(list)+8 <= limit+8; {
			j := i + 1
			for j < len(chunks) && chunks[j]-chunks[j-1] <= gap &&
				(uint64(chunks[j]) < annexFirst) == (uint64(chunks[i]) < annexFirst) {
				j++
			}
			list = binary.LittleEndian.AppendUint32(list, chunks[i])
			list = binary.LittleEndian.AppendUint32(list, chunks[j-1]-chunks[i]+1)
			i = j
		}
		if len(list) <= limit || gap > 1<<30 {
			return list
		}
	}
}

// parseChunks decodes a list of changedList, for a volume of the given number of blocks.
func parseChunks(list []byte, blocks uint64) ([]uint32, error) {
	if len(list)%4 != 0 {
		return nil, fmt.Errorf("%w: list of chunks", wire.ErrFrame)
	}
	if len(list) < 4 || binary.LittleEndian.Uint32(list) != runsMark {
		chunks := make([]uint32, len(list)/4)
		for i := range chunks {
			chunks[i] = binary.LittleEndian.Uint32(list[i*4:])
		}
		return chunks, nil
	}
	if list = list[4:]; len(list)%8 != 0 {
		return nil, fmt.Errorf("%w: list of runs of chunks", wire.ErrFrame)
	}
	own := (blocks + wire.ChunkBlocks - 1) / wire.ChunkBlocks
	total, annex, next := uint64(0), uint64(0), uint64(0)
	for at := 0; at < len(list); at += 8 {
		first, count := uint64(binary.LittleEndian.Uint32(list[at:])), uint64(binary.LittleEndian.Uint32(list[at+4:]))
		switch end := first + count; {
		case first < next || count == 0 || end > annexEnd || first < annexFirst && end > own:
			return nil, fmt.Errorf("%w: run of %d chunks at %d", wire.ErrFrame, count, first)
		case first >= annexFirst:
			annex += count
		}
		next, total = first+count, total+count
	}
	if annex > annexRunMax {
		return nil, fmt.Errorf("%w: runs of %d chunks in an annex", wire.ErrFrame, annex)
	}
	chunks := make([]uint32, 0, total)
	for at := 0; at < len(list); at += 8 {
		first, count := binary.LittleEndian.Uint32(list[at:]), binary.LittleEndian.Uint32(list[at+4:])
		for i := range count {
			chunks = append(chunks, first+i)
		}
	}
	return chunks, nil
}

// union merges two lists of chunks and drops those beyond the end.
func union(a, b []uint32, blocks uint64) []uint32 {
	all := append(slices.Clone(a), b...)
	slices.Sort(all)
	all = slices.Compact(all)
	return slices.DeleteFunc(all, func(c uint32) bool {
		start, end := chunkRange(c, blocks)
		return end <= start
	})
}

// among returns true if an ascending list has a chunk.
func among(chunks []uint32, chunk uint32) bool {
	_, found := slices.BinarySearch(chunks, chunk)
	return found
}

// replaced returns true if a list of changed chunks names the whole volume, as after a rollback.
func replaced(chunks []uint32, blocks uint64) bool {
	all := (blocks + wire.ChunkBlocks - 1) / wire.ChunkBlocks
	return all > 0 && uint64(len(chunks)) >= all && uint64(chunks[all-1]) == all-1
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
