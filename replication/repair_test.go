package replication

import (
	"bytes"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

// placeOn returns the offset of a block that is stored as it is.
func placeOn(t *testing.T, disk *devicetest.Disk, block []byte) int64 {
	t.Helper()
	all := make([]byte, disk.Size())
	disk.Peek(all, 0)
	at := bytes.Index(all, block)
	if at < 0 {
		t.Fatal("the block is not on the disk")
	}
	return int64(at)
}

// TestReadOfBadStretch: a long read meets many bad sectors side by side. A disk takes seconds to refuse each read of
// them, so the host must not wait for one per sector. Afterwards the owner's own copy is whole.
func TestReadOfBadStretch(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	disks, start, _ := b.onDisks(2)
	const size, stretch = 4 << 20, 40 * blockSize
	a, _ := b.pairBy(start, size)
	want := pattern(1, size)
	clear(want[20*blockSize : 30*blockSize])
	a.write(t, 0, want)
	stretches := []int{5 * blockSize, size - stretch - blockSize}
	for _, off := range stretches {
		at := placeOn(t, disks[1], want[off:][:blockSize])
		disks[1].FailRange(devicetest.Read, at, at+stretch, nil)
	}
	var refused atomic.Int32
	disks[1].Observe(func(op devicetest.Op) {
		if op.Err != nil {
			refused.Add(1)
		}
	})
	if got := a.read(t, 512, size-1024); !bytes.Equal(got, want[512:size-512]) {
		t.Error("the content differs")
	}
	if n := refused.Load(); n == 0 || n > 12 {
		t.Errorf("the disk has refused %d reads", n)
	}
	if n := a.store.Stats().Repairs; n < stretch/blockSize || n > size/blockSize*3/4 {
		t.Errorf("%d blocks were replaced", n)
	}
	b.stopAll()
	got := make([]byte, size)
	if err := start(1).store.Volume(1).Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the owner's copy: %v", err)
	}
}
