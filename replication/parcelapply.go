package replication

import (
	"context"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// places decodes blocks in any places.
func places(meta, data []byte) (at []vol.BlockNo, sc wire.SyncChunk, err error) {
	at, meta, err = wire.DecodePlaces(meta)
	if err == nil {
		sc, err = wire.DecodeSyncChunk(meta, data)
	}
	if err == nil && len(at) != len(sc.Fingerprints) {
		err = fmt.Errorf("%w: %d fingerprints for %d blocks", wire.ErrFrame, len(sc.Fingerprints), len(at))
	}
	return at, sc, err
}

// fingerprintsAt reads which fingerprints a copy has in some places. Where sent has the content it does not look, and
// returns unreadable: this node asked for the content because it differs. A lost block (Y8) has none, and the copy may
// have it.
func fingerprintsAt(ctx context.Context, c fingerprinted, at []vol.BlockNo,
	sent *[wire.ChunkBlocks]*dedup.Block) ([]dedup.Fingerprint, error) {
	have := make([]dedup.Fingerprint, len(at))
	came := func(i int) bool { return sent[i] != nil && !isLost(sent[i]) }
	for i := 0; i < len(at); {
		if came(i) {
			have[i] = unreadable
			i++
			continue
		}
		j := i + 1
		for j < len(at) && !came(j) && at[j] == at[j-1]+1 {
			j++
		}
		if err := c.Fingerprints(ctx, at[i], have[i:j]); damaged(err) {
			for ; i < j; i++ {
				have[i] = unreadable
			}
		} else if err != nil {
			return nil, err
		}
		i = j
	}
	return have, nil
}

// comparePlaces is compareChunk for blocks in any places.
func (f *filling) comparePlaces(ctx context.Context, c chunked, meta []byte) (need []byte, unread bool, err error) {
	at, sc, err := places(meta, nil)
	if err != nil {
		return nil, false, err
	}
	c.Expect(at)
	have, err := fingerprintsAt(ctx, c, at, &[wire.ChunkBlocks]*dedup.Block{})
	if err != nil {
		return nil, false, err
	}
	return f.lacks(ctx, sc.Fingerprints, have), slices.Contains(have, unreadable), nil
}

// unpacked is a parcel as the replica has it.
type unpacked struct {
	at   []vol.BlockNo
	sc   wire.SyncChunk
	sent [wire.ChunkBlocks]*dedup.Block // by index of at
	have []dedup.Fingerprint            // what the target has there
}

// unpack decodes a parcel for a copy or a snapshot.
func unpack(ctx context.Context, c fingerprinted, meta, data []byte) (p *unpacked, err error) {
	p = &unpacked{}
	if p.at, p.sc, err = places(meta, data); err != nil {
		return nil, err
	}
	if p.sent, err = sentBlocks(&p.sc); err != nil {
		return nil, err
	}
	p.have, err = fingerprintsAt(ctx, c, p.at, &p.sent)
	return p, err
}

// forgePlaces stores blocks in a snapshot that is being forged. No stream changes it.
func (f *filling) forgePlaces(ctx context.Context, x SnapshotCopy, meta, data []byte) error {
	p, err := unpack(ctx, x, meta, data)
	if err != nil {
		return err
	}
	works, err := f.placeWorks(ctx, x, x.ID(), p, p.due(make([]bool, len(p.at))))
	if err != nil {
		return err
	}
	return f.aside.store(ctx, works, f.missed.allSent)
}

// applyPlaces stores blocks that this replica missed (Y11). The owner has read them without a lock. A block that the
// live stream has changed since it began keeps what the stream brought: that is as new as what was sent, or newer.
func (f *filling) applyPlaces(ctx context.Context, c Copy, meta, data []byte) error {
	p, err := unpack(ctx, c, meta, data)
	if err != nil {
		return err
	}
	brought := make([]bool, len(p.at)) // by the stream
	for {
		works, err := f.placeWorks(ctx, c, f.id, p, p.due(brought))
		if err != nil {
			return err
		}
		var newer, sure bool
		err = f.aside.store(ctx, works, func() bool {
			newer, sure = f.missed.keep(p.at, brought)
			for _, w := range works {
				// Above the common point, so that a resync which breaks off leaves a trace here (Y1), and not below
				// what the stream has brought.
				w.op.ID.Seq = f.missed.recent.last
			}
			return sure && !newer
		})
		if !sure {
			return link.ErrAgain // the owner compares these chunks
		}
		if !newer {
			return err
		}
	}
}

// due returns which blocks have to be stored: those that differ, and the first one of each chunk, so that the chunk's
// version moves even when no block differs. The owner has changed the chunk since the common point, and maybe changed
// it back. A snapshot or a third copy may have what it held in between, and only the version tells (Y1). Blocks that
// the stream has brought are left out: the stream has moved the version.
func (p *unpacked) due(brought []bool) []bool {
	store := make([]bool, len(p.at))
	moved := ^vol.BlockNo(0) // the last chunk whose version moves
	for i, b := range p.at {
		if !brought[i] {
			chunk := b / wire.ChunkBlocks
			store[i] = p.have[i] != p.sc.Fingerprints[i] || chunk != moved
			moved = chunk
		}
	}
	return store
}

// placeWorks builds an operation for each run of blocks that are to be stored in target, which is c. They are
// relaxed as in apply: the copy is mixed until SyncEnd, and a snapshot counts from SnapSeal on (Y9).
func (f *filling) placeWorks(ctx context.Context, c chunked, target vol.ID, p *unpacked,
	store []bool) (works []*work, err error) {
	at := p.at
	blocks, pins := make([]dedup.Block, len(at)), make([]lsfs.BID, len(at)) // of all works
	for i := 0; i < len(at); {
		if !store[i] {
			i++
			continue
		}
		j := i + 1
		for j < len(at) && store[j] && at[j] == at[j-1]+1 && at[j]%wire.ChunkBlocks != 0 && j-i < partBytes/blockSize {
			j++
		}
		w := f.aside.work(target, p.sc.Version, at[i], j-i)
		w.op.Blocks, w.op.Pinned, w.op.Relaxed = blocks[i:i:j], pins[i:i:j], true
		works = append(works, w)
		for ; i < j; i++ {
			b, pinned, held := f.placed(ctx, c, at[i], &p.have[i], &p.sc.Fingerprints[i], p.sent[i])
			if !held {
				for _, w := range works {
					w.unpin(f.pool)
				}
				return nil, link.ErrAgain
			}
			w.op.Blocks, w.op.Pinned = append(w.op.Blocks, b), append(w.op.Pinned, pinned)
		}
	}
	return works, nil
}
