package replication

import (
	"context"
	"encoding/binary"
	"fmt"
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
	rep, err := l.Call(wire.Header{}, wire.Filled, binary.LittleEndian.AppendUint64(nil, uint64(id)),
		appendChunks(chunks, wire.MaxData), ctx.Done())
	if err != nil {
		return nil
	}
	filled, err := parseChunks(rep.Data, lsfs.VolumeBlocksMax)
	if err != nil {
		return nil
	}
	return chunks.Without(filled)
}

// takeFilled decodes a call of Filled, and has it answered.
func (n *Node) takeFilled(l *link.Link, h wire.Header, meta, data []byte) error {
	if len(meta) != 8 {
		return fmt.Errorf("%w: id of %d bytes", wire.ErrFrame, len(meta))
	}
	id, list := vol.ID(binary.LittleEndian.Uint64(meta)), slices.Clone(data)
	n.spawn(func() {
		chunks, err := parseChunks(list, lsfs.VolumeBlocksMax)
		source := n.sourceOf(id)
		if source == nil {
			source = n.pool.Forged(id)
		}
		if source == nil {
			err = link.ErrAbsent
		}
		if err != nil {
			l.ReplyError(h, err)
			return
		}
		l.Reply(h, nil, appendChunks(chunks.Without(holesOf(n.ctx, source, chunks)), wire.MaxData))
	})
	return nil
}
