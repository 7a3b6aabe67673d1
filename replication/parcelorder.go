package replication

import (
	"cmp"
	"iter"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// orderedBlocks is how many missed blocks are put in the order of the log at a time. They take 24 bytes each, so
// resyncs share them as they share their chunks.
const orderedBlocks = 1 << 20

// parcelsOf returns the listed blocks in parcels, in the order in which they are stored: hosts wrote them one after the
// other, so one read brings a whole parcel, wherever its blocks are in the volume. Blocks that are scattered on
// rotating disks wait for a tour (Y14).
func (s *resync) parcelsOf(source chunkSource, list []chunkBlocks) iter.Seq[[]vol.BlockNo] {
	return func(yield func([]vol.BlockNo) bool) {
		t := source.Tour()
		if t == nil {
			s.tours.most = longTour // nothing is collected
		}
		for len(list) > 0 && s.ctx.Err() == nil {
			var blocks []vol.BlockNo
			most := min(share(orderedBlocks, resyncsAtOnce, s.v.node.resyncs.active.Load()), s.tours.most)
			for ; len(list) > 0 && len(blocks) < most; list = list[1:] {
				blocks = list[0].blocks.list(list[0].chunk, blocks)
			}
			seen := len(blocks)
			if t != nil {
				blocks = t.AddScattered(blocks)
			}
			source.ByPlace(blocks)
			for part := range slices.Chunk(blocks, wire.ChunkBlocks) {
				if slices.Sort(part); !yield(part) {
					return
				}
			}
			if t == nil || !s.tours.ends(t, seen) && len(list) > 0 {
				continue
			}
			for part := range t.Take(wire.ChunkBlocks) {
				if !yield(part) {
					return
				}
			}
		}
	}
}

// parcelsAhead wait to be sent, in 2 MiB, so that the disks have work while the next blocks are sorted.
const parcelsAhead = 1024

// eachParcel calls send for the blocks of parcels, side by side, until one call fails.
func (s *resync) eachParcel(parcels iter.Seq[[]vol.BlockNo], send func(blocks []vol.BlockNo) error) error {
	g, ctx := errgroup.WithContext(s.ctx)
	g.SetLimit(sentChunks)
	sorted := make(chan []vol.BlockNo, parcelsAhead)
	go func() {
		defer close(sorted)
		for blocks := range parcels {
			if ctx.Err() != nil {
				break
			}
			sorted <- blocks
		}
	}()
	for blocks := range sorted { // to the end, which is that of the goroutine
		if ctx.Err() == nil {
			g.Go(func() error { return send(blocks) })
		}
	}
	return cmp.Or(g.Wait(), s.ctx.Err()) // a cancelled ctx leaves blocks that were not sent
}
