package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// resize records another size of volume 1, and tells some nodes.
func (b *bench) resize(size uint64, tell ...NodeID) { b.resizeAs(1, size, tell...) }

func (b *bench) resizeAs(id vol.ID, size uint64, tell ...NodeID) {
	b.alter(id, func(r *Record) { r.SizeBytes = size }, tell...)
}

// alter changes a setting in the record of a volume, and tells some nodes or all. Unlike amend it opens no epoch.
func (b *bench) alter(id vol.ID, f func(*Record), tell ...NodeID) {
	b.court.mu.Lock()
	defer b.court.mu.Unlock()
	r := b.court.records[id]
	f(&r)
	b.court.records[id] = r
	b.court.tell(tell...)
}

// TestGrownHereAndNotThere: a volume has grown, and the first write to the new part comes when
// one node has not heard of it yet. It waits for that, whether the node is a replica or the
// owner; no node ends, and no link.
func TestGrownHereAndNotThere(t *testing.T) {
	t.Parallel()
	for late := NodeID(1); late <= 2; late++ {
		b := newBench(t)
		a, c := b.pair(4 << 20)
		epoch := b.record().Epoch
		eventually(t, "node 2 has a link to node 1", func() bool { return c.linkTo(1) != nil })
		link := c.linkTo(1)
		b.readRecords()
		early := b.nodes[3-late]
		b.resize(8<<20, 3-late)
		eventually(t, "one node has grown it", func() bool { return early.Volume(1).SizeBytes() == 8<<20 })
		data := pattern(1, 64<<10)
		done := make(chan error, 1)
		go func() {
			done <- early.do(&Request{Op: OpWrite, Off: 6 << 20, Len: uint64(len(data)), Data: data})
		}()
		select {
		case err := <-done:
			t.Fatalf("the write is answered while node %d has no room for it: %v", late, err)
		case <-time.After(50 * time.Millisecond):
		}
		b.resize(8<<20, late)
		if err := <-done; err != nil {
			t.Errorf("node %d heard of it late: %v", late, err)
		}
		for _, n := range []*testNode{a, c} {
			eventually(t, "both have grown it", func() bool { return n.Volume(1).SizeBytes() == 8<<20 })
			if got := n.read(t, 6<<20, len(data)); !bytes.Equal(got, data) {
				t.Error("the write is not there")
			}
		}
		b.equal()
		if b.record().Epoch != epoch || c.linkTo(1) != link {
			t.Errorf("node %d heard of it late, and a node or a link ended", late)
		}
	}
}

// TestDeletedWhileWriteWaits (BOUNDED): a write waits on a replica that has not grown yet, and the volume is deleted.
// The node gets back the write's part of its budget.
func TestDeletedWhileWriteWaits(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(4 << 20)
	b.readRecords()
	b.resize(8<<20, 1)
	eventually(t, "the owner has grown it", func() bool { return a.Volume(1).SizeBytes() == 8<<20 })
	a.Volume(1).Submit(&Request{Op: OpWrite, Off: 6 << 20, Len: blockSize, Data: pattern(1, blockSize),
		Done: func(*Request) {}})
	a.Kick()
	v := c.Volume(1)
	eventually(t, "the write waits", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return len(v.copy.blocked) == 1
	})
	b.amend(func(r *Record) { r.Deleted = true })
	eventually(t, "the copy is deleted", func() bool { return c.store.Volume(1) == nil })
	if used := c.works.used.Load(); used != 0 {
		t.Errorf("%d bytes of the budget stay taken", used)
	}
}

// TestGrownBeforeTakeOver (M3, Y1): an owner dies with a write to the new part of a volume, and the other node takes
// over before it has applied the new size. It still takes that write off the old owner's copy.
func TestGrownBeforeTakeOver(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, 4<<20)
	a.write(t, 0, pattern(1, blockSize))
	applying := &c.Volume(1).copy.placing.mu
	applying.Lock()
	apply := sync.OnceFunc(applying.Unlock)
	defer apply()
	b.resize(8<<20, 1, 2)
	eventually(t, "the owner has grown it", func() bool { return a.Volume(1).SizeBytes() == 8<<20 })
	stands := a.store.Volume(1).Meta().Durable
	a.Volume(1).Submit(&Request{Op: OpWrite, Off: 6 << 20, Len: blockSize, Data: pattern(2, blockSize),
		Done: func(*Request) {}})
	a.Kick()
	eventually(t, "the owner has stored the write", func() bool { return a.store.Volume(1).Meta().Durable != stands })
	b.stop(1, a)
	b.inSync(2)
	start(1)
	b.inSync(1, 2)
	apply()
	eventually(t, "the new owner has grown it", func() bool { return c.Volume(1).SizeBytes() == 8<<20 })
	b.equal()
}

