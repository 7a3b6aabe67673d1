package replication

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// filling is the replica's side of a resync (rules Y): it answers the calls by which an owner makes this node's copy,
// and its snapshots, equal to its own.
type filling struct {
	site
	of        filledVolume
	aside     aside
	fallbacks *fallbacks
	missed    *missed
	outgrown  atomic.Bool // an attempt has found no room since the copy was last whole (Y15)

	// A call that changes the copy holds mu shared across its I/O; begin takes it exclusively. mu is
	// taken before all other locks.
	mu      sync.RWMutex
	attempt atomic.Uint64 // changed under mu
	from    vol.OpID      // operation after which changed chunks are compared; changed and read in hush
}

// filledVolume is what filling needs of the volume.
type filledVolume interface {
	localCopy() Copy
	// allows returns an error for calls of an epoch that is over (W2).
	allows(epoch vol.Epoch, m wire.Method) error
	// hush stops the stream, waits until everything received before is durable, calls f, and lets the
	// stream continue.
	hush(f func(c Copy) error) error
	// mixed marks the copy as a mixture of old and new. whole marks it as complete again, at the
	// owner's position pos if that is not nil.
	mixed()
	whole(pos *wire.Position)
}

// begin starts a new attempt to make this replica equal. Calls of earlier attempts have ended when
// begin returns, or are refused from then on. The owner of an earlier attempt no longer holds ranges
// for it, so a chunk that was read then must not replace newer data from the stream (Y4).
func (f *filling) begin() {
	f.mu.Lock()
	f.attempt.Add(1)
	f.mu.Unlock()
}

var errSuperseded = errors.New("a later attempt to fill the replica has begun")

// start begins a resync on the replica. It takes a fallback and marks the copy inconsistent if its
// content is about to be mixed (Y2); in M3 it notes only that the change has begun. It returns the
// chunks that have changed here since the common point (Y1).
func (f *filling) start(meta []byte) (out, list []byte, err error) {
	if len(meta) < 1 {
		return nil, nil, wire.ErrFrame
	}
	from, err := wire.DecodeOpID(meta[:len(meta)-1])
	if err != nil {
		return nil, nil, err
	}
	mode := meta[len(meta)-1]
	full := mode == syncFull
	f.begin()
	// An earlier attempt may have left a snapshot half forged. It is of no use, and this attempt may need its room.
	if err := f.dropSnapshots(f.ctx, f.pool.Forgeries(f.id)...); err != nil {
		return nil, nil, err
	}
	f.missed.disturbed.Store(true)
	err = f.of.hush(func(c Copy) error {
		m := c.Meta()
		from = since(from, m.Inconsistent, m.SyncFrom)
		chunks, err := c.ChangedChunks(f.ctx, from.Seq)
		if err != nil {
			return err
		}
		kept := m.Inconsistent || f.fallbacks.halfway(m) != nil
		if !kept && (full || mode == syncWhole || replaced(chunks, c.Blocks())) {
			f.fallbacks.keep(f.ctx, c)
		}
		m.Inconsistent, m.SyncFrom = m.Inconsistent || full, from
		if err := c.SetMeta(f.ctx, m); err != nil {
			return err
		}
		f.from = m.SyncFrom
		if full {
			f.of.mixed()
		}
		list = appendChunks(chunks, wire.MaxData)
		return nil
	})
	return nil, list, err
}

// compareChunk returns the blocks of a chunk, of the copy or of a snapshot, that this node needs from
// the owner: neither the chunk nor any other block in the pool has their content. unread: some metadata
// of the chunk cannot be read.
func (f *filling) compareChunk(ctx context.Context, c fingerprinted, blocks uint64,
	meta []byte) (need []byte, unread bool, err error) {
	sc, err := wire.DecodeSyncChunk(meta, nil)
	if err != nil {
		return nil, false, err
	}
	have, _, err := chunkFingerprints(ctx, c, blocks, sc.Chunk, len(sc.Fingerprints))
	if err != nil {
		return nil, false, err
	}
	return f.lacks(ctx, sc.Fingerprints, have), slices.Contains(have, unreadable), nil
}

