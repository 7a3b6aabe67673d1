package replication

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// rotten is a pool whose block of volume 1 cannot be read until it is written anew.
type rotten struct {
	Pool
	block vol.BlockNo
	good  atomic.Bool
	full  bool        // a repair finds no room, and
	kept  atomic.Bool // was put into the cache
}

type rottenCopy struct {
	Copy
	p *rotten
}

// around makes p the double of a pool.
func (p *rotten) around(pool Pool) Pool {
	p.Pool = wrappedPool{pool, func(c Copy) Copy { return rottenCopy{c, p} }}
	return p
}

func (p *rotten) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpWrite && op.Start <= p.block && p.block < op.Start+vol.BlockNo(op.Count) {
		p.good.Store(true)
	}
	p.Pool.Append(op)
}

func (c rottenCopy) Repair(ctx context.Context, block vol.BlockNo, intact dedup.Block) error {
	if c.p.full {
		c.p.kept.Store(true)
		return lsfs.ErrNoSpace
	}
	return c.Copy.Repair(ctx, block, intact)
}

// GiveUp does not ask the store, which would find the block intact.
func (c rottenCopy) GiveUp(context.Context, vol.BlockNo, dedup.Fingerprint, lsfs.Loss) (again bool, err error) {
	return false, nil
}

func (c rottenCopy) damage(start vol.BlockNo, n int) error {
	if c.p.good.Load() || c.p.block < start || start+vol.BlockNo(n) <= c.p.block {
		return nil
	}
	var fp [1]dedup.Fingerprint
	if err := c.Fingerprints(context.Background(), c.p.block, fp[:]); err != nil {
		return err
	}
	return &lsfs.CorruptError{BID: 1, Volume: 1, Block: c.p.block, Fingerprint: fp[0], What: "block"}
}

func (c rottenCopy) TryRead(off uint64, dst []byte) bool {
	return (c.p.kept.Load() || c.damage(vol.BlockNo(off/blockSize), (len(dst)+blockSize-1)/blockSize) == nil) &&
		c.Copy.TryRead(off, dst)
}

func (c rottenCopy) Read(ctx context.Context, off uint64, dst []byte) error {
	if err := c.damage(vol.BlockNo(off/blockSize), (len(dst)+blockSize-1)/blockSize); err != nil && !c.p.kept.Load() {
		return err
	}
	return c.Copy.Read(ctx, off, dst)
}

func (c rottenCopy) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	for _, i := range index {
		if err := c.damage(start+vol.BlockNo(i), 1); err != nil {
			return err
		}
	}
	return c.Copy.ReadChosen(ctx, start, index, dst, buf)
}

// TestLostBlock: a block that was written while the replica was away is damaged on the
// only copy. The resync copies all the rest, says what stops it, and ends when the block
// has been overwritten (Y8).
func TestLostBlock(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	path := filepath.Join(t.TempDir(), "device")
	const size = 8 << 20
	bad := &rotten{block: 700}
	bad.good.Store(true)
	b.wrapPool(1, bad.around)
	a := b.start(1)
	c := b.startOn(2, path, true)
	b.create(size, 1)
	b.inSync(1, 2)
	want := pattern(1, size)
	a.write(t, 0, pattern(3, 4<<20))
	b.stop(2, c)
	a.write(t, 0, want) // alone
	b.inSync(1)
	bad.good.Store(false)
	c = b.startOn(2, path, false)
	eventually(t, "the event", func() bool { return strings.Contains(b.eventsOf(1), "resync-blocked") })
	if err := a.do(&Request{Op: OpRead, Off: 700 * blockSize, Len: blockSize,
		Data: make([]byte, blockSize)}); !errors.Is(err, ErrMedium) {
		t.Errorf("a read of the lost block: %v, want %v", err, ErrMedium)
	}
	if r := b.record(); r.Has(2) {
		t.Fatal("a replica without the block counts")
	}
	again := pattern(2, blockSize)
	copy(want[700*blockSize:], again)
	a.write(t, 700*blockSize, again)
	b.inSync(1, 2)
	b.equal()
	if got := c.all(t, size); !bytes.Equal(got, want) {
		t.Error("the content differs")
	}
	if n := strings.Count(b.eventsOf(1), "resync-blocked"); n != 1 {
		t.Errorf("told %d times", n)
	}
}