// outgrow takes snapshot 77 of volume 1, which grows to 4 MiB then.
func (b *bench) outgrow(a, c *testNode) {
	b.t.Helper()
	if err := a.Volume(1).TakeSnapshot(b.t.Context(), 77); err != nil {
		b.t.Fatal(err)
	}
	b.resize(4<<20, 1, 2)
	b.grown(4<<20, a, c)
}

// grown waits until volume 1 has a size on the nodes. Requests may use it a moment after the copy has it.
func (b *bench) grown(size uint64, nodes ...*testNode) {
	b.t.Helper()
	for _, n := range nodes {
		eventually(b.t, "it has grown", func() bool {
			v := n.Volume(1)
			return v.localCopy().Blocks() == size/blockSize && v.size.Load() == size
		})
	}
}

// TestSnapshotWhileGrowing: one node grows before it takes a snapshot, and the other after it. A check finds the
// snapshot equal, whichever is the owner, unless the longer one has data behind the end of the shorter. A volume that
// is made of it has the shorter size on both.
func TestSnapshotWhileGrowing(t *testing.T) {
	const size, more = 2<<20 + 16*blockSize, 4 << 20
	for _, c := range []struct {
		early NodeID
		stray bool
	}{{1, false}, {2, false}, {1, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			owner, replica := b.pair(size)
			owner.write(t, size-blockSize, pattern(1, blockSize))
			early := b.nodes[c.early]
			b.resize(more, c.early)
			b.grown(more, early)
			if c.stray {
				data := pattern(2, blockSize)
				done := make(chan error, 1)
				early.pool.Append(&lsfs.Op{Kind: lsfs.OpCopy, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 1},
					Start: size / blockSize, Count: 1, Pinned: make([]lsfs.BID, 1),
					Blocks: []dedup.Block{{Fingerprint: dedup.Fingerprint{1}, Encoding: dedup.Raw, Data: data, Sum: dedup.Sum(data)}},
					Done:   func(_ *lsfs.Op, err error) { done <- err }})
				early.pool.Kick()
				if err := <-done; err != nil {
					t.Fatal(err)
				}
			}
			if err := owner.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
				t.Fatal(err)
			}
			b.resize(more)
			b.grown(more, owner, replica)
			if owner.pool.Snapshot(10).Blocks() == replica.pool.Snapshot(10).Blocks() {
				t.Fatal("the snapshots have one size")
			}
			result, err := owner.Volume(1).Check(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			if r := result.Replicas[0]; r.Err != nil || slices.Contains(r.Snapshots, 10) != c.stray {
				t.Errorf("%+v", r)
			}

			b.cloneAs(2, size, 10)
			b.equalAs(2)
			if got := early.pool.Copy(2).Blocks(); got != size/blockSize {
				t.Errorf("the clone has %d blocks", got)
			}
		})
	}
}

// shrunkPool has copies that must grow after a rollback.
type shrunkPool struct{ Pool }

// Append has a copy that is rolled back get the snapshot's size for a while, as where blocks behind the
// snapshot's end are still being given back.
func (p shrunkPool) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpRollback {
		op.Start = 0
	}
	p.Pool.Append(op)
}

// shrunkCopy waits at a barrier before it grows.
type shrunkCopy struct {
	Copy
	grow *barrier
}

func (c shrunkCopy) Resize(ctx context.Context, blocks uint64) error {
	c.grow.pass()
	return c.Copy.Resize(ctx, blocks)
}

// shrinkOnOne has rolled back copies on node 1 wait at the barrier before they get their size again.
func (b *bench) shrinkOnOne() *barrier {
	grow := newBarrier()
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 1 {
			return shrunkPool{wrappedPool{p, func(c Copy) Copy { return shrunkCopy{c, grow} }}}
		}
		return p
	}
	return grow
}

