package replication

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs"
)

// TestUnmapWithoutRoom: in a pool that is full to the last page, an unmap that would copy
// what a clone shares is refused before it has a number. The node goes on owning and
// serving, in the same epoch, and unmaps that copy nothing are done.
func TestUnmapWithoutRoom(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, _ := b.pair(16 << 20)
	data := pattern(1, 4<<20)
	a.write(t, 0, data)
	if err := a.do(&Request{Op: OpClone, Off: 8 << 20, Len: 4 << 20, Source: 1}); err != nil {
		t.Fatal(err)
	}
	epoch := b.record().Epoch
	a.faults.sealed.Store(true)
	if err := a.do(&Request{Op: OpUnmap, Off: 8 << 20, Len: 1 << 20}); !errors.Is(err, ErrNoSpace) {
		t.Fatalf("an unmap without room for its copy: %v", err)
	}
	if n := a.Refusals(); n != 1 {
		t.Errorf("%d refusals counted", n)
	}
	if err := a.do(&Request{Op: OpUnmap, Off: 8 << 20, Len: 2 << 20}); err != nil {
		t.Fatalf("an unmap of a whole leaf: %v", err)
	}
	want := append(make([]byte, 2<<20), pattern(1, 4<<20)[2<<20:]...)
	if got := a.read(t, 8<<20, 4<<20); !bytes.Equal(got, want) {
		t.Error("the refused unmap did something")
	}
	a.faults.sealed.Store(false)
	if err := a.do(&Request{Op: OpUnmap, Off: 10 << 20, Len: 1 << 20}); err != nil {
		t.Fatalf("with room again: %v", err)
	}
	if now := b.record(); now.Epoch != epoch || now.Owner != 1 || len(now.InSync) != 2 {
		t.Errorf("the record is %+v, the epoch was %d", now, epoch)
	}
	b.equal()
}

// TestUnmapInParts: where room is short, an unmap becomes several operations, with the same effect.
func TestUnmapInParts(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, _ := b.pair(16 << 20)
	want := pattern(1, 8<<20)
	a.write(t, 0, want)
	a.faults.tight.Store(true)
	before := a.Volume(1).Status().Sequence
	if err := a.do(&Request{Op: OpUnmap, Off: 1 << 20, Len: 5 << 20}); err != nil {
		t.Fatal(err)
	}
	if n := a.Volume(1).Status().Sequence - before; n != 3 {
		t.Errorf("%d operations, want 3", n)
	}
	if clear(want[1<<20 : 6<<20]); !bytes.Equal(a.read(t, 0, len(want)), want) {
		t.Error("the volume has other content")
	}
	b.equal()
}

// TestFullPeer: the pool of a replica in sync is full. The owner refuses what needs room there, though
// its own pool has some, and counts it.
func TestFullPeer(t *testing.T) {
	b := newBench(t)
	pool := &keeping{}
	b.wrapPool(2, func(p Pool) Pool {
		pool.Pool = p
		return pool
	})
	a, _ := b.pair(16 << 20)
	a.write(t, 0, pattern(1, 64<<10))
	a.write(t, 2<<20, append(pattern(2, 8), make([]byte, blockSize-8)...))
	pool.full.Store(true)
	eventually(t, "the owner hears that the pool is full", func() bool {
		return (*a.peers.Load())[2].room.Load() < 1<<20
	})
	if err := a.do(&Request{Op: OpWrite, Off: 1 << 20, Len: 64 << 10, Data: pattern(3, 64<<10)}); !errors.Is(err,
		ErrNoSpace) || a.Refusals() != 1 {
		t.Errorf("new data: %v, %d refusals", err, a.Refusals())
	}
	if err := a.do(&Request{Op: OpWrite, Off: 0, Len: 64 << 10, Data: pattern(4, 64<<10)}); err != nil ||
		a.Refusals() != 1 {
		t.Errorf("an overwrite: %v, %d refusals", err, a.Refusals())
	}
	if err := a.do(&Request{Op: OpWrite, Off: 2 << 20, Len: blockSize, Data: pattern(5, blockSize)}); !errors.Is(err,
		ErrNoSpace) {
		t.Errorf("a long block in place of a short one: %v", err)
	}
}

