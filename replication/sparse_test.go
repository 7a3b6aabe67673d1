package replication

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

const thinChunks = 20_000

// rollBackThin gives volume 1 two blocks, snapshot 10, a rollback to that, and snapshot 11. In the last one and in the
// volume every chunk has a version.
func (n *testNode) rollBackThin(t *testing.T) {
	t.Helper()
	n.write(t, 0, pattern(1, blockSize))
	n.write(t, thinChunks/2*chunkBytes, pattern(2, blockSize))
	v, ctx := n.Volume(1), t.Context()
	if err := errors.Join(v.TakeSnapshot(ctx, 10), v.RollBack(ctx, 10, nil), v.TakeSnapshot(ctx, 11)); err != nil {
		t.Fatal(err)
	}
}

// countingPool counts the blocks of snapshots whose fingerprints are read.
type countingPool struct {
	Pool
	blocks *atomic.Int64
}

func (p countingPool) Snapshot(id vol.ID) SnapshotCopy { return p.count(p.Pool.Snapshot(id)) }
func (p countingPool) Forged(id vol.ID) SnapshotCopy   { return p.count(p.Pool.Forged(id)) }

func (p countingPool) count(x SnapshotCopy) SnapshotCopy {
	if x == nil {
		return nil
	}
	return countedSnapshot{x, p.blocks}
}

type countedSnapshot struct {
	SnapshotCopy
	blocks *atomic.Int64
}

func (x countedSnapshot) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	x.blocks.Add(int64(len(dst)))
	return x.SnapshotCopy.Fingerprints(ctx, start, dst)
}

// TestCheckOfThinVolume: a check compares only the leaves with data, and finds data that only the replica has.
func TestCheckOfThinVolume(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var read atomic.Int64
	b.wrapPool(2, func(p Pool) Pool { return countingPool{p, &read} })
	a, c := b.pair(thinChunks * chunkBytes)
	a.rollBackThin(t)
	res, err := a.Volume(1).Check(t.Context(), nil)
	if err != nil || !res.Replicas[0].Equal || res.Chunks != 4 || read.Load() > 2*4*chunkBytes/blockSize {
		t.Errorf("%+v (%v), and %d blocks of snapshots are compared", res, err, read.Load())
	}

	const stray = 777
	to, data := aside{c.Volume(1)}, pattern(3, blockSize)
	w := to.work(1, 1, stray*chunkBytes/blockSize, 1)
	w.op.Blocks = []dedup.Block{{Fingerprint: dedup.NewReducer(b.key).Fingerprint(data), Encoding: dedup.Raw, Data: data,
		Sum: dedup.Sum(data)}}
	if err := to.store(t.Context(), []*work{w}, nil); err != nil {
		t.Fatal(err)
	}
	c.falsify(t, 11)
	res, err = a.Volume(1).Check(t.Context(), nil)
	want := []CheckReplica{{Node: 2, Different: []uint32{stray}, Snapshots: []vol.ID{11}}}
	if err != nil || !reflect.DeepEqual(res.Replicas, want) {
		t.Errorf("%+v, %v", res.Replicas, err)
	}
}

// TestHolesAtAnotherNode: an older program answers as if it had no such volume. Then no chunk counts as a hole, and
// neither does one behind the end of a copy.
func TestHolesAtAnotherNode(t *testing.T) {
	t.Parallel()
	a, _ := newBench(t).pair(8 * chunkBytes)
	a.write(t, 2*chunkBytes, pattern(1, blockSize))
	for id, want := range map[vol.ID]vol.Chunks{1: vol.ChunksOf(1, 4, 5, 6, 7), 2: nil} {
		if got := holesAt(t.Context(), a.linkTo(2), id, vol.Chunks{{First: 1, End: 10}}); !reflect.DeepEqual(got, want) {
			t.Errorf("volume %d has the holes %v, want %v", id, got, want)
		}
	}
}

// TestForgeryAcrossRollback (Y7): every chunk has changed between a missed snapshot and its younger base, which is the
// volume for one and a snapshot for the other. The replica does not look at holes, nor at equal data if single blocks
// may be sent.
func TestForgeryAcrossRollback(t *testing.T) {
	const written, filled = 20, 4 // chunks
	// A chunk is read three times, a single block twice.
	for sparse, want := range map[bool]int64{true: 2 * written, false: 3 * (written + 2*filled) * wire.ChunkBlocks} {
		t.Run(fmt.Sprint("by blocks ", sparse), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			var read atomic.Int64
			b.wrapPool(2, func(p Pool) Pool { return countingPool{p, &read} })
			nodes, start, leave := b.listing(thinChunks * chunkBytes)
			a := nodes[1]
			a.sendSparse.Store(sparse)
			leave(2)
			a.rollBackThin(t)
			if err := a.Volume(1).RollBack(t.Context(), 10, nil); err != nil {
				t.Fatal(err)
			}
			for i := range uint64(written) {
				a.write(t, (2+i)*chunkBytes, pattern(i, blockSize))
			}
			start(2, false)
			if b.inSync(1, 2); read.Load() != want {
				t.Errorf("the replica has looked at %d blocks of snapshots, want %d", read.Load(), want)
			}
			b.equal()
		})
	}
}

// TestForgeryWhileEmptied (Y7): a snapshot has begun as the replica's volume, with data where it must have a hole.
// Before the owner looks for holes, an unmap or a rollback removes that data from the volume.
func TestForgeryWhileEmptied(t *testing.T) {
	for name, empty := range map[string]func(*testNode) error{
		"unmap":    func(n *testNode) error { return n.do(&Request{Op: OpUnmap, Len: 2 * chunkBytes}) },
		"rollback": func(n *testNode) error { return n.Volume(1).RollBack(t.Context(), 10, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			next := b.watch("resync-done")
			nodes, start, leave := b.listing(thinChunks * chunkBytes)
			a, ctx := nodes[1], t.Context()
			if err := a.Volume(1).TakeSnapshot(ctx, 10); err != nil {
				t.Fatal(err)
			}
			leave(2)
			for i := range uint64(3) { // so the volume is nearer to the next snapshot than this one
				a.write(t, (2+i)*chunkBytes, pattern(1, chunkBytes))
			}
			if err := a.Volume(1).TakeSnapshot(ctx, 11); err != nil {
				t.Fatal(err)
			}
			a.write(t, 0, pattern(2, blockSize))
			var emptied atomic.Bool
			b.wrapPool(2, func(p Pool) Pool {
				return steppingPool{p, func(step string) {
					if step == "snapshot 11 begins" {
						emptied.Store(empty(a) == nil)
					}
				}}
			})
			text := next(func() { start(2, false) })
			var compared int
			if _, err := fmt.Sscanf(text, "volume 1: node 2 is in sync again: %d", &compared); err != nil ||
				compared > 10 || !emptied.Load() {
				t.Errorf("%s (%v); emptied: %t", text, err, emptied.Load())
			}
			got := pattern(3, blockSize)
			if err := nodes[2].store.Snapshot(11).Read(ctx, 0, got); err != nil || !dedup.IsZero(got) {
				t.Errorf("the snapshot begins with %x (%v)", got[:8], err)
			}
			b.equal()
		})
	}
}
