package replication

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// coldCopy has no block in RAM.
type coldCopy struct{ Copy }

func (coldCopy) TryRead(uint64, []byte) bool { return false }

func coldPool(p Pool) Pool { return wrappedPool{p, func(c Copy) Copy { return coldCopy{c} }} }

// tightPool reports that it has next to no room left.
type tightPool struct{ Pool }

func (p tightPool) Room() lsfs.Room {
	r := p.Pool.Room()
	r.Usable = r.Live + 1<<20
	return r
}

// TestPartialWritesInFlight (W7): writes that share only edges get their numbers while the replica stores nothing.
// Other requests for these blocks wait.
func TestPartialWritesInFlight(t *testing.T) {
	const volume = 1 << 20
	old := pattern(1, volume)
	write := func(sector, sectors uint64) Request {
		data := pattern(1000*sector+sectors, int(sectors*sectorSize))
		return Request{Op: OpWrite, Off: sector * sectorSize, Len: sectors * sectorSize, Data: data}
	}
	journal := []Request{write(1, 2), write(3, 1), write(4, 7), write(11, 22), write(33, 7), write(40, 1)}
	same := write(0, 1)
	same.Data = old[:sectorSize]
	whole := write(3, 2)
	whole.Atomic = true
	lock := Request{Op: OpCompareAndWrite, Off: 4 * sectorSize, Len: sectorSize,
		Data: slices.Concat(old[4*sectorSize:][:sectorSize], pattern(2, sectorSize))}
	for _, c := range []struct {
		name     string
		wrap     func(Pool) Pool
		requests []Request
		numbered int
	}{
		{"a journal", nil, journal, len(journal)},
		{"old content is not in RAM", coldPool, journal, len(journal)},
		{"the same sector", nil, []Request{write(1, 1), write(1, 2), write(1, 3)}, 3},
		{"both edges are in flight", nil, []Request{write(1, 1), write(20, 1), write(2, 18)}, 3},
		{"long writes", nil, []Request{write(1, 600), write(601, 600)}, 8},
		{"inside an earlier write", nil, []Request{write(1, 22), write(9, 1)}, 1},
		{"over an earlier write", nil, []Request{write(9, 1), write(1, 22), write(10, 1)}, 1},
		{"a block in between", nil, []Request{write(1, 22), write(2, 20)}, 1},
		{"behind a whole block", nil, []Request{write(0, 8), write(1, 1)}, 1},
		{"behind a reference", nil, []Request{same, write(1, 1)}, 2},
		{"an atomic write", nil, []Request{write(1, 1), whole, write(6, 1)}, 2},
		{"COMPARE AND WRITE", nil, []Request{write(1, 1), lock, write(2, 1)}, 1},
		{"a full pool", func(p Pool) Pool { return tightPool{p} }, journal[:2], 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.inVirtualTime()
				if c.wrap != nil {
					b.wrapPool(1, c.wrap)
				}
				disks, start, _ := b.onDisks(2)
				a, _ := b.pairBy(start, volume)
				defer b.stopAll()
				v := a.Volume(1)
				eventually(t, "writes may refer to stored blocks", v.policy.shares)
				a.write(t, 0, old)
				a.read(t, 0, 64<<10)
				release := disks[2].Hold(devicetest.Write)
				want := bytes.Clone(old)
				var hosts sync.WaitGroup
				for _, r := range c.requests {
					copy(want[r.Off:], r.Data[uint64(len(r.Data))-r.Len:])
					hosts.Go(func() {
						if err := a.do(&r); err != nil {
							t.Errorf("at %d: %v", r.Off, err)
						}
					})
					synctest.Wait()
				}
				if got := v.Status().InFlight; got != c.numbered {
					t.Errorf("%d operations have a number, want %d", got, c.numbered)
				}
				if v.TryRead(0, make([]byte, 2*blockSize)) {
					t.Error("R2: a read does not wait")
				}
				release()
				if hosts.Wait(); !bytes.Equal(a.read(t, 0, volume), want) {
					t.Error("the volume lacks a write")
				}
				if b.equal(); len(v.locks.passed) > 0 {
					t.Errorf("%d edges are left over", len(v.locks.passed))
				}
			})
		})
	}
}

