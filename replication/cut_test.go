package replication

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// TestCutWhileFilled (Y9): a replica loses power at every second write or flush of its resync,
// with a part of what was not flushed. Where it says that it is consistent it is equal to
// the owner; else the next resync makes it equal, whatever the cut has taken back. The
// replica has a tail that the owner has not, in several places of chunks that the owner
// has not touched since: their versions go down, and must not before the content is there.
func TestCutWhileFilled(t *testing.T) {
	t.Parallel()
	const chunks = 6
	b := newBench(t)
	disks, start, open := b.onDisks(2) // their segments are small: the works of a chunk do not fit one commit
	a, c := b.pairBy(start, chunks<<20)
	for i := range uint64(chunks) {
		a.write(t, i<<20, pattern(i, 1<<20))
	}
	b.stop(2, c)
	b.inSync(1)
	// Writes that the replica made when it was the owner, and sent to no other node: in chunks 0
	// and 1, which the present owner does not change, and in chunk 2.
	tail(t, disks[2], open(2), b.key, []vol.BlockNo{10, 100, 200, 256 + 0, 256 + 130, 512 + 40})
	for i := range uint64(3) {
		a.write(t, (i+2)<<20, pattern(50+i, 1<<20))
	}

	// The moments of one resync.
	type moment struct {
		how  devicetest.CrashOptions
		disk *devicetest.Disk
	}
	var mu sync.Mutex
	var moments []moment
	seen := 0
	disks[2].Observe(func(op devicetest.Op) {
		if op.Kind != devicetest.Write && op.Kind != devicetest.Flush {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		n := seen
		if seen++; n%2 == 0 { // half of them take eight seconds
			return
		}
		how := devicetest.CrashOptions{Seed: uint64(n), Keep: float64(n%3) / 2, InOrder: n%4 == 1}
		left := disks[2].Crash(how)
		left.SetPath("disk")
		moments = append(moments, moment{how, left})
	})
	c = start(2)
	b.inSync(1, 2)
	disks[2].Observe(nil)
	if c.store.Stats().Relaxed == 0 {
		t.Error("no commit of the resync was left to a later flush")
	}
	b.equal()
	b.stop(2, c)
	b.inSync(1)

	mixed := 0
	for i, m := range moments {
		disks[2] = m.disk
		c := start(2)
		if c.store.Volume(1).Meta().Inconsistent {
			mixed++
		}
		b.inSync(1, 2)
		b.equal()
		b.stop(2, c)
		b.inSync(1)
		if t.Failed() {
			t.Fatalf("cut %d of %d, %s", i, len(moments), m.how)
		}
	}
	if mixed < 8 {
		t.Errorf("%d of %d cuts were in the middle", mixed, len(moments))
	}
	t.Logf("%d cuts, %d of them in the middle", len(moments), mixed)
}

// crowded is a pool that has no room for what a resync copies to one block, while full is set.
type crowded struct {
	Pool
	block   vol.BlockNo
	full    atomic.Bool
	refused atomic.Int32
}

func (p *crowded) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpCopy && op.Start == p.block && p.full.Load() {
		p.refused.Add(1)
		failWith(op, lsfs.ErrNoSpace)
	}
	p.Pool.Append(op)
}

// TestChunkWithoutRoom (Y9): a replica has a tail in a chunk that the owner has not touched. Its pool takes the end of
// the owner's chunk, and not the middle. The version does not go down, so a later resync still finds the chunk.
func TestChunkWithoutRoom(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	disks, start, open := b.onDisks(2)
	a, c := b.pairBy(start, 4<<20)
	a.write(t, 0, pattern(1, 1<<20))
	b.stop(2, c)
	b.inSync(1)
	tail(t, disks[2], open(2), b.key, []vol.BlockNo{10, 100})

	pool := &crowded{block: 10}
	pool.full.Store(true)
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 2 {
			pool.Pool, p = p, pool
		}
		return p
	}
	start(2)
	eventually(t, "a second attempt, after the first one has stored what it could", func() bool {
		return pool.refused.Load() > 1
	})
	b.stop(1, a) // it forgets which chunks are left
	pool.full.Store(false)
	start(1)
	b.inSync(1, 2)
	b.equal()
}