// TestUnmapBesideFullPeer: the pool of a replica is full, and a part of a range is shared. An unmap of it is how hosts
// make room, so it is refused only if it takes more than it frees.
func TestUnmapBesideFullPeer(t *testing.T) {
	t.Parallel()
	const leaf = leafBlocks * blockSize
	b, pool := newBench(t), &keeping{}
	b.wrapPool(2, func(p Pool) Pool { pool.Pool = p; return pool })
	a, _ := b.pair(8 * leaf)
	a.write(t, 0, pattern(1, 4*leaf))
	a.serve(t, Request{Op: OpClone, Off: 4 * leaf, Len: 2 * leaf, Source: 1})
	pool.full.Store(true)
	eventually(t, "the owner hears that the pool is full", func() bool {
		return (*a.peers.Load())[2].room.Load() < 1<<20
	})
	for _, c := range []struct {
		name   string
		off, n uint64
		want   error
	}{
		{"a part of a shared leaf", 0, leaf / 2, ErrNoSpace},
		{"a shared block and many of its own", 2*leaf - blockSize, leaf, nil},
		{"a whole shared leaf", 4 * leaf, leaf, nil},
	} {
		if err := a.do(&Request{Op: OpUnmap, Off: c.off, Len: c.n}); err != c.want {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	b.equal()
}

// TestOnlyOwnerAdmits: the owner's store has to take a write that has a number. A replica's store may refuse it.
func TestOnlyOwnerAdmits(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var writes atomic.Int32
	b.wrap = func(id NodeID, p Pool) Pool {
		return meddled{Pool: p, append: func(op *lsfs.Op) {
			if op.Kind == lsfs.OpWrite && op.Admitted == (id == 1) {
				writes.Add(1)
			}
		}}
	}
	a, _ := b.pair(4 << 20)
	if a.write(t, 0, pattern(1, blockSize)); writes.Load() != 2 {
		t.Errorf("%d of two stores were told the truth", writes.Load())
	}
}

// TestOverdrawnPeer: a full pool that lacks the blocks of a lost disk limits no writes, until it has them again.
func TestOverdrawnPeer(t *testing.T) {
	t.Parallel()
	b, pool := newBench(t), &keeping{}
	b.wrapPool(2, func(p Pool) Pool { pool.Pool = p; return pool })
	a, c := b.pair(16 << 20)
	if pool.missing.Store(blockSize); c.Overdrawn(2) {
		t.Error("a pool with room is overdrawn")
	}
	pool.full.Store(true)
	eventually(t, "the owner hears of it", func() bool { return a.Overdrawn(2) })
	a.write(t, 0, pattern(1, 64<<10))
	pool.missing.Store(0)
	eventually(t, "the owner hears of the repair", func() bool { return !a.Overdrawn(2) })
	err := a.do(&Request{Op: OpWrite, Off: 1 << 20, Len: blockSize, Data: pattern(2, blockSize)})
	if !errors.Is(err, ErrNoSpace) {
		t.Errorf("new data: %v", err)
	}
	b.createAs(2, 1<<20, 3) // its owner never comes
	eventually(t, "the new volume is known", func() bool { return c.Volume(2) != nil })
	if c.Overdrawn(2) {
		t.Error("a new copy lifts the limit of a node that was whole")
	}
}

// TestFullStranger: the pool of a replica that is out of sync, and cannot be filled, is full. Hosts go on writing to
// the copies in sync.
func TestFullStranger(t *testing.T) {
	b := newBench(t)
	pool := &keeping{}
	b.wrapPool(2, func(p Pool) Pool {
		pool.Pool = p
		return pool
	})
	a, c := b.pair(16 << 20)
	a.write(t, 0, pattern(1, 64<<10))
	c.faults.broken.Store(&errBadPage)
	a.write(t, 0, pattern(2, 64<<10))
	b.inSync(1)
	pool.full.Store(true)
	eventually(t, "the owner hears that the pool is full", func() bool {
		p := (*a.peers.Load())[2]
		return p != nil && p.room.Load() < 1<<20
	})
	if err := a.do(&Request{Op: OpWrite, Off: 1 << 20, Len: 1 << 20, Data: pattern(3, 1<<20)}); err != nil {
		t.Errorf("a write to the copy in sync: %v", err)
	}
}

// TestFailedFilling (Y6): a replica that cannot be filled takes nothing more. Until the next attempt
// hosts do not wait for it.
func TestFailedFilling(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(16 << 20)
	a.write(t, 0, pattern(1, 64<<10))
	c.faults.broken.Store(&errBadPage)
	a.write(t, 0, pattern(2, 64<<10))
	b.inSync(1)
	v := a.Volume(1)
	eventually(t, "an attempt has failed, and its stream has ended", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		s, f := v.owner.syncing[2], v.owner.follower(2)
		return s != nil && s.ctx.Err() != nil && f != nil && f.link == nil
	})
	for i := range uint64(2 * mirrorWindow) {
		a.write(t, 0, pattern(i, 4096))
	}
}

// refusing is a pool that has room for the blocks of a resync, but none for those that hosts write.
type refusing struct {
	Pool
	full *atomic.Bool
}

func (p refusing) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpWrite && p.full.Load() {
		failWith(op, lsfs.ErrNoSpace)
	}
	p.Pool.Append(op)
}

