package replication

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// takeFetch decodes a Fetch, and has it answered.
func (n *Node) takeFetch(l *link.Link, h wire.Header, meta, data []byte) (err error) {
	if len(meta) != len(dedup.Fingerprint{}) {
		return fmt.Errorf("%w: fingerprint of %d bytes", wire.ErrFrame, len(meta))
	}
	fp := dedup.Fingerprint(meta)
	var index []uint32
	if len(data) > 0 {
		if index, err = wire.DecodeIndex(data); err != nil {
			return err
		}
	}
	n.spawn(func() { n.serveFetch(l, h, fp, index) })
	return nil
}

// serveFetch sends blocks for another node's repair, when it is their turn.
func (n *Node) serveFetch(l *link.Link, h wire.Header, fp dedup.Fingerprint, index []uint32) {
	var gate *fetchGate
	if urgentBlocks < len(index) {
		gate = &n.fetches.serving
	}
	gate.pass(n.ctx, len(index), func() int { return n.answerFetch(l, h, fp, index) })
}

// answerFetch sends the blocks of index, or without one the block of fp. It returns their bytes.
func (n *Node) answerFetch(l *link.Link, h wire.Header, fp dedup.Fingerprint, index []uint32) (bytes int) {
	id, start := vol.ID(h.Volume), vol.BlockNo(h.Epoch-1)
	blocks, err := make([]dedup.Block, 1), error(nil)
	if index != nil {
		blocks, err = n.storedAt(id, start, index)
	} else {
		index = []uint32{0}
		blocks[0], err = n.pool.ReadFingerprint(n.ctx, &fp, make([]byte, blockSize))
		if errors.Is(err, lsfs.ErrNotFound) && h.Epoch > 0 {
			blocks[0], err = n.intactAt(id, start, fp)
		}
	}
	if err != nil {
		l.ReplyError(h, err)
		return 0
	}
	if meta, data := wire.ContentParts(index, blocks); len(index) <= urgentBlocks {
		l.Reply(h, meta, data)
	} else {
		l.ReplyAfterBacklog(h, meta, data)
	}
	for i := range blocks {
		bytes += len(blocks[i].Data)
	}
	return bytes
}

// sourceOf returns a replica or snapshot of this node, or nil.
func (n *Node) sourceOf(id vol.ID) chunkSource {
	if c := n.pool.Copy(id); c != nil {
		return c
	}
	return n.pool.Snapshot(id)
}

// storedAt reads blocks from a replica or snapshot here.
func (n *Node) storedAt(id vol.ID, start vol.BlockNo, index []uint32) ([]dedup.Block, error) {
	source := n.sourceOf(id)
	if source == nil {
		return nil, lsfs.ErrNotFound
	}
	blocks := make([]dedup.Block, len(index))
	return blocks, source.ReadChosen(n.ctx, start, index, blocks, make([]byte, len(index)*blockSize))
}

// intactAt reads a block from its place here, and returns it if the fingerprint is the right one.
func (n *Node) intactAt(id vol.ID, block vol.BlockNo, fp dedup.Fingerprint) (dedup.Block, error) {
	one, err := n.storedAt(id, block, []uint32{0})
	if err != nil {
		return dedup.Block{}, err
	}
	if c := n.pool.Copy(id); fp == anyContent && c != nil && !c.Meta().Inconsistent {
		return one[0], nil
	}
	if one[0].Fingerprint != fp || one[0].Encoding == dedup.Zero {
		return dedup.Block{}, lsfs.ErrNotFound
	}
	return one[0], nil
}