// tail appends writes of 64 blocks to the copy of volume 1 on a disk, as a node does that
// owns it and reaches nobody.
func tail(t *testing.T, disk *devicetest.Disk, open func(string) (device.Device, error), key dedup.Key,
	at []vol.BlockNo) {
	t.Helper()
	r := dedup.NewReducer(key)
	var ops []*lsfs.Op
	for i, start := range at {
		data := pattern(uint64(1000+i), 64*blockSize)
		op := &lsfs.Op{Kind: lsfs.OpWrite, Start: start, Count: 64}
		for k := range 64 {
			plain := data[k*blockSize:][:blockSize]
			var fp dedup.Fingerprint = r.Fingerprint(plain)
			op.Blocks = append(op.Blocks, dedup.Block{Fingerprint: fp, Encoding: dedup.Raw, Data: plain,
				Sum: dedup.Sum(plain)})
		}
		ops = append(ops, op)
	}
	tailOf(t, disk, open, key, ops)
}

// tailOf is tail for operations of any kind on volume 1, which get their numbers here.
func tailOf(t *testing.T, disk *devicetest.Disk, open func(string) (device.Device, error), key dedup.Key,
	ops []*lsfs.Op) {
	t.Helper()
	store, err := lsfs.Open(t.Context(), lsfs.Config{Devices: []string{"disk"}, OpenDevice: open, Key: key,
		L1Bytes: 16 << 20, MetadataBytes: 32 << 20, IndexBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	id := store.Volume(1).Meta().Durable
	done := make(chan error, len(ops))
	for _, op := range ops {
		id.Seq++
		op.Volume, op.ID, op.Done = 1, id, func(_ *lsfs.Op, err error) { done <- err }
		store.Append(op)
		store.Kick()
	}
	for range ops {
		err = errors.Join(err, <-done)
	}
	if err = errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
	disk.Reopen()
}

// TestCopyOfWrongSum (CHECKED): a block that arrives with another sum than its content's
// is stored nowhere; the resync ends, and the node goes on.
func TestCopyOfWrongSum(t *testing.T) {
	b := newBench(t)
	a, c := b.pair(4 << 20)
	a.write(t, 0, pattern(1, 1<<20))
	v := c.Volume(1)
	var fps [wire.ChunkBlocks]dedup.Fingerprint
	if err := v.localCopy().Fingerprints(t.Context(), 0, fps[:]); err != nil {
		t.Fatal(err)
	}
	before := fps[3]
	data := pattern(9, blockSize)
	fps[3] = dedup.NewReducer(b.key).Fingerprint(data)
	sc := wire.SyncChunk{Version: 99, Fingerprints: fps[:], Index: []uint32{3},
		Blocks: []dedup.Block{{Fingerprint: fps[3], Encoding: dedup.Raw, Data: data, Sum: dedup.Sum(data) ^ 1}}}
	meta := wire.AppendSyncChunk(nil, &sc)
	if _, err := v.copy.filling.apply(t.Context(), v.localCopy(), v.localCopy().Blocks(), 1, false, meta,
		data); !errors.Is(err, lsfs.ErrInvalidOp) {
		t.Errorf("a block with a wrong sum: %v", err)
	}
	if err := v.localCopy().Fingerprints(t.Context(), 0, fps[:]); err != nil || fps[3] != before {
		t.Errorf("it was stored: %v", err)
	}
	a.write(t, 2<<20, pattern(2, 1<<20)) // both go on
	b.equal()
	if n := fmt.Sprint(b.record().InSync); n != "[1 2]" {
		t.Errorf("in sync are %s", n)
	}
}
