package replication

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs"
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

// refusals makes each failed operation of a disk take some time, and counts them.
func refusals(disk *devicetest.Disk, takes time.Duration) *atomic.Int32 {
	n := new(atomic.Int32)
	disk.Observe(func(op devicetest.Op) {
		if op.Err != nil {
			n.Add(1)
			time.Sleep(takes)
		}
	})
	return n
}

// TestReadOfBadSectorAlone: without another replica the host gets its error after one attempt.
func TestReadOfBadSectorAlone(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	b := newBench(t)
	disks, start, _ := b.onDisks(1)
	a := start(1)
	b.create(size, 1)
	eventually(t, "the owner serves", func() bool { return a.Volume(1) != nil && a.Volume(1).Serving() })
	want := pattern(1, size)
	a.write(t, 0, want)
	at := placeOn(t, disks[1], want[:blockSize])
	disks[1].FailRange(devicetest.Read, at, at+blockSize, nil)
	refused := refusals(disks[1], 0)
	err := a.do(&Request{Op: OpRead, Len: size, Data: make([]byte, size)})
	if n := refused.Load(); !errors.Is(err, ErrMedium) || n > 2 {
		t.Errorf("after %d refused reads: %v", n, err)
	}
}

// TestReadOfBadStretch: a long read meets two stretches of bad sectors, which are refused or hold garbage. A disk takes
// seconds to refuse each read, so the host must not wait for one per sector, nor for a repair. Afterwards the owner's
// own copy is whole.
func TestReadOfBadStretch(t *testing.T) {
	t.Parallel()
	const size, stretch = 4 << 20, 20 * blockSize
	for name, spoil := range map[string]func(disk *devicetest.Disk, at int64){
		"refused": func(disk *devicetest.Disk, at int64) { disk.FailRange(devicetest.Read, at, at+stretch, nil) },
		"garbage": func(disk *devicetest.Disk, at int64) { disk.Overwrite(at, pattern(2, stretch)) },
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			disks, start, _ := b.onDisks(2)
			a, _ := b.pairBy(start, size)
			want := pattern(1, size)
			clear(want[20*blockSize : 30*blockSize])
			a.write(t, 0, want)
			for _, no := range []int{5, 770} {
				spoil(disks[1], placeOn(t, disks[1], want[no*blockSize:][:blockSize]))
			}
			refused := refusals(disks[1], 0)
			if got := a.read(t, 512, size-1024); !bytes.Equal(got, want[512:size-512]) {
				t.Error("the content differs")
			}
			if n, repairs := refused.Load(), strings.Count(b.eventsOf(1), "block-repaired"); n > 4 || repairs > 3 {
				t.Errorf("the host has waited for %d refused reads and %d repairs", n, repairs)
			}
			if n := a.store.Stats().Repairs; n < stretch/blockSize || n > size/blockSize*3/4 {
				t.Errorf("%d blocks were replaced", n)
			}
			b.stopAll()
			got := make([]byte, size)
			if err := start(1).store.Volume(1).Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the owner's copy: %v", err)
			}
		})
	}
}

// TestExportOfBadStretch: a reader of a snapshot does not keep the disk busy with one refused read for each sector.
func TestExportOfBadStretch(t *testing.T) {
	t.Parallel()
	const size, snapshot = 1 << 20, 10
	b := newBench(t)
	disks, start, _ := b.onDisks(2)
	a, _ := b.pairBy(start, size)
	want := pattern(1, size)
	a.write(t, 0, want)
	if err := a.Volume(1).TakeSnapshot(t.Context(), snapshot); err != nil {
		t.Fatal(err)
	}
	a.write(t, 0, pattern(2, size))
	at := placeOn(t, disks[1], want[5*blockSize:][:blockSize])
	disks[1].FailRange(devicetest.Read, at, at+20*blockSize, nil)
	refused := refusals(disks[1], 0)
	got := make([]byte, size)
	if err := a.ReadSnapshot(t.Context(), snapshot, 0, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the read of the snapshot: %v", err)
	}
	if n := refused.Load(); n == 0 || n > 2 {
		t.Errorf("%d reads were refused", n)
	}
}

