package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// forgery is the owner's side of forging one snapshot at a replica (Y7); forge.go has the other side. The snapshot
// begins as a base that the replica has: another snapshot, or the volume itself. The owner compares the difference
// between the two, and sends the contents that the replica's pool lacks.
type forgery struct {
	s    *resync
	c    Copy
	x    SnapshotCopy
	live bool    // hosts are served meanwhile
	had  vol.Seq // while live: the replica has had this operation before the forging begins
}

// byBlocks says whether single blocks may be sent in place of chunks. In M3 they are not: parcels give way to hosts.
func (f *forgery) byBlocks() bool { return f.live && f.s.v.node.sendSparse.Load() }

// make forges the snapshot, from the base that differs least: the snapshot before may be a day older, while the volume
// has moved on for minutes. older and younger are its neighbours at the replica, or nil.
func (f *forgery) make(older, younger SnapshotCopy) error {
	base, d, err := f.nearerOf(older, younger)
	if err != nil {
		return err
	}
	if base != nil && !f.volumeIsNearer(&d) {
		switch err := f.begin(base.ID()); {
		case err == nil:
			if f.byBlocks() {
				d.narrowByMaps(f.s.ctx, f.s.v.node.pool, base.ID(), f.x, base.Point().Before(f.x.Point()))
			}
			return f.fill(&d)
		case !errors.Is(err, link.ErrAbsent): // else the replica has just deleted the base: no record names it any more
			return err
		}
	}
	if err := f.begin(f.s.v.id); err != nil {
		return err
	}
	if d, err = f.fromBaseVolume(); err != nil {
		return err
	}
	return f.fill(&d)
}

// fromBaseVolume returns the difference from the volume as it was when the replica took it for the base.
func (f *forgery) fromBaseVolume() (difference, error) {
	s := f.s
	if !f.live {
		return f.fromVolume()
	}
	// Before we read the versions of our own copy, it must have the operations that the base has from the stream. It
	// must also have its size: after a rollback it is smaller for a while, and names no chunk behind its end (C7).
	if err := s.stored(); err != nil {
		return difference{}, err
	}
	if err := s.v.regrow(s.ctx, f.c); err != nil {
		return difference{}, err
	}
	d, err := f.fromVolume()
	if err == nil && f.byBlocks() {
		f.narrowByVolume(&d)
	}
	s.v.mu.Lock()
	rolledBack := s.v.owner.rolledBack > f.had
	s.v.mu.Unlock()
	if rolledBack { // the copy may have become smaller meanwhile, and only the replica knows the holes of the base
		all := allChunks(f.x.Blocks())
		d = difference{chunks: all.Without(holesAt(s.ctx, s.link, f.x.ID(), holesOf(s.ctx, f.x, all)))}
	}
	return d, err
}

// narrowByVolume is narrowByMaps for the volume, which moves on. Our map tells what the base has only in chunks that
// have not changed lately, so the versions are read after it.
func (f *forgery) narrowByVolume(d *difference) {
	if len(d.chunks) == 0 {
		return
	}
	exact := difference{chunks: d.chunks}
	exact.narrowByMaps(f.s.ctx, f.s.v.node.pool, f.s.v.id, f.x, false)
	moved, err := f.c.ChangedChunks(f.s.ctx, f.had)
	if err != nil {
		return
	}
	d.chunks = exact.chunks.Union(d.chunks.Within(moved))
	d.listed = append(slices.DeleteFunc(exact.listed, func(x chunkBlocks) bool { return moved.Has(x.chunk) }),
		d.listed...)
}

// nearerOf returns the neighbour that differs from the snapshot in fewer chunks, and these; nil: there is neither.
func (f *forgery) nearerOf(older, younger SnapshotCopy) (base SnapshotCopy, d difference, err error) {
	if older != nil {
		if d, err = f.changed(f.x, older.Point().Seq); err != nil {
			return nil, d, err
		}
	}
	if younger != nil {
		switch other, err := f.fromYounger(younger); {
		case errors.Is(err, lsfs.ErrNoVolume): // it was deleted meanwhile
		case err != nil:
			return nil, d, err
		case older == nil || other.chunks.Count() <= d.chunks.Count():
			return younger, other, nil
		}
	}
	return older, d, nil
}

// fromYounger returns the difference from a younger base as it is now.
func (f *forgery) fromYounger(base youngerBase) (difference, error) {
	d, err := f.changed(base, f.x.Point().Seq)
	d.chunks = d.chunks.Without(f.holesOfBoth(base, d.chunks))
	return d, err
}