// lacks encodes the index of those fingerprints in want whose content is neither in its place nor anywhere else in
// the pool. It names each content once.
func (f *filling) lacks(ctx context.Context, want, have []dedup.Fingerprint) []byte {
	var missing []uint32
	for i := range want {
		fp := &want[i]
		if have[i] == *fp || *fp == (dedup.Fingerprint{}) {
			continue
		}
		if id, held := f.pool.Recall(ctx, fp); held {
			f.pool.Unpin(id)
			continue
		}
		missing = append(missing, uint32(i))
	}
	return wire.AppendNeed(nil, wire.Header{}, firstOfEach(missing, want))[wire.HeaderLen:]
}

// replace stores the operations that build makes for whole chunks, and returns these chunks. With live, it leaves out
// the chunks that the stream has changed.
func (f *filling) replace(chunks vol.Chunks, live bool, build func(vol.Chunks) []*work) (vol.Chunks, error) {
	for {
		asked := chunks.Count()
		err := f.aside.store(f.ctx, build(chunks), func() bool {
			if live {
				chunks = f.missed.untouched(chunks)
			}
			return chunks.Count() == asked
		})
		if chunks.Count() == asked {
			return chunks, err
		}
	}
}

// compareAll makes the owner compare the whole copy, unless it does so already. An unreadable metadata
// page leads to other chunks as well, and damage is rarely alone.
func (f *filling) compareAll() error {
	return f.of.hush(func(c Copy) error {
		m := c.Meta()
		if !m.Inconsistent || m.SyncFrom == (vol.OpID{}) {
			return nil
		}
		m.SyncFrom = vol.OpID{}
		if err := c.SetMeta(f.ctx, m); err != nil {
			return err
		}
		return errUnread
	})
}

var (
	errUnread    = errors.New("metadata of the replica cannot be read: all of it is compared")
	errForgotten = errors.New("metadata of the replica cannot be read: some chunks are copied again")
)

// end marks the replica as consistent again. After M3 it also takes over the owner's position.
func (f *filling) end(meta []byte) error {
	if len(meta) < 1 {
		return wire.ErrFrame
	}
	pos, err := wire.DecodePosition(meta[:len(meta)-1])
	if err != nil {
		return err
	}
	full := meta[len(meta)-1] == syncFull
	err = f.of.hush(func(c Copy) error {
		m := c.Meta()
		if full && m.SyncFrom != f.from {
			return errUnread // the stream met metadata that nobody had compared
		}
		if chunks, err := f.pool.Forgotten(f.ctx, f.id); err != nil || len(chunks) > 0 {
			return cmp.Or(err, errForgotten)
		}
		m.Inconsistent, m.SyncFrom = false, vol.OpID{}
		if !full {
			m.Durable, m.EpochLog, m.State = pos.Durable, pos.EpochLog, pos.State
		}
		if err := c.SetMeta(f.ctx, m); err != nil {
			return err
		}
		if full {
			f.of.whole(nil)
		} else {
			f.of.whole(&pos)
		}
		return nil
	})
	if err == nil {
		f.fallbacks.drop()
		f.outgrown.Store(false)
	}
	return err
}

// serveDigests answers with the digests of a run of chunks, of a copy or a snapshot.
func serveDigests(ctx context.Context, c fingerprinted, blocks uint64, meta []byte) ([]byte, error) {
	if len(meta) != 8 {
		return nil, wire.ErrFrame
	}
	first, count := binary.LittleEndian.Uint32(meta), binary.LittleEndian.Uint32(meta[4:])
	if count > checkChunks {
		return nil, errors.New("too many chunks at a time")
	}
	return digestsOf(ctx, c, blocks, first, count)
}

// stateSum returns the name of the ordered state in a copy and the digest of its value.
func stateSum(c Copy) ([]byte, error) {
	if c == nil {
		return nil, link.ErrAbsent
	}
	s := parseState(c.Meta().State)
	sum := sha256.Sum256(s.value)
	return append(wire.AppendOpID(nil, s.id), sum[:]...), nil
}

// Modes of SyncStart and SyncEnd, after the OpID in their meta part.
const (
	syncLevel = 0 // in M3: the replica stays in sync; only unacknowledged operations are added or removed
	syncFull  = 1 // the replica is not in sync, and inconsistent until the end
	syncWhole = 2 // like syncLevel, but every chunk has changed since the common point
)
