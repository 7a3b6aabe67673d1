package replication

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// TestCheckGivenUp: a check whose caller gives up while a range is locked says so, and does not blame a
// change of the owner.
func TestCheckGivenUp(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, _ := b.pair(4 << 20)
	a.write(t, 0, pattern(1, 4096))
	v, h := a.Volume(1), wholeVolume(true)
	if err := v.lock(h, nil, nil); err != nil {
		t.Fatal(err)
	}
	defer v.unlockRange(h)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := v.Check(ctx, nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v", err)
	}
}

// forge makes a snapshot of what this node's copy of volume 1 holds now.
func (n *testNode) forge(ctx context.Context, id vol.ID, point vol.OpID) error {
	return errors.Join(n.pool.ForgeSnapshot(ctx, id, 1, 1, n.pool.Copy(1).Blocks()), n.pool.SealSnapshot(ctx, id, point))
}

// falsify gives this node's copy of a snapshot the present content of volume 1.
func (n *testNode) falsify(t *testing.T, id vol.ID) {
	t.Helper()
	point := n.pool.Snapshot(id).Point()
	if err := n.pool.DeleteSnapshot(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the snapshot is there again", func() bool { return n.forge(t.Context(), id, point) == nil })
}

// TestCheckBesideContent: copies have the same blocks, and differ in their ordered state and in their snapshots. A
// check names the state, and each snapshot that is missing, has other content, or is too many.
func TestCheckBesideContent(t *testing.T) {
	t.Parallel()
	const equal, missing, other, surplus vol.ID = 71, 72, 73, 74
	b := newBench(t)
	a, c := b.pair(4 << 20)
	for _, id := range []vol.ID{equal, missing, other} {
		a.write(t, 0, pattern(uint64(id), 4096))
		if err := a.Volume(1).TakeSnapshot(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	a.write(t, 0, pattern(1, 4096))
	ctx, pool := t.Context(), c.pool
	point := pool.Snapshot(other).Point()
	if err := errors.Join(pool.DeleteSnapshot(ctx, missing), c.forge(ctx, surplus, point),
		c.store.Volume(1).UpdateMeta(ctx, func(m *lsfs.Meta) { m.State = make([]byte, 20) })); err != nil {
		t.Fatal(err)
	}
	c.falsify(t, other)
	res, err := a.Volume(1).Check(ctx, nil)
	want := []CheckReplica{{Node: 2, State: true, Snapshots: []vol.ID{missing, other, surplus}}}
	if err != nil || !reflect.DeepEqual(res.Replicas, want) {
		t.Errorf("%+v, %v", res.Replicas, err)
	}
}

// fleetingPool deletes its oldest snapshot when that has listed its chunks.
type fleetingPool struct {
	Pool
	delete func() error
}

func (p fleetingPool) Snapshots(of vol.ID) []SnapshotCopy {
	list := p.Pool.Snapshots(of)
	if len(list) > 1 {
		list[0] = fleetingSnapshot{list[0], p.delete}
	}
	return list
}

type fleetingSnapshot struct {
	SnapshotCopy
	delete func() error
}

func (x fleetingSnapshot) ChangedChunks(ctx context.Context, since vol.Seq) (vol.Chunks, error) {
	list, err := x.SnapshotCopy.ChangedChunks(ctx, since)
	return list, errors.Join(err, x.delete())
}

// TestCheckBesideDeletion: a snapshot is deleted while it is compared. Its chunks are compared in the next one.
func TestCheckBesideDeletion(t *testing.T) {
	t.Parallel()
	const deleted, other vol.ID = 71, 72
	b := newBench(t)
	ctx := t.Context()
	var a, c *testNode
	b.wrapPool(1, func(p Pool) Pool {
		return fleetingPool{p, func() error {
			return errors.Join(p.DeleteSnapshot(ctx, deleted), c.pool.DeleteSnapshot(ctx, deleted))
		}}
	})
	a, c = b.pair(4 << 20)
	a.write(t, 0, pattern(1, blockSize))
	if err := errors.Join(a.Volume(1).TakeSnapshot(ctx, deleted), a.Volume(1).TakeSnapshot(ctx, other)); err != nil {
		t.Fatal(err)
	}
	a.write(t, 0, pattern(2, blockSize))
	c.falsify(t, other)
	res, err := a.Volume(1).Check(ctx, nil)
	want := []CheckReplica{{Node: 2, Snapshots: []vol.ID{other}}}
	if err != nil || !reflect.DeepEqual(res.Replicas, want) {
		t.Errorf("%+v, %v", res.Replicas, err)
	}
}

// sweptPool calls a function once, when its snapshots are listed.
type sweptPool struct {
	Pool
	then *atomic.Pointer[func()]
}

func (p sweptPool) Snapshots(of vol.ID) []SnapshotCopy {
	defer func() {
		if f := p.then.Swap(nil); f != nil {
			(*f)()
		}
	}()
	return p.Pool.Snapshots(of)
}

// TestCheckBesideSweep: the replica deletes a snapshot a moment before the owner does. That is no difference, and the
// snapshot's chunks are compared in the next one.
func TestCheckBesideSweep(t *testing.T) {
	t.Parallel()
	const deleted, other vol.ID = 71, 72
	b, listed := newBench(t), new(atomic.Pointer[func()])
	b.wrapPool(2, func(p Pool) Pool { return sweptPool{p, listed} })
	a, c := b.pair(4 << 20)
	ctx := t.Context()
	a.write(t, 0, pattern(1, blockSize))
	if err := errors.Join(a.Volume(1).TakeSnapshot(ctx, deleted), a.Volume(1).TakeSnapshot(ctx, other),
		c.pool.DeleteSnapshot(ctx, deleted)); err != nil {
		t.Fatal(err)
	}
	a.write(t, 0, pattern(2, blockSize))
	c.falsify(t, other)
	listed.Store(new(func() {
		if err := a.pool.DeleteSnapshot(ctx, deleted); err != nil {
			t.Error(err)
		}
	}))
	res, err := a.Volume(1).Check(ctx, nil)
	want := []CheckReplica{{Node: 2, Snapshots: []vol.ID{other}}}
	if err != nil || !reflect.DeepEqual(res.Replicas, want) {
		t.Errorf("%+v, %v", res.Replicas, err)
	}
}

// TestCheckOfStruck: the replica is struck during a check, and hosts write while its resync waits for its turn. The
// check fails, and does not call that a difference.
func TestCheckOfStruck(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	a, _ := b.pair(4 << 20)
	a.write(t, 0, pattern(1, blockSize))
	a.write(t, 2<<20, pattern(2, blockSize))
	a.resyncs.active.Add(shortAtOnce)
	res, err := a.Volume(1).Check(t.Context(), func(done, _ int) {
		if done == 1 {
			b.amend(func(r *Record) { r.InSync = []NodeID{1} })
			eventually(t, "the owner serves alone", func() bool {
				s := a.Volume(1).Status()
				return len(s.InSync) == 1 && s.Serving
			})
			a.write(t, 2<<20, pattern(3, blockSize))
		}
	})
	if want := []CheckReplica{{Node: 2, Err: errRecordChanged}}; err != nil || !reflect.DeepEqual(res.Replicas, want) {
		t.Errorf("%+v, %v", res.Replicas, err)
	}
}

// TestCheckAfterRollback: a replica has the size of the snapshot for a while (C7). A check waits some time for it, and
// does not call that a difference.
func TestCheckAfterRollback(t *testing.T) {
	t.Parallel()
	b, grow := newBench(t), newBarrier()
	b.timing = quick
	b.wrapPool(2, func(p Pool) Pool {
		return shrunkPool{wrappedPool{p, func(c Copy) Copy { return shrunkCopy{c, grow} }}}
	})
	a, c := b.pair(1 << 20)
	b.outgrow(a, c)
	grow.armed.Store(true)
	if err := a.Volume(1).RollBack(t.Context(), 77, nil); err != nil {
		t.Fatal(err)
	}
	res, err := a.Volume(1).Check(t.Context(), nil)
	if want := []CheckReplica{{Node: 2, Err: errSmaller}}; err != nil || !reflect.DeepEqual(res.Replicas, want) {
		t.Errorf("%+v, %v", res.Replicas, err)
	}
	close(grow.open)
	b.equal()
}
