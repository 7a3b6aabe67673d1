package replication

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// serveSnapshots answers the calls about the snapshots of a volume.
func (f *filling) serveSnapshots(ctx context.Context, method wire.Method, meta,
	data []byte) (out, list []byte, err error) {
	pool := f.pool
	switch method {
	case wire.SnapList:
		return nil, f.snapshotList(), nil
	case wire.SnapDrop:
		if len(data)%8 != 0 {
			return nil, nil, wire.ErrFrame
		}
		for ; len(data) > 0; data = data[8:] {
			id := vol.ID(binary.LittleEndian.Uint64(data))
			if err := f.dropSnapshots(ctx, pool.Snapshot(id), pool.Forged(id)); err != nil {
				return nil, nil, err
			}
		}
		return nil, nil, nil
	case wire.SnapForge:
		b, err := wire.DecodeForge(meta)
		if err != nil {
			return nil, nil, err
		}
		return nil, nil, f.beginForge(ctx, b)
	case wire.SnapSeal:
		id, point, err := wire.DecodeSeal(meta)
		if err != nil {
			return nil, nil, err
		}
		if _, err := f.forged(vol.ID(id)); err != nil {
			return nil, nil, err
		}
		return nil, nil, pool.SealSnapshot(ctx, vol.ID(id), point)
	}
	if len(meta) < 8 {
		return nil, nil, wire.ErrFrame
	}
	id, meta := vol.ID(binary.LittleEndian.Uint64(meta)), meta[8:]
	if method == wire.SnapDigests {
		x := pool.Snapshot(id)
		if x == nil || x.Volume() != f.id {
			return nil, nil, link.ErrAbsent
		}
		if out, err = serveDigests(ctx, x, x.Blocks(), meta); errors.Is(err, lsfs.ErrNoVolume) {
			err = link.ErrAbsent // deleted meanwhile
		}
		return out, nil, err
	}
	x, err := f.forged(id)
	if err != nil {
		return nil, nil, err
	}
	switch method {
	case wire.SnapCompare:
		out, _, err = f.compareChunk(ctx, x, x.Blocks(), meta)
	case wire.SnapMissedCompare:
		var unread bool
		if out, unread, err = f.comparePlaces(ctx, x, meta); unread {
			err = link.ErrAgain // the owner compares whole chunks
		}
	case wire.SnapMissedApply:
		err = f.forgePlaces(ctx, x, meta, data)
	default:
		out, err = f.apply(ctx, x, x.Blocks(), id, true, meta, data)
	}
	return out, nil, err
}

// snapshotList encodes the list of the volume's snapshots.
func (f *filling) snapshotList() (list []byte) {
	for _, x := range snapshotsOf(f.pool, f.id) {
		list = wire.AppendSnapshot(list, &wire.SnapshotBody{ID: uint64(x.ID()), Point: x.Point(), Blocks: x.Blocks()})
	}
	return list
}

// forged returns a snapshot of this volume that is being forged.
func (f *filling) forged(id vol.ID) (SnapshotCopy, error) {
	x := f.pool.Forged(id)
	if x == nil || x.Volume() != f.id {
		return nil, link.ErrAbsent
	}
	return x, nil
}

func (f *filling) beginForge(ctx context.Context, b wire.ForgeBody) error {
	id, base, pool := vol.ID(b.ID), vol.ID(b.Base), f.pool
	if base != 0 && base != f.id {
		if x := pool.Snapshot(base); x == nil || x.Volume() != f.id {
			return link.ErrAbsent
		}
	}
	return pool.ForgeSnapshot(ctx, id, f.id, base, b.Blocks)
}

// dropSnapshots deletes snapshots of this volume, sealed or being forged.
func (f *filling) dropSnapshots(ctx context.Context, list ...SnapshotCopy) error {
	for _, x := range list {
		if x == nil || x.Volume() != f.id {
			continue
		}
		if err := dropSnapshot(ctx, f.pool, x.ID()); err != nil {
			return err
		}
	}
	return nil
}
