package replication

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// TestForgeryFollowsAbsence (Y7, Y11): the work for missed snapshots depends on what changed while the replica was away,
// not on what changed since the snapshot before. With a list no chunk is compared.
func TestForgeryFollowsAbsence(t *testing.T) {
	for _, c := range []struct {
		listed   bool
		compared int
	}{{true, 0}, {false, 4 + 2}} {
		t.Run(fmt.Sprint("listed ", c.listed), func(t *testing.T) {
			t.Parallel()
			const size = 32 << 20
			b := newBench(t)
			next := b.watch("resync-done")
			nodes, start, leave := b.listing(size)
			nodes[1].sendSparse.Store(c.listed)
			live, snaps := make(image, size/blockSize), map[vol.ID]image{}
			var n uint64
			write := func(off uint64) {
				n++
				data := pattern(n, blockSize)
				nodes[1].write(t, off, data)
				live.write(off, data)
			}
			take := func(id vol.ID) {
				if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), id); err != nil {
					t.Fatal(err)
				}
				snaps[id] = slices.Clone(live)
			}
			take(10)
			for off := uint64(0); off < size; off += chunkBytes {
				write(off)
			}
			leave(2)
			write(1 * chunkBytes)
			take(11) // from 12, or from the volume
			write(1 * chunkBytes)
			write(2*chunkBytes + blockSize)
			take(12) // from the volume, which differs in four chunks
			for chunk := range uint64(4) {
				write((1 + chunk) * chunkBytes)
			}
			if text := next(func() { start(2, false) }); !strings.Contains(text, fmt.Sprintf(" %d chunks compared", c.compared)) {
				t.Error(text)
			}
			sameSnapshots(t, snaps, nodes[1], nodes[2])
			// The replica's versions tell what lies between its snapshots: it may have to forge them elsewhere.
			for _, pair := range [][2]vol.ID{{10, 11}, {11, 12}} {
				since := nodes[1].pool.Snapshot(pair[0]).Point().Seq
				want, _ := nodes[1].pool.Snapshot(pair[1]).ChangedChunks(t.Context(), since)
				got, err := nodes[2].pool.Snapshot(pair[1]).ChangedChunks(t.Context(), since)
				if err != nil || len(want) == 0 || len(want.Without(got)) > 0 {
					t.Errorf("snapshots %d differ in chunks %v, the replica knows of %v (%v)", pair, want, got, err)
				}
			}
			b.equal()
		})
	}
}

// TestForgeryForNewReplica (Y7): a new replica gets a row of snapshots with scattered changes between them. Their chunks
// are not compared, and it stores no more than the owner.
func TestForgeryForNewReplica(t *testing.T) {
	t.Parallel()
	const size, chunks = 8 << 20, 8
	b := newBench(t)
	next := b.watch("resync-done")
	nodes, _, leave := b.listing(size)
	leave(2)
	live, snaps := make(image, size/blockSize), map[vol.ID]image{}
	for id := vol.ID(10); id < 15; id++ {
		for chunk := range uint64(chunks) {
			off, data := chunk*chunkBytes+uint64(id)%3*blockSize, pattern(uint64(id)<<8+chunk, blockSize)
			nodes[1].write(t, off, data)
			live.write(off, data)
		}
		if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		snaps[id] = slices.Clone(live)
	}
	if text := next(func() { nodes[2] = b.start(2) }); !strings.Contains(text, fmt.Sprintf(" %d chunks compared", chunks)) {
		t.Error(text)
	}
	sameSnapshots(t, snaps, nodes[1], nodes[2])
	if own, got := nodes[1].store.Stats().UniqueBytes, nodes[2].store.Stats().UniqueBytes; got > own {
		t.Errorf("the new replica stores %d bytes, the owner %d", got, own)
	}
	b.equal()
}

// TestForgeryFromOlderBase (Y7): a block is written and changed back between a base and a missed snapshot. Its chunk
// gets a version all the same: a snapshot in between has other content there.
func TestForgeryFromOlderBase(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	nodes, start, leave := b.listing(4 * chunkBytes)
	a := nodes[1]
	for i, content := range []uint64{1, 2, 1} {
		a.write(t, 0, pattern(content, blockSize))
		if err := a.Volume(1).TakeSnapshot(t.Context(), vol.ID(10+i)); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			leave(2)
		}
	}
	a.write(t, chunkBytes, pattern(3, 3*chunkBytes)) // so the volume is no nearer
	start(2, false)
	b.inSync(1, 2)
	changed, err := nodes[2].pool.Snapshot(12).ChangedChunks(t.Context(), a.pool.Snapshot(11).Point().Seq)
	if err != nil || !changed.Has(0) {
		t.Errorf("the replica knows of changes in %v (%v)", changed, err)
	}
}