// rollBack rolls volume 1 back to snapshot 77, and returns when that waits at the barrier. done gets its result.
func (at *barrier) rollBack(t *testing.T, n *testNode) (done chan error) {
	t.Helper()
	at.armed.Store(true)
	done = make(chan error, 1)
	go func() { done <- n.Volume(1).RollBack(t.Context(), 77, nil) }()
	select {
	case <-at.reached:
	case err := <-done:
		t.Fatalf("the rollback ended with %v", err)
	}
	return done
}

// TestFilledWhileRolledBack (Y1): a replica comes back when its owner has rolled the volume back to a smaller
// snapshot, and not yet given it its size again. The replica's blocks behind that end go, too.
func TestFilledWhileRolledBack(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	grow := b.shrinkOnOne()
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, 1<<20)
	a.write(t, 0, pattern(1, 4096))
	b.outgrow(a, c)
	a.write(t, 3<<20, pattern(2, 4096))
	b.stop(2, c)
	b.inSync(1)
	done := grow.rollBack(t, a)
	start(2)
	time.Sleep(300 * time.Millisecond) // in which it could be compared too early
	close(grow.open)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	b.inSync(1, 2)
	b.equal()
}

// TestOthersWhileRolledBack (C7): a volume is rolled back to a smaller snapshot, and its copy gets its size again only
// when the blocks behind the snapshot's end are freed. Meanwhile the node takes part in other volumes.
func TestOthersWhileRolledBack(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	grow := b.shrinkOnOne()
	a, c := b.pair(1 << 20)
	a.write(t, 0, pattern(1, 4096))
	b.outgrow(a, c)
	done := grow.rollBack(t, a)
	b.createAs(2, 1<<20, 1)
	eventually(t, "another volume is served", func() bool {
		v := a.Volume(2)
		return v != nil && v.Status().Serving
	})
	close(grow.open)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	b.inSync(1, 2)
	b.equal()
}

// laggingPool keeps a rollback, and what follows it, until it is told to go on. The copy has the snapshot's size then,
// as where blocks behind the snapshot's end are still being given back.
type laggingPool struct {
	Pool
	*lag
}

type lag struct {
	mu   sync.Mutex
	ops  []*lsfs.Op
	held chan struct{} // closed when there are any; nil: none are kept
}

// lagging gives a node such a pool.
func (b *bench) lagging(node NodeID) *laggingPool {
	slow := &laggingPool{lag: &lag{}}
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == node {
			slow.Pool = p
			return slow
		}
		return p
	}
	return slow
}

func (p laggingPool) Append(op *lsfs.Op) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held == nil || len(p.ops) == 0 && op.Kind != lsfs.OpRollback {
		p.Pool.Append(op)
		return
	}
	if p.ops = append(p.ops, op); len(p.ops) == 1 {
		op.Start = 0
		close(p.held)
	}
}

func (p laggingPool) keeps(kind lsfs.OpKind) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.ops, func(op *lsfs.Op) bool { return op.Kind == kind && op.Start >= 256 })
}

func (p laggingPool) goOn() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, op := range p.ops {
		p.Pool.Append(op)
	}
	p.held, p.ops = nil, nil
	p.Pool.Kick()
}

// TestRolledBackWhenDeposed (Y1): an owner has been replaced and has not heard of it. It rolls the volume back to
// a smaller snapshot, which its disk takes only when it has heard. Then it is filled, to the end of the volume.
func TestRolledBackWhenDeposed(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing.Lease, b.timing.Grace = quickLease, quickGrace
	slow := b.lagging(1)
	a, c := b.pair(1 << 20)
	a.write(t, 0, pattern(1, 4096))
	b.outgrow(a, c)
	data := pattern(2, 4096)
	a.write(t, 3<<20, data)

	b.court.mu.Lock()
	b.court.cut[1] = true
	told := b.court.notify[1]
	delete(b.court.notify, 1)
	r := b.court.records[1]
	r.Epoch, r.Owner, r.InSync = r.Epoch+1, 2, []NodeID{2}
	b.court.records[1] = r
	b.court.tell(2)
	b.court.mu.Unlock()
	eventually(t, "node 2 serves", func() bool { return c.Volume(1).Status().Serving })
	held := make(chan struct{})
	slow.mu.Lock()
	slow.held = held
	slow.mu.Unlock()
	done := make(chan error, 1)
	go func() { done <- a.Volume(1).RollBack(t.Context(), 77, nil) }()
	select {
	case <-held:
	case err := <-done:
		t.Fatalf("the rollback ended with %v", err)
	}
	b.court.mu.Lock()
	b.court.cut[1] = false
	b.court.notify[1] = told
	b.court.tell(1)
	b.court.mu.Unlock()
	if err := <-done; err == nil {
		t.Error("the rollback is good, and another node owns the volume")
	}
	eventually(t, "node 1 follows", func() bool { return a.Volume(1).Status().Role == Stale })
	slow.goOn()
	b.inSync(1, 2)
	b.equal()
	b.stop(2, c)
	if got := a.read(t, 3<<20, len(data)); !bytes.Equal(got, data) {
		t.Error("what was written behind the end of the snapshot is lost")
	}
}

