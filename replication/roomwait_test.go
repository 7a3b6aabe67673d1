package replication

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
)

// smallPool formats a pool of many small segments, and returns its devices.
func smallPool(t *testing.T, size int64) []string {
	t.Helper()
	devices := []string{filepath.Join(t.TempDir(), "device")}
	err := lsfs.Format(t.Context(), lsfs.FormatConfig{Devices: devices, Sizes: []int64{size}, SegmentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	return devices
}

// TestForgeryOfForgottenRepeats (Y15): a snapshot has clones of an image that the replica's index cannot remember. As
// separate data they are twice as large as its pool. The forging waits while they are merged, and never fails.
func TestForgeryOfForgottenRepeats(t *testing.T) {
	t.Parallel()
	const image, copies = 64 << 20, 6
	b := newBench(t)
	a := b.start(1)
	b.create(image*copies, 1)
	b.inSync(1)
	for off := uint64(0); off < image; off += chunkBytes {
		a.write(t, off, pattern(off, chunkBytes))
	}
	for off := uint64(image); off < image*copies; off += 8 << 20 {
		a.serve(t, Request{Op: OpClone, Off: off, Len: 8 << 20, Source: 1, SourceOff: off % image})
	}
	if err := a.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	a.serve(t, Request{Op: OpUnmap, Len: image * copies})

	var forgings atomic.Int32
	b.wrapPool(2, func(p Pool) Pool {
		return steppingPool{p, func(step string) {
			if step == "snapshot 10 begins" {
				forgings.Add(1)
			}
		}}
	})
	c := b.startWith(2, lsfs.Config{Devices: smallPool(t, 256<<20), IndexBytes: 64 << 10, Catalogue: t.TempDir()})
	eventually(t, "the resync", func() bool { r := b.record(); return r.Has(2) || forgings.Load() > 1 })
	if n, merged := forgings.Load(), c.store.Merge().Bytes; n != 1 || merged == 0 {
		t.Fatalf("%d forgings, %d bytes merged", n, merged)
	}
	b.equal()
}

// TestCopyThatFitsOnlyPacked (Y15): a new copy is larger than its pool as the blocks arrive. The replica packs them,
// young as they are, before its pool is full.
func TestCopyThatFitsOnlyPacked(t *testing.T) {
	t.Parallel()
	const size = 144 << 20
	b := newBench(t)
	a := b.start(1)
	b.create(size, 1)
	b.inSync(1)
	rng := rand.New(rand.NewPCG(1, 1))
	for off := uint64(0); off < size; off += chunkBytes {
		var text []byte
		for len(text) < chunkBytes {
			text = fmt.Appendf(text, "the volume has %d blocks; ", rng.IntN(100_000))
		}
		a.write(t, off, text[:chunkBytes])
	}
	c := b.startWith(2, lsfs.Config{Devices: smallPool(t, 64<<20)})
	if room, needs := c.store.Room(), a.store.Room(); needs.Live <= room.Usable {
		t.Fatalf("%d bytes fit into %d as they are", needs.Live, room.Usable)
	}
	b.inSync(1, 2)
	if n := c.store.Stats().SpaceRefused; n != 0 {
		t.Errorf("the pool was full, and has refused %d operations", n)
	}
	b.equal()
}

// seekingPool tells when it is asked to seek room, and has nothing to gain.
type seekingPool struct {
	Pool
	asked func()
}

func (p seekingPool) SeekRoom() bool {
	p.asked()
	return false
}

// TestMemberAwaitsNoRoom (Y15): a replica in sync gets calls for snapshots in M3, while hosts wait.
func TestMemberAwaitsNoRoom(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.wrapPool(2, func(p Pool) Pool { return seekingPool{p, func() { t.Error("the replica waits for room") }} })
	a, _ := b.pair(chunkBytes)
	_, err := a.linkTo(2).Call(wire.Header{Volume: 1, Epoch: uint64(b.record().Epoch)}, wire.SnapCompare,
		make([]byte, 8), nil, t.Context().Done())
	if !errors.Is(err, link.ErrAbsent) {
		t.Errorf("the answer is %v", err)
	}
}

// onceFull has no room for the first operation.
type onceFull struct {
	Pool
	full *atomic.Bool
}

func (p onceFull) Append(op *lsfs.Op) {
	if p.full.Swap(false) {
		failWith(op, lsfs.ErrNoSpace)
	}
	p.Pool.Append(op)
}

// TestWhenCopyAwaitsRoom (Y15): a copy that catches up waits only after it has found no room. None waits while the
// owner holds a range: a host writes during the wait, so the owner compares the only chunk again under its lock.
func TestWhenCopyAwaitsRoom(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		returns, full bool
		waits         int64
	}{
		"a new copy":           {waits: 1},
		"it catches up":        {returns: true},
		"it has found no room": {returns: true, full: true, waits: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			a := b.start(1)
			b.create(chunkBytes, 1)
			pool := lsfs.Config{Devices: smallPool(t, 64<<20)}
			if c.returns {
				old := b.startWith(2, pool)
				b.inSync(1, 2)
				a.write(t, 0, pattern(1, blockSize))
				b.stop(2, old)
			}
			a.write(t, 0, pattern(2, chunkBytes))
			b.inSync(1)

			var full atomic.Bool
			var waits atomic.Int64
			full.Store(c.full)
			b.wrapPool(2, func(p Pool) Pool {
				return seekingPool{onceFull{p, &full}, func() {
					if waits.Add(1) > 1 {
						return
					}
					if err := a.do(&Request{Op: OpWrite, Len: blockSize, Data: pattern(3, blockSize)}); err != nil {
						t.Error(err)
					}
				}}
			})
			replica := b.startWith(2, pool)
			b.inSync(1, 2)
			if n := waits.Load(); n != c.waits {
				t.Errorf("%d calls have waited for room, want %d", n, c.waits)
			}
			if replica.Volume(1).copy.filling.outgrown.Load() {
				t.Error("the next resync would wait too")
			}
			b.equal()
		})
	}
}
