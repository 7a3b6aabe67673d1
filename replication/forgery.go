package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// forgery is the owner's side of forging one snapshot at a replica (Y7); forge.go has the other side. The snapshot
// begins as a base that the replica has: another snapshot, or the volume itself. Only what has changed between the two
// is compared, and only contents that the replica's pool lacks are sent.
type forgery struct {
	s    *resync
	c    Copy
	x    SnapshotCopy
	live bool // hosts are served meanwhile
}

// difference is where a snapshot may differ from a base.
type difference struct {
	base   vol.ID
	chunks []uint32      // to compare as a whole
	listed []chunkBlocks // of the other chunks, the blocks that have changed (Y11)
}

// cost returns the number of blocks to look at.
func (d *difference) cost() int {
	n := len(d.chunks) * wire.ChunkBlocks
	for i := range d.listed {
		n += d.listed[i].blocks.count()
	}
	return n
}

// ForgeMissed lets resyncs use the lists of missed blocks for snapshots too. It is called once all nodes know such
// messages.
func (n *Node) ForgeMissed() { n.forgeMissed.Store(true) }

// make forges the snapshot, from the base that differs least. older and younger are its neighbours at the replica, or
// nil. The snapshot before may be a day older, while the volume has moved on for minutes.
func (f *forgery) make(older, younger SnapshotCopy) error {
	d, err := f.fromNeighbour(older, younger)
	if err != nil {
		return err
	}
	if d != nil && !f.volumeIsNearer(d) {
		// The replica may just have deleted the base, because no record names it any more.
		if err := f.begin(d.base); !errors.Is(err, link.ErrAbsent) {
			if err != nil {
				return err
			}
			return f.fill(d)
		}
	}
	if err := f.begin(f.s.v.id); err != nil {
		return err
	}
	if f.live {
		// Operations that the base has from the stream must be in our own copy before we read its versions.
		if err := f.s.stored(); err != nil {
			return err
		}
	}
	if d, err = f.fromVolume(); err != nil {
		return err
	}
	return f.fill(d)
}

// fromNeighbour returns the difference from the older snapshot, or else from the younger one; nil: there is neither.
func (f *forgery) fromNeighbour(older, younger SnapshotCopy) (*difference, error) {
	switch {
	case older != nil:
		return f.between(older.ID(), f.x, older.Point().Seq)
	case younger != nil:
		d, err := f.between(younger.ID(), younger, f.x.Point().Seq)
		if !errors.Is(err, lsfs.ErrNoVolume) { // else it was deleted meanwhile
			return d, err
		}
	}
	return nil, nil
}

// fromVolume returns the difference from the volume as it is now.
func (f *forgery) fromVolume() (*difference, error) {
	return f.between(f.s.v.id, f.c, f.x.Point().Seq)
}

// volumeIsNearer says whether the volume differs less than d. After a rollback it may still be too small.
func (f *forgery) volumeIsNearer(d *difference) bool {
	if d.cost() == 0 || f.c.Blocks() < f.x.Blocks() {
		return false
	}
	own, err := f.fromVolume()
	return err == nil && own.cost() < d.cost()
}

// versioned is a copy or a snapshot, which knows the last operation on each chunk.
type versioned interface {
	ChangedChunks(ctx context.Context, since vol.Seq) ([]uint32, error)
}

// between returns the difference of the snapshot from a base. later is the younger of the two, and since the point of
// the older one.
func (f *forgery) between(base vol.ID, later versioned, since vol.Seq) (*difference, error) {
	chunks, err := later.ChangedChunks(f.s.ctx, since)
	if err != nil {
		return nil, err
	}
	chunks = slices.DeleteFunc(union(chunks, nil, f.x.Blocks()), func(c uint32) bool { return annexFirst <= uint64(c) })
	d := &difference{base: base, chunks: chunks}
	if u := f.s.rest; u != nil && u.away != nil && u.from <= since && f.s.v.node.forgeMissed.Load() {
		d.chunks, d.listed = f.narrow(u.away, chunks)
	}
	return d, nil
}

// narrowAtOnce is how many chunks are looked up in a list while hosts wait for the mutex of the volume.
const narrowAtOnce = 4096

// narrow replaces chunks by their listed blocks, and returns the chunks that remain: those that the list does not have,
// and one in which the snapshot ends.
func (f *forgery) narrow(a *absence, chunks []uint32) (whole []uint32, listed []chunkBlocks) {
	v := f.s.v
	for some := range slices.Chunk(chunks, narrowAtOnce) {
		v.mu.Lock()
		for _, c := range some {
			if blocks, known := a.changed.chunks[c]; known && uint64(c) < f.x.Blocks()/wire.ChunkBlocks {
				listed = append(listed, chunkBlocks{c, blocks})
			} else {
				whole = append(whole, c)
			}
		}
		v.mu.Unlock()
	}
	return whole, listed
}

func (f *forgery) begin(base vol.ID) error {
	body := wire.ForgeBody{ID: uint64(f.x.ID()), Base: uint64(base), Blocks: f.x.Blocks()}
	_, err := f.s.call(wire.SnapForge, wire.AppendForge(nil, &body), nil)
	return err
}

// fill makes the snapshot that is being forged equal to ours, and seals it.
func (f *forgery) fill(d *difference) error {
	s, x := f.s, f.x
	s.total.Add(int64(d.cost()) * blockSize)
	again, err := s.sendMissed(origin{x, x.ID(), x.Point().Seq}, d.listed)
	if err == nil {
		s.total.Add(int64(len(again)) * chunkBytes)
		err = f.copyChunks(append(d.chunks, again...))
	}
	var bad *badBlock
	if errors.As(err, &bad) {
		return fmt.Errorf("block %d of snapshot %d cannot be read on any node, delete the snapshot: %w", bad.block,
			x.ID(), err)
	}
	if err == nil {
		_, err = s.call(wire.SnapSeal, wire.AppendSeal(nil, uint64(x.ID()), x.Point()), nil)
	}
	return err
}

func (f *forgery) copyChunks(chunks []uint32) error {
	s := f.s
	s.compared.Add(int64(len(chunks)))
	g, ctx := errgroup.WithContext(s.ctx)
	g.SetLimit(quietChunks)
	for _, chunk := range chunks {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			err := s.copySnapshotChunk(f.x, chunk, f.live)
			if err == nil {
				s.done.Add(chunkBytes)
			}
			return err
		})
	}
	return cmp.Or(g.Wait(), s.ctx.Err()) // a cancelled ctx leaves chunks that were not copied
}