// TestChunkBehindRollback (Y4, C7): a replica that is being filled takes a chunk right behind a rollback to a smaller
// snapshot, when its copy has not its size again. That ends the attempt and not the node.
func TestChunkBehindRollback(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	slow := b.lagging(2)
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, 1<<20)
	b.outgrow(a, c)
	b.stop(2, c)
	b.inSync(1)
	a.write(t, 3<<20, pattern(2, 4096))
	held := make(chan struct{})
	slow.held = held
	v := a.Volume(1)
	first := wholeVolume(true)
	if err := v.lock(first, nil, nil); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- v.RollBack(t.Context(), 77, nil) }()
	waits := func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.locks.waiters.head != nil
	}
	eventually(t, "the rollback waits", waits)
	start(2)
	eventually(t, "the replica takes the stream", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		f := v.owner.follower(2)
		return f != nil && f.ready
	})
	v.unlockRange(first)
	<-held
	for end := time.Now().Add(slowdown * 500 * time.Millisecond); time.Now().Before(end) && !slow.keeps(lsfs.OpCopy); {
		time.Sleep(time.Millisecond)
	}
	slow.goOn()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	b.inSync(1, 2)
	b.equal()
}

// TestGrownWhileCopied (Y1): a volume ends inside of a chunk and grows while that is copied to a replica, and a host
// writes to the new part. The replica must store the right version of the chunk, or a later resync would not compare
// it.
func TestGrownWhileCopied(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	g := b.gate(2).versions
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, 3<<19)
	b.stop(2, c)
	b.inSync(1)
	a.write(t, 1<<20, pattern(1, 4096))
	g.armed.Store(true)
	c = start(2)
	<-g.reached // the chunk is about to be stored
	b.resize(2<<20, 1, 2)
	b.grown(2<<20, a, c)
	done := make(chan error, 1)
	data := pattern(2, 4096)
	a.Volume(1).Submit(&Request{Op: OpWrite, Off: 7 << 18, Len: 4096, Data: data, Done: func(r *Request) {
		done <- r.Err
	}})
	a.Kick()
	there := make([]byte, len(data))
	for end := time.Now().Add(slowdown * 300 * time.Millisecond); time.Now().Before(end) &&
		!bytes.Equal(there, data); time.Sleep(time.Millisecond) {
		if err := c.store.Volume(1).Read(t.Context(), 7<<18, there); err != nil {
			t.Fatal(err)
		}
	}
	close(g.open)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	b.inSync(1, 2)
	b.equal()
	var ours, theirs [2]vol.Seq
	if err := errors.Join(a.store.Volume(1).ChunkVersions(t.Context(), 0, ours[:]),
		c.store.Volume(1).ChunkVersions(t.Context(), 0, theirs[:])); err != nil {
		t.Fatal(err)
	}
	if ours != theirs {
		t.Errorf("the newest operations on the chunks are %v at the owner and %v at the replica", ours, theirs)
	}
}

// TestComparedWhileGrown: a volume ends inside of a chunk, and one node has not heard yet that it has grown. Its copy
// is not called different for that.
func TestComparedWhileGrown(t *testing.T) {
	for late := NodeID(1); late <= 2; late++ {
		b := newBench(t)
		a, c := b.pair(3 << 19)
		a.write(t, 1<<20, pattern(1, 4096))
		b.resize(2<<20, 3-late)
		eventually(t, "one has grown", func() bool {
			return max(a.Volume(1).localCopy().Blocks(), c.Volume(1).localCopy().Blocks()) == 512
		})
		told := time.AfterFunc(b.timing.Beacon, func() { b.resize(2<<20, late) })
		defer told.Stop()
		b.equal()
	}
}
