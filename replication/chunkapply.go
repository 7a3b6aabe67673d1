package replication

import (
	"context"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// apply makes a chunk equal to the owner's and returns the digest of the chunk as it is stored now. The
// owner's lock keeps live operations out of the chunk. After success nothing refers to data any more.
//
// The operations go to target: the copy, or a snapshot that is being forged. relaxed operations are
// answered when they are written, before they are flushed. Nothing relies on them before SyncEnd or
// SnapSeal, which are durable themselves and so make them durable first (Y9). In M3 the copy stays in
// sync, so there each change must be as durable as the data that it replaces.
func (f *filling) apply(ctx context.Context, c chunked, blocks uint64, target vol.ID, relaxed bool, meta,
	data []byte) ([]byte, error) {
	sc, err := wire.DecodeSyncChunk(meta, data)
	if err != nil {
		return nil, err
	}
	have, start, err := chunkFingerprints(ctx, c, blocks, sc.Chunk, len(sc.Fingerprints))
	if err != nil {
		return nil, err
	}
	works, err := f.chunkWorks(ctx, c, &sc, have, start, target)
	if err == nil {
		for _, w := range works {
			w.op.Relaxed = relaxed
		}
		works, err = f.storeAhead(ctx, c, &sc, works)
	}
	if err != nil {
		for _, w := range works {
			w.unpin(f.pool)
		}
		return nil, err
	}
	if err := f.aside.store(ctx, works, f.missed.allSent); err != nil {
		return nil, err
	}
	if err := c.Fingerprints(ctx, start, have); err != nil {
		return nil, err
	}
	d := chunkDigest(have)
	return d[:], nil
}

// chunked is the target of a chunk: a copy, or a snapshot that is being forged.
type chunked interface {
	fingerprinted
	Expect(blocks []vol.BlockNo)
	ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error
	PinAt(block vol.BlockNo, fp *dedup.Fingerprint) (lsfs.BID, bool)
}

// storeAhead stores all works but the last if the chunk's version goes down, and returns the works that are left. They
// still hold pins after an error.
//
// The version goes down if the replica had moved beyond the common point and the owner had not. With the lower version
// and only a part of the content, no later resync would look at the chunk again (Y1). So only the last work carries the
// lower version, and it waits for the others: one of them may find no room. The log keeps their order if power is lost
// (Y9).
func (f *filling) storeAhead(ctx context.Context, c chunked, sc *wire.SyncChunk, works []*work) ([]*work, error) {
	var have [1]vol.Seq
	last := len(works) - 1
	if err := c.ChunkVersions(ctx, sc.Chunk, have[:]); err != nil || last < 1 || have[0] <= sc.Version {
		return works, err
	}
	for _, w := range works[:last] {
		w.op.ID.Seq = have[0]
	}
	return works[last:], f.aside.store(ctx, works[:last], f.missed.allSent)
}

// chunkWorks builds the operations that make a chunk equal to sc, one for each run of different blocks.
// The first block is always included, so that the chunk's version moves even when no block differs. After
// an error the works still hold pins.
func (f *filling) chunkWorks(ctx context.Context, c chunked, sc *wire.SyncChunk, have []dedup.Fingerprint,
	start vol.BlockNo, target vol.ID) (works []*work, err error) {
	sent, err := sentBlocks(sc)
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(have); {
		if i > 0 && have[i] == sc.Fingerprints[i] {
			i++
			continue
		}
		j := i + 1
		for j < len(have) && j-i < partBytes/blockSize && have[j] != sc.Fingerprints[j] {
			j++
		}
		w := f.aside.work(target, sc.Version, start+vol.BlockNo(i), j-i)
		w.op.Blocks, w.op.Pinned = make([]dedup.Block, 0, j-i), make([]lsfs.BID, 0, j-i)
		works = append(works, w)
		for ; i < j; i++ {
			b, pinned, held := f.placed(ctx, c, start+vol.BlockNo(i), &have[i], &sc.Fingerprints[i], sent[i])
			if !held {
				return works, link.ErrAgain
			}
			w.op.Blocks = append(w.op.Blocks, b)
			w.op.Pinned = append(w.op.Pinned, pinned)
		}
	}
	return works, nil
}

// placed is content for a block where the replica has the fingerprint have. If that is equal already, the
// block keeps its local data, because the owner may have lost the block.
func (f *filling) placed(ctx context.Context, c chunked, at vol.BlockNo, have, want *dedup.Fingerprint,
	sent *dedup.Block) (b dedup.Block, pinned lsfs.BID, held bool) {
	if *have != *want || *want == (dedup.Fingerprint{}) {
		return f.content(ctx, want, sent)
	}
	pinned, held = c.PinAt(at, want)
	return dedup.Block{Fingerprint: *want, Encoding: dedup.Raw}, pinned, held
}

// content returns a block as an operation takes it: with the content that was sent, or as a reference to an equal
// block in the pool. held is false if live operations have overwritten the last such block since the comparison.
func (f *filling) content(ctx context.Context, fp *dedup.Fingerprint, sent *dedup.Block) (b dedup.Block,
	pinned lsfs.BID, held bool) {
	switch {
	case *fp == (dedup.Fingerprint{}):
		return dedup.Block{}, 0, true
	case sent != nil:
		return *sent, 0, true
	}
	pinned, held = f.pool.Recall(ctx, fp)
	return dedup.Block{Fingerprint: *fp, Encoding: dedup.Raw}, pinned, held
}
