package replication

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

func (n *testNode) unmap(t *testing.T, off, length uint64) {
	t.Helper()
	if err := n.do(&Request{Op: OpUnmap, Off: off, Len: length}); err != nil {
		t.Fatal(err)
	}
}

// TestHolesAreNotCompared (Y13): a thin volume is rolled back while a replica is away, and its owner starts anew. Only
// the chunks of leaves with data are compared, the snapshot that the replica has missed included. The replica's versions
// tell of the rollback all the same: a third copy may have data in those holes.
func TestHolesAreNotCompared(t *testing.T) {
	t.Parallel()
	const chunks = 1000
	b := newBench(t)
	next := b.watch("resync-done")
	nodes, start, leave := b.listing(chunks*chunkBytes - blockSize)
	nodes[1].write(t, 7*chunkBytes+5*blockSize, pattern(1, blockSize))
	leave(2)
	left := nodes[1].pool.Copy(1).Meta().Durable.Seq
	nodes[1].unmap(t, 7*chunkBytes, chunkBytes)
	nodes[1].write(t, 300*chunkBytes-blockSize, pattern(2, 2*blockSize))
	v := nodes[1].Volume(1)
	if err := v.TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	if err := v.RollBack(t.Context(), 50, nil); err != nil {
		t.Fatal(err)
	}
	b.stop(1, nodes[1])
	start(1, false)
	if text := next(func() { start(2, false) }); !strings.Contains(text, " 4 chunks compared") {
		t.Error(text)
	}
	if changed, err := nodes[2].pool.Copy(1).ChangedChunks(t.Context(), left); err != nil || changed.Count() != chunks {
		t.Errorf("%d chunks of the replica have changed (%v)", changed.Count(), err)
	}
	b.equal()
}

// TestLengthOfClears (Y13): holes that the replica has too take few operations. Its data goes in short ones, because
// the stream waits for each.
func TestLengthOfClears(t *testing.T) {
	t.Parallel()
	const filled, empty = 2 * clearChunks, 3 * clearEmptyChunks
	b := newBench(t)
	lengths := make(chan uint32, filled+empty)
	b.wrapPool(2, func(p Pool) Pool {
		return meddled{Pool: p, append: func(op *lsfs.Op) {
			if op.Kind == lsfs.OpClear {
				lengths <- op.Count / wire.ChunkBlocks
			}
		}}
	})
	nodes, start, leave := b.listing((filled + empty) * chunkBytes)
	v := nodes[1].Volume(1)
	if err := v.TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	for i := uint64(0); i < filled; i += 2 {
		nodes[1].write(t, i*chunkBytes, pattern(i, blockSize))
	}
	leave(2)
	if err := v.RollBack(t.Context(), 50, nil); err != nil {
		t.Fatal(err)
	}
	b.stop(1, nodes[1]) // it forgets which chunks the rollback has changed (Y16)
	start(1, false)
	start(2, false)
	b.inSync(1, 2)
	var got []uint32
	for len(lengths) > 0 {
		got = append(got, <-lengths)
	}
	want := []uint32{clearChunks, clearChunks, clearEmptyChunks, clearEmptyChunks, clearEmptyChunks}
	if !slices.Equal(got, want) {
		t.Errorf("the replica has cleared %v chunks, want %v", got, want)
	}
	b.equal()
}

// TestMappedIsRefused: the program before this one asks for the chunks with data. The link stays, so that it can
// compare them all.
func TestMappedIsRefused(t *testing.T) {
	t.Parallel()
	a, _ := newBench(t).pair(chunkBytes)
	rep, err := a.linkTo(2).Call(wire.Header{Volume: 1}, wire.Mapped, nil, nil, t.Context().Done())
	if err == nil || !rep.Answered {
		t.Errorf("answered: %t, %v", rep.Answered, err)
	}
}