// TestStreamRefused: a replica cannot be filled because it refuses all writes that hosts make meanwhile. The operator
// is told, as of any other reason.
func TestStreamRefused(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var full atomic.Bool
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 2 {
			return refusing{p, &full}
		}
		return p
	}
	a, _ := b.pair(16 << 20)
	a.write(t, 0, pattern(1, 1<<20))
	full.Store(true)
	began := time.Now()
	for i := uint64(0); !strings.Contains(b.eventsOf(1), "resync-failing"); i++ {
		a.write(t, i%256*4096, pattern(i, 4096))
		if time.Since(began) > patience {
			t.Fatal("nobody is told")
		}
	}
}

// lateWrites is a pool that keeps writes of hosts back, in their order.
type lateWrites struct {
	Pool
	late atomic.Bool
	mu   sync.Mutex
	ops  []*lsfs.Op
}

func (p *lateWrites) Append(op *lsfs.Op) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.late.Load() && op.Kind == lsfs.OpWrite {
		p.ops = append(p.ops, op)
	} else {
		p.Pool.Append(op)
	}
}

// next passes the first of them on to the store, which has no room for it if full is set.
func (p *lateWrites) next(full bool) {
	p.mu.Lock()
	op := p.ops[0]
	p.ops = p.ops[1:]
	if full {
		failWith(op, lsfs.ErrNoSpace)
	}
	p.Pool.Append(op)
	p.mu.Unlock()
	p.Pool.Kick()
}

// TestFullQueue: the pool of a replica has no room for an operation. Others are queued behind it, and the next resync
// begins before the store has come to them. Their failure concerns the volume, and not the whole node.
func TestFullQueue(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]bool{"one link": false, "a new link": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fullQueue(t, cut)
		})
	}
}

// fullQueue is TestFullQueue. cut: the owner sends the last operation on a new link.
func fullQueue(t *testing.T, cut bool) {
	b := newBench(t)
	pool := &lateWrites{}
	b.wrapPool(2, func(p Pool) Pool {
		pool.Pool = p
		return pool
	})
	a, c := b.pair(4 << 20)
	a.write(t, 0, pattern(1, 64<<10))
	locked := func(v *Volume, ok func() bool) func() bool {
		return func() bool {
			v.mu.Lock()
			defer v.mu.Unlock()
			return ok()
		}
	}
	pool.late.Store(true)
	var hosts sync.WaitGroup
	for i := range uint64(3) {
		if old := a.linkTo(2); cut && i == 2 {
			old.Fail(errReplaced)
			v := a.Volume(1)
			eventually(t, "the owner has a new link", locked(v, func() bool {
				f := v.owner.follower(2)
				return f != nil && f.link != nil && f.link != old
			}))
		}
		hosts.Go(func() { a.write(t, i<<20, pattern(2+i, 4096)) })
		eventually(t, "the replica has the write", func() bool {
			pool.mu.Lock()
			defer pool.mu.Unlock()
			return len(pool.ops) == int(i)+1
		})
	}
	pool.late.Store(false)
	pool.next(true)
	hosts.Wait()
	b.inSync(1)
	v := c.Volume(1)
	eventually(t, "a resync waits for the store", locked(v, func() bool { return v.copy.frozen }))
	pool.next(false)
	pool.next(false)
	b.inSync(1, 2)
	b.equal()
}