// TestResyncWithoutRoomForRepairs: the owner has a damaged block and no room for an intact one. It
// fills a new replica with the intact block of another one.
func TestResyncWithoutRoomForRepairs(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.members = []NodeID{1, 2, 3}
	bad := &rotten{block: 700, full: true}
	bad.good.Store(true)
	b.wrapPool(1, bad.around)
	a, _, c := b.start(1), b.start(2), b.start(3)
	const size = 8 << 20
	b.create(size, 1)
	b.inSync(1, 2)
	want := pattern(1, size)
	a.write(t, 0, want)
	b.inSync(1, 2) // so the other one has it
	bad.good.Store(false)
	b.addReplica(3, ReplicaID{3})
	b.inSync(1, 2, 3)
	if got := c.all(t, size); !bytes.Equal(got, want) {
		t.Error("the content differs")
	}
}

// TestLostBlocksCarried: blocks that were written while the replica was away, one of them into a
// snapshot, are damaged on the only disk that has them. The replica counts all the same, and
// refuses them as the owner does (Y8). One is restored with the very content that was lost; the
// disk gives another back when it is needed; the third stays lost.
func TestLostBlocksCarried(t *testing.T) {
	t.Parallel()
	const size = 4 << 20
	b := newBench(t)
	disks, _, open := b.onDisks(2)
	start := b.carryingLost(open)
	a, c := b.pairBy(start, size)
	want := pattern(1, size)
	a.write(t, 0, want)
	b.stop(2, c)
	blocks := []int{256, 300, 700} // the first is the first of its chunk
	flip := func(plain []byte) {
		t.Helper()
		disks[1].FlipBit(placeOn(t, disks[1], plain[:64]), 8*2000)
	}
	for i, no := range blocks {
		copy(want[no*blockSize:], pattern(uint64(10+i), blockSize))
		a.write(t, uint64(no)*blockSize, want[no*blockSize:][:blockSize])
	}
	if err := a.Volume(1).TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	b.inSync(1)
	for _, no := range blocks {
		flip(want[no*blockSize:])
	}
	c = start(2)
	b.inSync(1, 2)
	b.equal()
	if events := b.eventsOf(1); !strings.Contains(events, "blocks-lost") || strings.Contains(events, "resync-blocked") {
		t.Errorf("told was %s", events)
	}
	lost := func(n *testNode, no int) bool {
		t.Helper()
		err := n.do(&Request{Op: OpRead, Off: uint64(no) * blockSize, Len: blockSize, Data: make([]byte, blockSize)})
		if err != nil && !errors.Is(err, ErrMedium) {
			t.Fatal(err)
		}
		return err != nil
	}
	for _, n := range []*testNode{a, c} {
		for _, no := range blocks {
			if !lost(n, no) {
				t.Errorf("node %d reads block %d", n.self, no)
			}
		}
		var bad *lsfs.CorruptError
		if err := n.store.Snapshot(50).Read(t.Context(), uint64(blocks[2])*blockSize,
			make([]byte, blockSize)); !errors.As(err, &bad) {
			t.Errorf("node %d reads a lost block of the snapshot: %v", n.self, err)
		}
	}
	b.stop(1, a)
	b.inSync(2)
	if !lost(c, blocks[0]) || !lost(c, blocks[1]) {
		t.Error("the replica reads a lost block")
	}
	c.write(t, uint64(blocks[0])*blockSize, want[blocks[0]*blockSize:][:blockSize])
	flip(want[blocks[1]*blockSize:]) // back
	a = start(1)
	b.inSync(1, 2)
	b.equal()
	for _, n := range []*testNode{a, c} {
		if lost(n, blocks[0]) || lost(n, blocks[1]) || !lost(n, blocks[2]) {
			t.Errorf("node %d: of the lost blocks %v %v %v are still", n.self, lost(n, blocks[0]), lost(n, blocks[1]),
				lost(n, blocks[2]))
		}
	}
	b.stop(1, a)
	b.inSync(2)
	if got := c.read(t, uint64(blocks[0])*blockSize, 64*blockSize); !bytes.Equal(got,
		want[blocks[0]*blockSize:][:len(got)]) {
		t.Error("the replica has not what was restored")
	}
}