// TestMissedUnmap (Y13): the chunks that a replica has missed to unmap are cleared, and their blocks are not named one
// by one. Data at both ends of the range, and between two ranges, stays.
func TestMissedUnmap(t *testing.T) {
	t.Parallel()
	const chunks = 2*clearChunks + 20
	b := newBench(t)
	next := b.watch("resync-started")
	nodes, start, leave := b.listing(chunks * chunkBytes)
	for i := uint64(0); i < chunks; i += 3 {
		nodes[1].write(t, i*chunkBytes, pattern(i, blockSize))
	}
	leave(2)
	nodes[1].unmap(t, blockSize, 30*chunkBytes-blockSize)
	nodes[1].unmap(t, 32*chunkBytes, (chunks-34)*chunkBytes)
	text := next(func() { start(2, false) })
	if !strings.Contains(text, " 0 MiB to compare, 0 MiB that it missed, ") {
		t.Error(text)
	}
	b.equal()
}

// TestWrittenWhileCleared (Y13): the owner has seen a hole, and a host writes there before the replica is told.
func TestWrittenWhileCleared(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	next := b.watch("resync-done")
	var then atomic.Pointer[func()]
	b.wrap = func(_ NodeID, p Pool) Pool {
		return wrappedPool{p, func(c Copy) Copy { return emptiedCopy{c, &then} }}
	}
	nodes, start, leave := b.listing(8 * chunkBytes)
	nodes[1].write(t, 0, pattern(1, 8*chunkBytes))
	leave(2)
	nodes[1].unmap(t, 0, 8*chunkBytes)
	late := pattern(2, blockSize)
	then.Store(new(func() {
		nodes[1].write(t, 3*chunkBytes, late)
		eventually(t, "the replica has the write", func() bool {
			got := make([]byte, blockSize)
			return nodes[2].pool.Copy(1).Read(t.Context(), 3*chunkBytes, got) == nil && bytes.Equal(got, late)
		})
	}))
	if text := next(func() { start(2, false) }); !strings.Contains(text, " 1 chunks compared, 0 bytes sent") {
		t.Error(text)
	}
	b.equal()
}

// emptiedCopy calls a function once, between looking for holes and returning them.
type emptiedCopy struct {
	Copy
	then *atomic.Pointer[func()]
}

func (c emptiedCopy) EmptyChunks(ctx context.Context, chunks vol.Chunks) (vol.Chunks, error) {
	empty, err := c.Copy.EmptyChunks(ctx, chunks)
	if f := c.then.Swap(nil); f != nil {
		(*f)()
	}
	return empty, err
}

// TestHolesAreLevelled (Y13): only the owner's disk has the rollback of a thin volume. Hosts wait until the copies are
// equal (M3), so the holes are not compared there either.
func TestHolesAreLevelled(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	disks, start, open := b.onDisks(2)
	a, _ := b.pairBy(start, 1000*chunkBytes)
	a.write(t, 0, pattern(1, blockSize))
	if err := a.Volume(1).TakeSnapshot(t.Context(), 77); err != nil {
		t.Fatal(err)
	}
	a.write(t, 500*chunkBytes, pattern(2, blockSize))
	b.stopAll()
	tailOf(t, disks[1], open(1), b.key, []*lsfs.Op{{Kind: lsfs.OpRollback, Snapshot: 77}})

	var sent atomic.Int64
	b.wrap = func(id NodeID, p Pool) Pool {
		return wrappedPool{p, func(c Copy) Copy { return versionedCopy{c, &sent} }}
	}
	a = start(1)
	a.ClearHoles() // in time: it waits for the other node (B2)
	start(2)
	if got := a.read(t, 500*chunkBytes, blockSize); !bytes.Equal(got, make([]byte, blockSize)) {
		t.Error("the volume is not rolled back")
	}
	b.inSync(1, 2)
	if n := sent.Load(); n != 2*2 {
		t.Errorf("both nodes have looked at the versions of %d chunks", n)
	}
	b.equal()
}

// versionedCopy counts the chunks whose version is asked for. Each node asks once for a chunk that is copied.
type versionedCopy struct {
	Copy
	asked *atomic.Int64
}

func (c versionedCopy) ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error {
	c.asked.Add(int64(len(dst)))
	return c.Copy.ChunkVersions(ctx, first, dst)
}
