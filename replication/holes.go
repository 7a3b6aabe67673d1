package replication

import (
	"context"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// withoutHoles removes a chunk from the list if it is a hole in both copies (Y13). holes has the first block of each
// such chunk: it is sent like a missed block, so that the chunk's version moves. Only a list of the whole volume is
// looked at. A clone, or a volume after a rollback, has a version for each chunk, however thin it is. The live stream
// must be open.
func (s *resync) withoutHoles(c Copy, from vol.Seq, chunks []uint32) (rest []uint32, holes []chunkBlocks) {
	blocks := c.Blocks()
	if !s.v.node.sendSparse.Load() || s.mirrored <= from || !replaced(chunks, blocks) {
		return chunks, nil
	}
	ours, err := mappedChunks(s.ctx, c, blocks)
	if err != nil || replaced(ours, blocks) {
		return chunks, nil // after an error the comparison meets its cause
	}
	rep, err := s.call(wire.Mapped, nil, nil)
	if err != nil {
		return chunks, nil
	}
	theirs, err := parseChunks(rep.Data, blocks)
	if err != nil {
		return chunks, nil
	}
	mapped := union(ours, theirs, blocks)
	for _, chunk := range chunks {
		if _, found := slices.BinarySearch(mapped, chunk); found || blocks <= uint64(chunk)*wire.ChunkBlocks {
			rest = append(rest, chunk)
		} else {
			holes = append(holes, chunkBlocks{chunk, blockBits{1}})
		}
	}
	return rest, holes
}

// mappedList encodes the list of the chunks of a copy that have data.
func mappedList(ctx context.Context, c Copy) ([]byte, error) {
	chunks, err := mappedChunks(ctx, c, c.Blocks())
	return appendChunks(chunks, wire.MaxData), err
}

// mappedChunks lists the chunks that have data among the first blocks of a copy.
func mappedChunks(ctx context.Context, c Copy, blocks uint64) (chunks []uint32, err error) {
	run := make([]lsfs.Extent, 0, 1)
	for at := uint64(0); at < blocks; {
		if run, err = c.Extents(ctx, vol.BlockNo(at), vol.BlockNo(blocks), run); err != nil {
			return nil, err
		}
		end := at + run[0].Blocks
		for ; run[0].Mapped && at < end; at = (at/wire.ChunkBlocks + 1) * wire.ChunkBlocks {
			chunks = append(chunks, uint32(at/wire.ChunkBlocks))
		}
		at = max(at, end)
	}
	return chunks, nil
}
