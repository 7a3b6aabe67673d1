package replication

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// askChunks makes a call that names a volume or a snapshot, belongs to no epoch, and is answered with a list of chunks.
// An older program that does not know the method answers with link.ErrAbsent.
func askChunks(ctx context.Context, l *link.Link, method wire.Method, id vol.ID, data []byte) (vol.Chunks, error) {
	rep, err := l.Call(wire.Header{}, method, binary.LittleEndian.AppendUint64(nil, uint64(id)), data, ctx.Done())
	if err != nil {
		return nil, err
	}
	return parseChunks(rep.Data, lsfs.VolumeBlocksMax)
}

// answerChunks decodes a call of askChunks. Another goroutine answers it with the result of find.
func (n *Node) answerChunks(l *link.Link, h wire.Header, meta []byte, find func(vol.ID) (vol.Chunks, error)) error {
	if len(meta) != 8 {
		return fmt.Errorf("%w: id of %d bytes", wire.ErrFrame, len(meta))
	}
	id := vol.ID(binary.LittleEndian.Uint64(meta))
	n.spawn(func() {
		if chunks, err := find(id); err != nil {
			l.ReplyError(h, err)
		} else {
			l.Reply(h, nil, appendChunks(chunks, wire.MaxData))
		}
	})
	return nil
}