// TestRoomAfterWait: many writes wait while a snapshot is taken, in a pool that is nearly full. Each of them would find
// room alone. Writes that find none afterwards are refused, and the node goes on.
func TestRoomAfterWait(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	path := filepath.Join(t.TempDir(), "device")
	if err := lsfs.Format(t.Context(), lsfs.FormatConfig{Devices: []string{path}, Sizes: []int64{64 << 20}}); err != nil {
		t.Fatal(err)
	}
	a := b.startOn(1, path, false)
	b.create(1<<30, 1)
	put := func(i uint64) error {
		return a.do(&Request{Op: OpWrite, Off: i * partBytes, Len: partBytes, Data: pattern(i, partBytes)})
	}
	next := uint64(0)
	for ; next == 0 || a.freeRoom() > 4<<20; next++ {
		if err := put(next); err != nil {
			t.Fatal(err)
		}
	}
	v, h := a.Volume(1), wholeVolume(false)
	if err := v.lock(h, nil, nil); err != nil {
		t.Fatal(err)
	}
	const writes = 64
	results := make(chan error, writes)
	for i := range uint64(writes) {
		go func() { results <- put(next + i) }()
	}
	eventually(t, "all writes wait", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		n := 0
		for x := v.locks.waiters.head; x != nil; x = x.next {
			n++
		}
		return n == writes
	})
	v.unlockRange(h)
	refused := 0
	for range writes {
		if err := <-results; errors.Is(err, ErrNoSpace) {
			refused++
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if refused == 0 || refused == writes {
		t.Errorf("%d of %d writes were refused", refused, writes)
	}
	if err := put(0); err != nil {
		t.Errorf("a write that takes no more than it frees: %v", err)
	}
}

// TestOverwriteUnknownBlocks: a full pool has the metadata of its blocks on disk only. It refuses to replace short
// blocks by long ones, and its node goes on. It takes writes that free as much as they need.
func TestOverwriteUnknownBlocks(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	path := filepath.Join(t.TempDir(), "device")
	if err := lsfs.Format(t.Context(), lsfs.FormatConfig{Devices: []string{path}, Sizes: []int64{32 << 20}}); err != nil {
		t.Fatal(err)
	}
	a := b.startOn(1, path, false)
	b.create(1<<30, 1)
	put := func(part uint64, data []byte) error {
		return a.do(&Request{Op: OpWrite, Off: part * partBytes, Len: partBytes, Data: data})
	}
	const shortParts = 16
	for part := range uint64(shortParts) {
		data := make([]byte, partBytes)
		for at := uint64(0); at < partBytes; at += blockSize {
			copy(data[at:], pattern(part<<32|at, 8))
		}
		a.write(t, part*partBytes, data)
	}
	end := uint64(shortParts)
	for put(end, pattern(end, partBytes)) == nil {
		end++
	}
	b.stop(1, a)
	a = b.startOn(1, path, false)
	eventually(t, "the node serves again", func() bool { return a.Volume(1) != nil && a.Volume(1).active.Load() })
	refused := 0
	for part := range uint64(shortParts) {
		if err := put(part, pattern(1<<20+part, partBytes)); errors.Is(err, ErrNoSpace) {
			refused++
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if refused < shortParts-1 {
		t.Errorf("only %d of %d writes were refused", refused, shortParts)
	}
	for part := uint64(shortParts); part < end; part++ {
		if err := put(part, pattern(1<<21+part, partBytes)); err != nil {
			t.Fatalf("a write that takes no more than it frees: %v", err)
		}
	}
}

// TestFullPeerUnknownMap: the pool of a replica is full, clones exist, and the owner has its map on disk only. It takes
// changes that free as much as they need, and refuses those of what the clones share.
func TestFullPeerUnknownMap(t *testing.T) {
	t.Parallel()
	const span, size = 1 << 30, 64 << 10 // of an inner page of the map, and of a change
	b, pool := newBench(t), &keeping{}
	b.wrapPool(2, func(p Pool) Pool { pool.Pool = p; return pool })
	_, start, _ := b.onDisks(2)
	a, _ := b.pairBy(start, 5*span)
	for i := range uint64(4) {
		a.write(t, i*span, pattern(i, size))
	}
	a.serve(t, Request{Op: OpClone, Off: 4 * span, Len: leafBlocks * blockSize, Source: 1})
	b.stopAll()
	pool.full.Store(true)
	start(1)
	start(2)
	a = b.owner(1)
	b.inSync(1, 2)
	eventually(t, "the owner hears that the pool is full", func() bool {
		return (*a.peers.Load())[2].room.Load() < 1<<20
	})
	for _, c := range []struct {
		Request
		want error
	}{
		{Request{Op: OpWrite, Off: span, Data: pattern(9, size)}, nil},
		{Request{Op: OpWrite, Off: 2 * span, Data: make([]byte, size)}, nil},
		{Request{Op: OpUnmap, Off: 3 * span}, nil},
		{Request{Op: OpUnmap, Off: 4 * span}, ErrNoSpace},
		{Request{Op: OpWrite, Off: 0, Data: pattern(10, size)}, ErrNoSpace},
	} {
		c.Len = size
		if err := a.do(&c.Request); err != c.want {
			t.Errorf("operation %d at %#x: %v", c.Op, c.Off, err)
		}
	}
}