// fromVolume returns the difference from the volume as it is now.
func (f *forgery) fromVolume() (difference, error) {
	point := f.x.Point().Seq
	d, err := f.changed(f.c, point)
	holes := f.holesOfBoth(f.c, d.chunks)
	if err == nil && f.live && len(holes) > 0 { // as in narrowByVolume
		var moved vol.Chunks
		moved, err = f.c.ChangedChunks(f.s.ctx, f.had)
		holes = holes.Without(moved)
	}
	d.chunks = d.chunks.Without(holes)
	if u := f.s.rest; err == nil && f.byBlocks() && u.away != nil && u.from <= point {
		d.narrowByList(&f.s.v.mu, &u.away.changed, f.x.Blocks())
	}
	return d, err
}

// narrowedBlocks is how many blocks of a chunk are expected to differ, before the maps have been compared.
const narrowedBlocks = 16

// work estimates how many blocks a difference has when it is narrowed down.
func (f *forgery) work(d *difference) int {
	if !f.byBlocks() {
		return d.blocks()
	}
	return d.blocks() - d.chunks.Count()*(wire.ChunkBlocks-narrowedBlocks)
}

// volumeIsNearer says whether the volume is less work than a snapshot that differs by d. After a rollback it may still
// be too small.
func (f *forgery) volumeIsNearer(d *difference) bool {
	if len(d.chunks) == 0 || f.c.Blocks() < f.x.Blocks() {
		return false
	}
	own, err := f.fromVolume()
	return err == nil && f.work(&own) < f.work(d)
}

// versioned is a copy or a snapshot, which knows the last operation on each chunk.
type versioned interface {
	ChangedChunks(ctx context.Context, since vol.Seq) (vol.Chunks, error)
}

// youngerBase is a copy, or a snapshot that was taken after the one to forge.
type youngerBase interface {
	versioned
	sparse
	fingerprinted
}

// changed returns the chunks in which the snapshot may differ from a base. later is the younger of the two, and since
// the point of the older one.
func (f *forgery) changed(later versioned, since vol.Seq) (difference, error) {
	chunks, err := later.ChangedChunks(f.s.ctx, since)
	return difference{chunks: chunks.Within(allChunks(f.x.Blocks()))}, err
}

// holesOfBoth returns those of the chunks that are holes in the snapshot and in a younger base. They need no new
// version either: that of the base is high enough.
func (f *forgery) holesOfBoth(base sparse, chunks vol.Chunks) vol.Chunks {
	return holesOf(f.s.ctx, base, holesOf(f.s.ctx, f.x, chunks))
}

func (f *forgery) begin(base vol.ID) error {
	body := wire.ForgeBody{ID: uint64(f.x.ID()), Base: uint64(base), Blocks: f.x.Blocks()}
	_, err := f.s.call(wire.SnapForge, wire.AppendForge(nil, &body), nil)
	return err
}

// copyChunks copies chunks of the snapshot. Then it asks the replica for forgotten chunks, and copies them too (Y18).
func (f *forgery) copyChunks(chunks vol.Chunks) error {
	copyChunk := func(chunk uint32) error { return f.s.copySnapshotChunk(f.x, chunk, f.live) }
	if err := f.s.eachChunk(chunks, copyChunk); err != nil {
		return err
	}
	again, err := f.s.forgotten(f.x.ID(), f.x.Blocks())
	if err != nil {
		return err
	}
	f.s.expectAgain(again)
	return f.s.eachChunk(again, copyChunk)
}

// fill makes the snapshot that is being forged equal to ours, and seals it (Y7).
func (f *forgery) fill(d *difference) error {
	s, x := f.s, f.x
	s.expect(int64(d.blocks())*blockSize + sealWork - s.unforged.take(x.ID()))
	defer s.advance(sealWork)
	from := origin{x, x.ID(), x.Point().Seq}
	again, err := s.sendMissed(from, d.listed)
	s.expect(int64(again.Count()) * chunkBytes)
	chunks := d.chunks.Union(again)
	if s.chunkWork = chunkBytes; err == nil && f.byBlocks() {
		err = s.sendScattered(from, x.Blocks(), chunks, new(uint32))
	}
	if err == nil {
		err = f.copyChunks(chunks)
	}
	if bad, ok := errors.AsType[*badBlock](err); ok {
		return fmt.Errorf("block %d of snapshot %d cannot be read on any node, delete the snapshot: %w", bad.block,
			x.ID(), err)
	}
	if err == nil {
		_, err = s.call(wire.SnapSeal, wire.AppendSeal(nil, uint64(x.ID()), x.Point()), nil)
	}
	return err
}