// TestResyncInOutage (Y8): the disk of the only copy refuses all reads while the other node comes back. That node takes
// no lost blocks and does not count, unless the outage lasts.
func TestResyncInOutage(t *testing.T) {
	for _, lasts := range []time.Duration{30 * time.Second, 2 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			const size = 1 << 20
			b := newBench(t)
			b.inVirtualTime()
			disks, start, _ := b.onDisks(2)
			a := start(1)
			defer b.stopAll()
			a.CarryLost()
			b.create(size, 1)
			eventually(t, "the owner serves", func() bool { return a.Volume(1) != nil && a.Volume(1).Serving() })
			// A failed read counts if its buffer still has the right bytes from an earlier use. So the content is new,
			// and no buffer has all of it.
			want, got := pattern(rand.Uint64(), size), make([]byte, size)
			a.write(t, 0, want[:size/2])
			a.write(t, size/2, want[size/2:])
			disks[1].FailRange(devicetest.Read, 0, disks[1].Size(), nil)
			c := start(2)
			time.Sleep(lasts)
			long, r := time.Minute < lasts, b.record()
			if r.Has(2) != long || strings.Contains(b.eventsOf(1), "blocks-lost") != long {
				t.Errorf("after %v: in sync %v, events: %s", lasts, r.InSync, b.eventsOf(1))
			}
			disks[1].Heal()
			b.inSync(1, 2)
			if err := c.store.Volume(1).Read(t.Context(), 0, got); !long && (err != nil || !bytes.Equal(got, want)) {
				t.Errorf("the second copy differs: %v", err)
			}
		})
	}
}

// TestResyncOverSlowBadSectors: the only copy has bad sectors, and its disk takes longer to refuse a read of them than
// a resync may lock a range. A host keeps writing to the same chunk. The second copy comes in sync, and the host never
// waits for the disk.
func TestResyncOverSlowBadSectors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The resync ends within a minute, before the scrub tries the lost blocks again.
		const size, first, bad, written, refusal = 2 << 20, 300, 5, 500, 4 * time.Second
		b := newBench(t)
		b.inVirtualTime()
		disks, start, _ := b.onDisks(2)
		a := start(1)
		a.CarryLost()
		b.create(size, 1)
		eventually(t, "the owner serves", func() bool { return a.Volume(1) != nil && a.Volume(1).Serving() })
		want := pattern(1, size)
		a.write(t, 0, want)
		for no := first; no < first+bad; no++ {
			at := placeOn(t, disks[1], want[no*blockSize:][:blockSize])
			disks[1].FailRange(devicetest.Read, at, at+blockSize, nil)
		}
		refused := refusals(disks[1], refusal)
		c := start(2)
		defer b.stopAll()
		for i, r := uint64(2), b.record(); !r.Has(2); i, r = i+1, b.record() {
			began := time.Now()
			copy(want[written*blockSize:], pattern(i, blockSize))
			a.write(t, written*blockSize, want[written*blockSize:][:blockSize])
			if took := time.Since(began); took > time.Second || i > 600 {
				t.Fatalf("write %d took %v, and the resync is not done", i, took)
			}
			time.Sleep(time.Second)
		}
		if n := refused.Load(); n > 2*bad+1 { // each is read once more before it is given up
			t.Errorf("%d reads were refused for %d bad sectors", n, bad)
		}
		got := make([]byte, blockSize)
		for no := range uint64(size / blockSize) {
			err := c.store.Volume(1).Read(t.Context(), no*blockSize, got)
			if lost := first <= no && no < first+bad; lost != errors.As(err, new(*lsfs.CorruptError)) ||
				!lost && !bytes.Equal(got, want[no*blockSize:][:blockSize]) {
				t.Fatalf("block %d of the second copy: %v", no, err)
			}
		}
	})
}
