package replication

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// A node that has lost a disk asks where another node stores the blocks, and fetches them in that order. This file has
// both sides.

// Spots asks the node from which Intact gets the blocks. It is the store's lsfs.DonorSpots.
func (n *Node) Spots(ctx context.Context, id vol.ID, blocks []vol.BlockNo) (spots []tour.Spot) {
	meta := binary.LittleEndian.AppendUint64(wire.AppendPlaces(nil, blocks), uint64(id))
	for _, l := range n.donors() {
		rep, err := l.Call(wire.Header{}, wire.Spots, meta, nil, ctx.Done())
		if err != nil {
			continue
		}
		if len(rep.Meta) != 8*len(blocks) {
			return nil
		}
		for i := range blocks {
			spots = append(spots, tour.Spot(binary.LittleEndian.Uint64(rep.Meta[8*i:])))
		}
		return spots
	}
	return nil
}

// takeSpots decodes a call of Spots, and has it answered.
func (n *Node) takeSpots(l *link.Link, h wire.Header, meta []byte) error {
	blocks, rest, err := wire.DecodePlaces(meta)
	if err != nil {
		return err
	}
	if len(rest) != 8 {
		return fmt.Errorf("%w: id of %d bytes", wire.ErrFrame, len(rest))
	}
	id := vol.ID(binary.LittleEndian.Uint64(rest))
	n.spawn(func() {
		source := n.sourceOf(id)
		if source == nil {
			l.ReplyError(h, link.ErrAbsent)
			return
		}
		var out []byte
		if t := source.Tour(); t != nil {
			for _, spot := range t.Locate(blocks) {
				out = binary.LittleEndian.AppendUint64(out, uint64(spot))
			}
		}
		l.Reply(h, out, nil)
	})
	return nil
}