// differingPool calls a function before it compares two maps for the first time.
type differingPool struct {
	Pool
	first *atomic.Pointer[func()]
}

func (p differingPool) ChangedRanges(ctx context.Context, from, to vol.ID, start vol.BlockNo,
	dst []lsfs.Extent) ([]lsfs.Extent, vol.BlockNo, error) {
	if f := p.first.Swap(nil); f != nil {
		(*f)()
	}
	return p.Pool.ChangedRanges(ctx, from, to, start, dst)
}

// TestForgeryWhileChangedBack (Y7): a snapshot has begun as the replica's volume. Before the owner compares the maps, a
// host gives a block the content of the snapshot again. The base still has the other one.
func TestForgeryWhileChangedBack(t *testing.T) {
	t.Parallel()
	const size, at = 2 << 20, 5 * blockSize
	b := newBench(t)
	var first atomic.Pointer[func()]
	b.wrap = func(_ NodeID, p Pool) Pool { return differingPool{p, &first} }
	nodes, _, leave := b.listing(size)
	leave(2)
	kept := make(image, size/blockSize)
	kept.write(at, pattern(1, blockSize))
	nodes[1].write(t, at, pattern(1, blockSize))
	if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	nodes[1].write(t, at, pattern(2, blockSize))
	first.Store(new(func() {
		if err := nodes[1].do(&Request{Op: OpWrite, Off: at, Len: blockSize, Data: pattern(1, blockSize)}); err != nil {
			t.Error(err)
		}
	}))
	nodes[2] = b.start(2) // on another disk, so no list of missed blocks counts
	b.inSync(1, 2)
	if first.Load() != nil {
		t.Fatal("no maps were compared")
	}
	sameSnapshots(t, map[vol.ID]image{10: kept}, nodes[1], nodes[2])
}

// slowlyGrowing is a copy that takes a second of virtual time to get a new size.
type slowlyGrowing struct{ Copy }

func (c slowlyGrowing) Resize(ctx context.Context, blocks uint64) error {
	time.Sleep(time.Second)
	return c.Copy.Resize(ctx, blocks)
}

// steppingPool tells of the steps of a resync.
type steppingPool struct {
	Pool
	step func(name string)
}

func (p steppingPool) ForgeSnapshot(ctx context.Context, id, of, base vol.ID, blocks uint64) error {
	defer p.step(fmt.Sprint("snapshot ", id, " begins"))
	return p.Pool.ForgeSnapshot(ctx, id, of, base, blocks)
}

func (p steppingPool) ChangedRanges(ctx context.Context, from, to vol.ID, start vol.BlockNo,
	dst []lsfs.Extent) ([]lsfs.Extent, vol.BlockNo, error) {
	p.step("maps are compared")
	return p.Pool.ChangedRanges(ctx, from, to, start, dst)
}

// TestForgeryWhileRolledBack (Y7, C7): the volume is rolled back while it is the base of a missed snapshot. For a while
// the owner's copy is too small to name all chunks that have changed.
func TestForgeryWhileRolledBack(t *testing.T) {
	const size = 4 * chunkBytes
	for _, moment := range []string{"resync-started", "snapshot 11 begins", "maps are compared"} {
		t.Run(moment, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.inVirtualTime()
				var due atomic.Pointer[func()]
				step := func(name string) {
					if f := due.Load(); name == moment && f != nil && due.CompareAndSwap(f, nil) {
						(*f)()
					}
				}
				b.told = func(_ NodeID, code, _ string) { step(code) }
				b.wrap = func(id NodeID, p Pool) Pool {
					if id == 1 {
						p = shrunkPool{wrappedPool{p, func(c Copy) Copy { return slowlyGrowing{c} }}}
					}
					return steppingPool{p, step}
				}
				_, start, _ := b.onDisks(2)
				a, c := b.pairBy(start, chunkBytes)
				defer b.stopAll()
				a.SendSparse()
				v := a.Volume(1)
				take := func(id vol.ID) {
					if err := v.TakeSnapshot(t.Context(), id); err != nil {
						t.Fatal(err)
					}
				}
				take(10)
				b.resize(size)
				b.grown(size, a, c)
				want := make(image, size/blockSize)
				for off := uint64(0); off < size; off += chunkBytes {
					a.write(t, off, pattern(off, blockSize))
					want.write(off, pattern(off, blockSize))
				}
				b.stop(2, c)
				b.inSync(1)
				take(11)
				if moment != "resync-started" { // there the copying of a chunk would wait for the rollback
					a.write(t, size-blockSize, pattern(1, blockSize))
				}

				var admin sync.WaitGroup
				due.Store(new(func() {
					admin.Go(func() {
						if err := v.RollBack(t.Context(), 10, nil); err != nil {
							t.Error(err)
						}
					})
					time.Sleep(100 * time.Millisecond) // both copies have the rollback then
					b.mu.Lock()
					nodes := maps.Clone(b.nodes)
					b.mu.Unlock()
					for _, n := range nodes { // the volume is the only base that is left
						if err := n.pool.DeleteSnapshot(t.Context(), 10); err != nil {
							t.Error(err)
						}
					}
				}))
				c = start(2)
				b.inSync(1, 2)
				if admin.Wait(); due.Load() != nil {
					t.Fatal("the moment has not come")
				}
				sameSnapshots(t, map[vol.ID]image{11: want}, a, c)
			})
		})
	}
}