// TestNeighbours (W7): hosts write to sectors side by side, through both nodes and while the owner changes. None of
// them undoes the write of another.
func TestNeighbours(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	b := newBench(t)
	b.wrapPool(2, coldPool)
	a, c := b.pair(1 << 20)
	var hosts sync.WaitGroup
	var moved atomic.Bool
	off := uint64(0)
	for host, sectors := range []uint64{1, 2, 1, 9, 3, 700, 1, 17, 5, 1, 8, 2} {
		at, r := off, rand.New(rand.NewPCG(seed, uint64(host)))
		off += sectors * sectorSize
		hosts.Go(func() {
			for round := 0; round < 40 || !moved.Load(); round++ {
				n, data := []*testNode{a, c}[r.IntN(2)], pattern(r.Uint64N(3), int(sectors*sectorSize))
				if n.write(t, at, data); !bytes.Equal(n.read(t, at, len(data)), data) {
					t.Errorf("host %d has lost write %d", host, round)
					return
				}
			}
		})
	}
	eventually(t, "hosts write", func() bool { return a.Volume(1).Status().Sequence > 200 })
	a.moveTo(t, 2)
	eventually(t, "hosts write on", func() bool { return c.Volume(1).Status().Sequence > 500 })
	moved.Store(true)
	hosts.Wait()
	b.equal()
}

// unreadableCopy cannot read one block, and no replica has its content.
type unreadableCopy struct {
	coldCopy
	block vol.BlockNo
}

func (c unreadableCopy) Read(ctx context.Context, off uint64, dst []byte) error {
	if start, end := blockRange(off, uint64(len(dst))); start <= c.block && c.block < end {
		return &badBlock{c.block}
	}
	return c.Copy.Read(ctx, off, dst)
}

// A write whose edge cannot be read names that block, and leaves its range unlocked.
func TestUnreadableEdge(t *testing.T) {
	t.Parallel()
	const bad = 100
	b := newBench(t)
	b.wrapPool(1, func(p Pool) Pool {
		return wrappedPool{p, func(c Copy) Copy { return unreadableCopy{coldCopy{c}, bad} }}
	})
	a, _ := b.pair(1 << 20)
	for _, blocks := range []uint64{0, 1, bad} {
		data := pattern(blocks, int(blocks*blockSize+sectorSize))
		r := &Request{Op: OpWrite, Off: (bad - blocks) * blockSize, Len: uint64(len(data)), Data: data}
		if err := a.do(r); !errors.Is(err, ErrMedium) || r.Bad != bad*blockSize {
			t.Errorf("a write of %d bytes ends with %v, at %d", r.Len, err, r.Bad)
		}
	}
	a.write(t, bad*blockSize, pattern(1, blockSize))
}

// roomlessCopy admits no write.
type roomlessCopy struct{ Copy }

func (roomlessCopy) Admit(vol.BlockNo, []dedup.Block) bool { return false }

// A partial write that finds no room leaves its range unlocked.
func TestPartialWithoutRoom(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.wrapPool(1, func(p Pool) Pool { return wrappedPool{p, func(c Copy) Copy { return roomlessCopy{c} }} })
	a, _ := b.pair(1 << 20)
	if err := a.do(&Request{Op: OpWrite, Len: sectorSize, Data: pattern(1, sectorSize)}); err != ErrNoSpace {
		t.Errorf("the write ends with %v", err)
	}
	if !a.Volume(1).locks.clear(0, 1) {
		t.Error("its block is still locked")
	}
}

// A rewrite cannot be postponed, so it must not keep the postponed writes waiting (L7).
func TestRewriteIsNoFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.inVirtualTime()
		disks, start, _ := b.onDisks(2)
		a, _ := b.pairBy(start, 1<<20)
		defer b.stopAll()
		release := disks[2].Hold(devicetest.Write)
		var hosts sync.WaitGroup
		for i, r := range []Request{{Op: OpWrite, Off: sectorSize}, {Op: OpOrWrite}, {Op: OpWrite}} {
			r.Off, r.Len, r.Data = r.Off+uint64(i)*2*longBytes, longBytes, pattern(uint64(i), longBytes)
			hosts.Go(func() { a.serve(t, r) })
		}
		synctest.Wait()
		if n, long := a.Volume(1).Status().InFlight, a.works.flood.bytes.Load(); n != 3 || long != longBytes {
			t.Errorf("%d operations in flight count as %d bytes", n, long)
		}
		release()
		hosts.Wait()
	})
}

func TestDivide(t *testing.T) {
	for _, c := range []struct {
		off, bytes uint64
		want       []int
	}{
		{0, 2 * partBytes, []int{partBytes, partBytes}},
		{blockSize, 256 << 10, []int{128 << 10, 128 << 10}},
		{512, partBytes, []int{3584, partBytes - blockSize, 512}},
		{512, partBytes + 3584, []int{3584, partBytes}},
		{0, partBytes + 512, []int{partBytes, 512}},
	} {
		var got []int
		for _, part := range divide(c.off, make([]byte, c.bytes)) {
			got = append(got, len(part))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%d bytes at %d: %v, want %v", c.bytes, c.off, got, c.want)
		}
	}
}
