package device

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// scatterDevice is ringDevice where the kernel has asynchronous I/O too.
func scatterDevice(t testing.TB, blocks int) (*Metered, *ReadPool) {
	t.Helper()
	d, pool := ringDevice(t, blocks)
	if err := d.Flush(); err != nil { // a read would have to wait for the dirty pages of the file
		t.Fatal(err)
	}
	a := pool.scatter.contexts.take()
	if a == nil {
		t.Skip("no asynchronous I/O here")
	}
	pool.scatter.contexts.put(a)
	return d.(*Metered), pool
}

// everyThird makes n reads of every third block.
func everyThird(t testing.TB, d Device, n int) (reads []*Read) {
	mem := AlignedBuffer(n * Align)
	t.Cleanup(func() { FreeAligned(mem) })
	for i := range n {
		reads = append(reads, &Read{Device: d, P: mem[i*Align:][:Align], Off: int64(3*i+1) * Align})
	}
	return reads
}

// checkBlocks fails the test unless each read has the block at its offset. It clears them.
func checkBlocks(t testing.TB, reads ...*Read) {
	t.Helper()
	for _, r := range reads {
		if got := binary.LittleEndian.Uint64(r.P); r.Err != nil || !r.Ended() || got != uint64(r.Off/Align) {
			t.Errorf("block %d reads as %d, ended %v: %v", r.Off/Align, got, r.Ended(), r.Err)
		}
		clear(r.P)
	}
}

// usedOthers says whether the ring or a goroutine of the pool ever had a read.
func usedOthers(p *ReadPool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ring.mu.Lock()
	defer p.ring.mu.Unlock()
	return p.started > 0 || p.ring.completes
}

// Batches of many short reads need neither the ring nor goroutines, and the device counts their reads.
func TestScatteredReads(t *testing.T) {
	d, pool := scatterDevice(t, 3*scatterMost)
	for _, n := range []int{scatterLeast, scatterMost, 17} {
		reads := everyThird(t, d, n)
		reads[1].Err = errAgain // of an earlier use
		before := d.Usage().Reads
		if err := pool.ReadBatch(reads); err != nil {
			t.Fatal(err)
		}
		checkBlocks(t, reads...)
		if busy, after := d.Reading(); busy || int64(after)-before != int64(n) {
			t.Errorf("%d reads count as %d, under way: %v", n, int64(after)-before, busy)
		}
	}
	if usedOthers(pool) {
		t.Error("reads took another way")
	}
}

func TestWhichBatchesAreScattered(t *testing.T) {
	d, _ := scatterDevice(t, 1)
	with := func(change func(r *Read)) []*Read {
		reads := everyThird(t, d, scatterLeast)
		change(reads[scatterLeast-1])
		return reads
	}
	for name, reads := range map[string][]*Read{
		"few reads":     everyThird(t, d, scatterLeast-1),
		"too many":      everyThird(t, d, scatterMost+1),
		"a long read":   with(func(r *Read) { r.P = make([]byte, scatterBytes+Align) }),
		"no file":       with(func(r *Read) { r.Device = Meter(&meeting{}) }),
		"no direct I/O": with(func(r *Read) { r.Device = Meter(&file{}) }),
	} {
		if scattered(reads) {
			t.Errorf("%s: the batch counts as scattered", name)
		}
	}
}

// More batches than contexts at once: the others take the ring.
func TestScatteredSideBySide(t *testing.T) {
	d, pool := scatterDevice(t, 3*scatterMost)
	var all sync.WaitGroup
	for i := range 3 * aioMost {
		reads := everyThird(t, d, scatterLeast+5*i)
		all.Go(func() {
			for range 10 {
				_ = pool.ReadBatch(reads) // each read has its own error
				checkBlocks(t, reads...)
			}
		})
	}
	all.Wait()
}

// noDescriptor is a device whose requests the kernel does not take.
type noDescriptor struct {
	Device
	begun int
}

