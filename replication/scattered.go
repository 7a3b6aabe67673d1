package replication

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// scattered sends blocks ahead of their chunks, in the order of the owner's rotating disks (Y14). It only saves time:
// the chunks are compared and copied afterwards. So a block that cannot be read or sent is skipped.
type scattered struct {
	s *resync
	origin
	size    uint64 // of the source, in blocks
	tour    *tour.Tour
	done    atomic.Int64 // its part of the resync's progress
	refused atomic.Int32 // parcels in a row
}

const (
	// surveyedChunks are surveyed side by side, and then join the tour in their order.
	surveyedChunks = 128
	// After refusedMax parcels in a row the rest is left to the chunks: the replica has lost its list of the stream.
	refusedMax = 2 * sentChunks
	// Of the work for a block, these parts are done when it is surveyed and sent. Its chunk has the rest.
	surveyedWork, sentWork = blockSize / 16, blockSize * 7 / 8
)

// sendScattered sends the scattered blocks of chunks that are about to be copied. size counts the source's blocks. It
// skips the chunks before *toured, and moves that mark as it goes on.
func (s *resync) sendScattered(from origin, size uint64, chunks vol.Chunks, toured *uint32) (err error) {
	rest := existing(chunks, size).Within(vol.Chunks{{First: *toured, End: math.MaxUint32}})
	if len(rest) == 0 {
		return nil
	}
	x := scattered{s: s, origin: from, size: size, tour: from.source.Tour()}
	if x.tour == nil {
		return nil
	}
	left := rest.Count()
	for part := range rest.Parts(surveyedChunks) {
		some := slices.Collect(part.All())
		left -= len(some)
		if err = x.survey(some); err == nil && (s.tours.ends(x.tour, len(some)*wire.ChunkBlocks) || left == 0) {
			err = s.eachParcel(x.tour.Take(wire.ChunkBlocks), x.send)
		}
		if err != nil {
			break
		}
		if x.tour.Empty() {
			*toured = some[len(some)-1] + 1
		}
	}
	s.chunkWork -= x.done.Load() / int64(chunks.Count())
	if errors.Is(err, link.ErrAgain) {
		return nil
	}
	return err
}

// spotted are blocks of a chunk, and where they are stored.
type spotted struct {
	blocks []vol.BlockNo
	spots  []tour.Spot
}

// survey finds the scattered chunks, and adds the blocks that the replica lacks to the tour. It includes blocks on
// flash, which may move to a rotating disk before their chunk is copied.
func (x *scattered) survey(chunks []uint32) error {
	lacking := make([]spotted, len(chunks))
	g, ctx := errgroup.WithContext(x.s.ctx)
	g.SetLimit(sentChunks)
	for i := 0; i < len(chunks) && ctx.Err() == nil; i++ {
		all := spotted{blocks: make([]vol.BlockNo, 0, wire.ChunkBlocks)}
		for b, end := chunkRange(chunks[i], x.size); b < end; b++ {
			all.blocks = append(all.blocks, b)
		}
		if all.spots = x.tour.Locate(all.blocks); tour.Scattered(all.spots) {
			g.Go(func() (err error) {
				lacking[i], err = x.lacks(chunks[i], all)
				return err
			})
		}
	}
	if err := cmp.Or(g.Wait(), x.s.ctx.Err()); err != nil {
		return err
	}
	for _, l := range lacking {
		x.tour.Add(l.blocks, l.spots)
		x.advance(len(l.blocks) * surveyedWork)
	}
	return nil
}

// lacks asks the replica which blocks of a chunk it has nowhere.
func (x *scattered) lacks(chunk uint32, all spotted) (lacking spotted, err error) {
	s := x.s
	leave, err := s.lane.enter(s.ctx, 0)
	if err != nil {
		return lacking, err
	}
	defer leave()
	sc := wire.SyncChunk{Chunk: chunk, Fingerprints: make([]dedup.Fingerprint, len(all.blocks))}
	if x.source.Fingerprints(s.ctx, all.blocks[0], sc.Fingerprints) != nil {
		return lacking, nil // copying the chunk meets the cause
	}
	index, err := s.lacking(x.method(wire.SyncCompare, wire.SnapCompare), wire.AppendSyncChunk(x.begin(nil), &sc),
		nil, len(all.blocks))
	for _, i := range index {
		lacking.blocks, lacking.spots = append(lacking.blocks, all.blocks[i]), append(lacking.spots, all.spots[i])
	}
	return lacking, err
}

// send sends a parcel.
func (x *scattered) send(blocks []vol.BlockNo) error {
	switch err := x.s.sendParcel(x.origin, blocks); {
	case err == nil:
		x.refused.Store(0)
		x.advance(len(blocks) * sentWork)
	case unread(err):
	case !errors.Is(err, link.ErrAgain) || refusedMax <= x.refused.Add(1):
		return err
	}
	return nil
}

func (x *scattered) advance(bytes int) {
	x.done.Add(int64(bytes))
	x.s.advance(int64(bytes))
}
