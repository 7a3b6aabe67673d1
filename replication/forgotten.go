package replication

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// forgotten asks the replica which chunks of its copy, or of a snapshot that it is forging, it needs once more because
// it could not read their metadata (Y18). They count as further work. An older program names none.
func (s *resync) forgotten(id vol.ID, blocks uint64) (vol.Chunks, error) {
	rep, err := s.link.Call(wire.Header{}, wire.Forgotten, binary.LittleEndian.AppendUint64(nil, uint64(id)), nil,
		s.ctx.Done())
	if errors.Is(err, link.ErrAbsent) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	chunks, err := parseChunks(rep.Data, lsfs.VolumeBlocksMax)
	chunks = existing(chunks, blocks)
	s.chunkWork = chunkBytes
	s.expect(int64(chunks.Count()) * chunkBytes)
	return chunks, err
}

// copyForgotten copies the chunks that the replica's copy has forgotten.
func (s *resync) copyForgotten(c Copy) error {
	chunks, err := s.forgotten(s.v.id, c.Blocks())
	if err != nil {
		return err
	}
	s.rest.compares(chunks, c.Blocks())
	return s.copyChunks(c, chunks, true)
}

// takeForgotten decodes a call of Forgotten, and has it answered.
func (n *Node) takeForgotten(l *link.Link, h wire.Header, meta []byte) error {
	if len(meta) != 8 {
		return fmt.Errorf("%w: id of %d bytes", wire.ErrFrame, len(meta))
	}
	id := vol.ID(binary.LittleEndian.Uint64(meta))
	n.spawn(func() {
		chunks, err := n.pool.Forgotten(n.ctx, id)
		if err != nil {
			l.ReplyError(h, err)
			return
		}
		l.Reply(h, nil, appendChunks(chunks, wire.MaxData))
	})
	return nil
}
