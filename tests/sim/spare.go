package sim

import (
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// Without floods the last chunk of each volume has no registers, so a host can replace it as a whole. Nobody knows what
// it should hold, and a command there may end in any way. It must only be equal in all copies and their snapshots (I7).
const (
	chunkBytes = wire.ChunkBlocks * blockBytes
	spareChunk = volumeBlocks/wire.ChunkBlocks - 1
)

// stepSpare changes the spare chunk of a volume.
func (c *client) stepSpare(v int) {
	from := 1 + c.r.n(c.w.volumes())
	switch {
	case !c.w.grown(v) || !c.w.grown(from):
	case c.r.chance(0.3):
		c.writeSpare(v, c.r.n(wire.ChunkBlocks), c.content())
	default:
		c.cloneToSpare(v, from, c.r.n(spareChunk+1))
	}
}

// cloneToSpare clones a chunk of the volume from.
func (c *client) cloneToSpare(v, from, chunk int) {
	_, _ = c.do(vol.ID(v), func() *replication.Request {
		return &replication.Request{Op: replication.OpClone, Off: spareChunk * chunkBytes, Len: chunkBytes,
			Source: vol.ID(from), SourceOff: uint64(chunk) * chunkBytes}
	})
}

func (c *client) writeSpare(v, block int, data []byte) {
	_, _ = c.do(vol.ID(v), func() *replication.Request {
		return &replication.Request{Op: replication.OpWrite, Off: spareChunk*chunkBytes + uint64(block)*blockBytes,
			Len: blockBytes, Data: data}
	})
}
