package replication

import (
	"context"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// sparse is a copy or a snapshot, which knows its holes.
type sparse interface {
	Blocks() uint64
	EmptyChunks(ctx context.Context, chunks vol.Chunks) (vol.Chunks, error)
}

// holesOf returns those of the chunks that are certainly holes. If the map cannot be read there are none, and comparing
// the chunks meets the cause.
func holesOf(ctx context.Context, c sparse, chunks vol.Chunks) vol.Chunks {
	if chunks = existing(chunks, c.Blocks()); len(chunks) == 0 {
		return nil
	}
	holes, _ := c.EmptyChunks(ctx, chunks)
	return holes
}

// holesAt asks another node for the holes of a volume, a snapshot or an unsealed snapshot. It returns none if l is nil,
// or if that node runs an older program.
func holesAt(ctx context.Context, l *link.Link, id vol.ID, chunks vol.Chunks) vol.Chunks {
	if l == nil {
		return nil
	}
	filled, err := askChunks(ctx, l, wire.Filled, id, appendChunks(chunks, wire.MaxData))
	if err != nil {
		return nil
	}
	return chunks.Without(filled)
}

// takeFilled decodes a call of Filled, and has it answered.
func (n *Node) takeFilled(l *link.Link, h wire.Header, meta, data []byte) error {
	list := slices.Clone(data)
	return n.answerChunks(l, h, meta, func(id vol.ID) (vol.Chunks, error) {
		source := n.sourceOf(id)
		if source == nil {
			source = n.pool.Forged(id)
		}
		if source == nil {
			return nil, link.ErrAbsent
		}
		chunks, err := parseChunks(list, lsfs.VolumeBlocksMax)
		if err != nil {
			return nil, err
		}
		return chunks.Without(holesOf(n.ctx, source, chunks)), nil
	})
}
