package replication

import (
	"errors"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// forgotten asks the replica which chunks of its copy, or of a snapshot that it is forging, it needs once more because
// it could not read their metadata (Y18). An older program names none.
func (s *resync) forgotten(id vol.ID, blocks uint64) (vol.Chunks, error) {
	s.waits(1, false)
	chunks, err := askChunks(s.ctx, s.link, wire.Forgotten, id, nil)
	if errors.Is(err, link.ErrAbsent) {
		err = nil
	}
	s.waits(-1, err == nil)
	return existing(chunks, blocks), err
}

// expectAgain adds chunks that are copied once more to the work.
func (s *resync) expectAgain(chunks vol.Chunks) {
	s.chunkWork = chunkBytes
	s.expect(int64(chunks.Count()) * chunkBytes)
}

// copyForgotten copies the chunks that the replica's copy has forgotten.
func (s *resync) copyForgotten(c Copy) error {
	chunks, err := s.forgotten(s.v.id, c.Blocks())
	if err != nil {
		return err
	}
	s.expectAgain(chunks)
	s.rest.compares(chunks, c.Blocks())
	return s.copyChunks(c, chunks, true)
}

// takeForgotten decodes a call of Forgotten, and has it answered.
func (n *Node) takeForgotten(l *link.Link, h wire.Header, meta []byte) error {
	return n.answerChunks(l, h, meta, func(id vol.ID) (vol.Chunks, error) { return n.pool.Forgotten(n.ctx, id) })
}