// forgingPool calls a function when a snapshot begins to be forged.
type forgingPool struct {
	Pool
	then func(id vol.ID)
}

func (p forgingPool) ForgeSnapshot(ctx context.Context, id, of, base vol.ID, blocks uint64) error {
	p.then(id)
	return p.Pool.ForgeSnapshot(ctx, id, of, base, blocks)
}

// TestForgeryOfDeleted (Y7): the owner deletes a snapshot that the replica has begun to forge. The replica must not get
// it with the content of its base: it may not have heard of the deletion, and make a clone of it.
func TestForgeryOfDeleted(t *testing.T) {
	t.Parallel()
	const deleted vol.ID = 77
	b := newBench(t)
	nodes, start, leave := b.listing(1 << 20)
	leave(2)
	owner := nodes[1]
	owner.write(t, 0, pattern(1, blockSize))
	if err := owner.Volume(1).TakeSnapshot(t.Context(), deleted); err != nil {
		t.Fatal(err)
	}
	owner.write(t, 0, pattern(2, blockSize))
	b.wrapPool(2, func(p Pool) Pool {
		return forgingPool{p, func(id vol.ID) {
			if id == deleted {
				owner.ReconcileSnapshots(known(deleted+1, nil))
			}
		}}
	})
	start(2, false)
	b.inSync(1, 2)
	sameSnapshots(t, nil, nodes[1], nodes[2])
}

// TestHalfForged (Y7): an attempt has left a snapshot half forged. It goes with the snapshot's record, and when the
// next attempt begins.
func TestHalfForged(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	_, c := b.pair(1 << 20)
	forge := func() {
		if err := c.store.ForgeSnapshot(t.Context(), 77, 1, 1, c.store.Volume(1).Blocks()); err != nil {
			t.Fatal(err)
		}
	}
	forge()
	if c.ReconcileSnapshots(known(78, map[vol.ID]vol.ID{77: 1})); c.store.Forged(77) == nil {
		t.Error("it is deleted although it has a record")
	}
	if c.ReconcileSnapshots(known(78, nil)); c.store.Forged(77) != nil {
		t.Fatal("it outlives its record")
	}
	forge()
	b.amend(func(r *Record) { r.InSync = []NodeID{1} })
	b.inSync(1, 2)
	if c.store.Forged(77) != nil {
		t.Error("it outlives a resync")
	}
}

// TestLostOperation: the target of an operation is deleted before the store takes it. The operation fails, and the
// blocks that it refers to can be freed.
func TestLostOperation(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(1 << 20)
	data := pattern(1, blockSize)
	a.write(t, 0, data)
	fp := dedup.NewReducer(b.key).Fingerprint(data)
	pinned, held := c.pool.Recall(t.Context(), &fp)
	if !held {
		t.Fatal("the replica lacks the block")
	}
	to := aside{c.Volume(1)}
	w := to.work(77, 1, 0, 1)
	w.op.Blocks, w.op.Pinned = []dedup.Block{{Fingerprint: fp, Encoding: dedup.Raw}}, []lsfs.BID{pinned}
	if err := to.store(t.Context(), []*work{w}, nil); !errors.Is(err, lsfs.ErrNoVolume) {
		t.Errorf("a copy into a snapshot that is gone: %v", err)
	}
	a.serve(t, Request{Op: OpUnmap, Len: blockSize})
	if n := c.store.Stats().UniqueBytes; n != 0 {
		t.Errorf("%d bytes stay in the pool", n)
	}
}