func (*noDescriptor) readsDirectly() bool                         { return true }
func (d *noDescriptor) beginRead([]byte, int64) (fd int, ok bool) { d.begun++; return 1 << 30, true }
func (d *noDescriptor) endRead(time.Time, bool)                   { d.begun-- }

// A read that fails anywhere in a batch costs only itself, and the device is free afterwards.
func TestScatteredErrors(t *testing.T) {
	const n = 8
	d, pool := scatterDevice(t, 64)
	if err := os.Truncate(d.Path(), 32*Align); err != nil {
		t.Fatal(err)
	}
	for _, at := range []int{0, 3, n - 1} {
		for off, want := range map[int64]error{40 * Align: io.ErrUnexpectedEOF, 100 * Align: ErrRange} {
			reads := everyThird(t, d, n)
			reads[at].Off = off
			if err := pool.ReadBatch(reads); !errors.Is(err, want) || reads[at].Err != err {
				t.Errorf("read %d at %d: %v, want %v", at, off, err, want)
			}
			checkBlocks(t, append(reads[:at], reads[at+1:]...)...)
		}
		reads, refused := everyThird(t, d, n), &noDescriptor{Device: d}
		reads[at].Device = refused
		_ = pool.ReadBatch(reads)
		if checkBlocks(t, reads...); refused.begun != 0 {
			t.Errorf("%d reads of the refused device have not ended", refused.begun)
		}
	}
	if busy, _ := d.Reading(); busy {
		t.Error("reads are still under way")
	}
}

// While one disk of a batch hangs, the reads of the others end.
func TestScatteredBesideHungDisk(t *testing.T) {
	d, pool := scatterDevice(t, 64)
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	defer to.Close()
	reads := everyThird(t, d, 8)
	hung, others := reads[0], reads[1:]
	hung.Device, hung.Off = &pipe{from: from}, 0
	done := make(chan error)
	go func() { done <- pool.ReadBatch(reads) }()
	deadline := time.Now().Add(time.Minute)
	for _, r := range others {
		for !r.Ended() && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
		}
	}
	if hung.Ended() || !others[len(others)-1].Ended() {
		t.Errorf("the hung read has ended: %v; the last of the others: %v", hung.Ended(), others[len(others)-1].Ended())
	}
	if _, err := to.Write(make([]byte, Align)); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
	checkBlocks(t, others...)
}

// A closed pool has no contexts, and makes none.
func TestScatteredAfterClose(t *testing.T) {
	d, _ := scatterDevice(t, 64)
	pool, reads := NewReadPool(1), everyThird(t, d, 8)
	if err := pool.ReadBatch(reads); err != nil {
		t.Fatal(err)
	}
	pool.Close()
	if err := pool.ReadBatch(reads); !errors.Is(err, ErrClosed) || len(pool.scatter.contexts.free) > 0 {
		t.Errorf("%v, with %d contexts", err, len(pool.scatter.contexts.free))
	}
}

// BenchmarkScattered reads batches of random pages, one after the other.
func BenchmarkScattered(b *testing.B) {
	const blocks = 16384
	for _, n := range []int{4, 16, 64} {
		for _, way := range []string{"ring", "own"} {
			b.Run(fmt.Sprintf("%d/%s", n, way), func(b *testing.B) {
				d, pool := scatterDevice(b, blocks)
				if way == "ring" {
					pool.scatter.close()
				}
				reads, x, before := everyThird(b, d, n), uint64(1), processTime(b)
				b.ReportAllocs()
				for b.Loop() {
					for _, r := range reads {
						x = x*6364136223846793005 + 1442695040888963407
						r.Off = int64(x>>33%blocks) * Align
					}
					if err := pool.ReadBatch(reads); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(float64((processTime(b)-before).Microseconds())/float64(b.N*n), "cpu-us/read")
			})
		}
	}
}

func processTime(t testing.TB) time.Duration {
	var used unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &used); err != nil {
		t.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
