package sim

import (
	"context"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/tour"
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

// Tour has all blocks anywhere on two rotating disks and on flash, every other time. It is full at once.
func (c *localCopy) Tour() *tour.Tour {
	random := c.s.w.storeRandom
	if random.chance(0.5) {
		return nil
	}
	return tour.New(func(blocks []vol.BlockNo) []tour.Spot {
		spots := make([]tour.Spot, len(blocks))
		for i := range spots {
			spots[i] = tour.At(uint16(random.n(3)), uint64(random.n(1<<16)))
		}
		return spots
	}, 1)
}

// ByPlace puts blocks into any order: nothing may depend on it.
func (c *localCopy) ByPlace(blocks []vol.BlockNo) {
	for i := range blocks {
		k := c.s.w.storeRandom.n(i + 1)
		blocks[i], blocks[k] = blocks[k], blocks[i]
	}
}
