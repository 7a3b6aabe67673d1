package sim

import (
	"context"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

func (c *localCopy) ReadChosen(_ context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	c.s.ioWait()
	return c.with(func(v *diskVolume) error {
		for k, i := range index {
			no := start + vol.BlockNo(i)
			dst[k] = dedup.Block{}
			if x := v.at[no]; x != nil {
				if x.rotten {
					return &lsfs.CorruptError{BID: x.id, Volume: c.id, Block: no, Fingerprint: x.fp, What: "block"}
				}
				dst[k] = x.block(buf[k*dedup.BlockSize : (k+1)*dedup.BlockSize])
			}
		}
		return nil
	})
}

// Expect does nothing: all metadata is in memory.
func (c *localCopy) Expect([]vol.BlockNo) {}

// ByPlace puts blocks into any order: nothing may depend on it.
func (c *localCopy) ByPlace(blocks []vol.BlockNo) {
	for i := range blocks {
		k := c.s.w.storeRandom.n(i + 1)
		blocks[i], blocks[k] = blocks[k], blocks[i]
	}
}
