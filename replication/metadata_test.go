package replication

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// TestUnreadableMetadata: a run of pages of a replica's metadata cannot be read any more, so that parity does not help,
// and the blocks that they tell of change while it is away. Its resync replaces them, and ends.
func TestUnreadableMetadata(t *testing.T) {
	t.Parallel()
	const size = 8 << 20
	b := newBench(t)
	disks, _, open := b.onDisks(2)
	start := func(id NodeID) *testNode {
		return b.startWith(id, lsfs.Config{Devices: []string{"disk"}, ScrubInterval: -1, OpenDevice: open(id)})
	}
	a, c := b.pairBy(start, size)
	want := pattern(1, size)
	a.write(t, 0, want)
	if err := a.Volume(1).TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	b.stop(2, c)
	b.inSync(1)
	copy(want, pattern(2, size/2))
	a.write(t, 0, want[:size/2])
	if n := identities(disks[2], true); n < 32 {
		t.Fatalf("%d pages were damaged", n)
	}
	c = start(2)
	b.inSync(1, 2)
	b.stop(1, a)
	b.inSync(2)
	if got := c.all(t, size/2); !bytes.Equal(got, want[:size/2]) {
		t.Error("the content differs")
	}
}

// TestMetadataGone: pages of identities that a node has in RAM cannot be read any more from its disk, operations refer
// to their blocks, and the power goes. The node's pool opens, its copy does not count before it was compared with the
// other one, and is equal then.
func TestMetadataGone(t *testing.T) {
	t.Parallel()
	for _, bad := range []NodeID{1, 2} {
		const size = 8 << 20
		b := newBench(t)
		b.timing.HeadStart = quickHeadStart // node 2 waits for node 1, which is back and cannot own the volume
		disks, _, open := b.onDisks(2)
		start := func(id NodeID) *testNode {
			return b.startWith(id, lsfs.Config{Devices: []string{"disk"}, ScrubInterval: -1, CheckpointBytes: 1 << 20,
				OpenDevice: open(id)})
		}
		a, _ := start(1), start(2)
		b.create(size, 1)
		b.inSync(1, 2)
		want := pattern(1, size)
		a.write(t, 0, want[:size/2])
		eventually(t, "a checkpoint has pages of identities", func() bool { return identities(disks[bad], false) >= 8 })
		var left *devicetest.Disk
		eventually(t, "metadata is gone", func() bool { // a checkpoint may have written it elsewhere meanwhile
			identities(disks[bad], true)
			a.write(t, size/2, want[:blockSize*100]) // references
			left = disks[bad].Crash(devicetest.CrashOptions{})
			left.SetPath("disk")
			look := left.Crash(devicetest.CrashOptions{})
			s, err := lsfs.Open(t.Context(), lsfs.Config{Devices: []string{"disk"}, Key: b.key, ScrubInterval: -1,
				L1Bytes: 16 << 20, MetadataBytes: 32 << 20, IndexBytes: 4 << 20,
				OpenDevice: func(string) (device.Device, error) { return look, nil }})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			return s.Volume(1).Meta().Inconsistent
		})
		b.stop(bad, b.nodes[bad])
		disks[bad] = left
		filled := func() int { return strings.Count(b.eventsOf(1)+b.eventsOf(2), "resync-done") }
		before := filled()
		start(bad)
		eventually(t, "the copy was compared", func() bool { return filled() > before })
		b.inSync(1, 2)
		b.equal()
		b.stop(1, b.nodes[1])
		b.stop(2, b.nodes[2])
	}
}

// diskPair starts two nodes with a volume in sync. Their disks keep their content when they stop.
func diskPair(t *testing.T, size uint64) (b *bench, disks []*devicetest.Disk, start func(NodeID) *testNode, a, c *testNode) {
	b = newBench(t)
	disks, start, _ = b.onDisks(2)
	a, c = b.pairBy(start, size)
	return b, disks, start, a, c
}

// identities counts the pages of identities on a disk whose blocks are stored whole (docs/disk-format.md), and damages
// them.
func identities(d *devicetest.Disk, damage bool) (n int) {
	page := make([]byte, blockSize)
	for off := int64(1 << 20); off < d.Size(); off += blockSize {
		d.Peek(page, off)
		whole := true
		for at := 64; at < len(page) && whole; at += 64 {
			size, refs := binary.LittleEndian.Uint16(page[at+48:]), binary.LittleEndian.Uint32(page[at+44:])
			whole = size == blockSize && refs > 0 && refs < 10 || size == 0
		}
		if whole && binary.LittleEndian.Uint16(page[64+48:]) == blockSize {
			if n++; damage {
				d.Overwrite(off+64, make([]byte, 8))
			}
		}
	}
	return n
}

// TestReadElsewhere: the owner cannot read the metadata that leads to its blocks. Hosts get them from the other copy
// that counts, and the owner stores them anew.
func TestReadElsewhere(t *testing.T) {
	t.Parallel()
	const size = 8 << 20
	b, disks, start, a, c := diskPair(t, size)
	want := pattern(1, size)
	a.write(t, 0, want)
	b.inSync(1, 2)
	b.stop(2, c)
	b.inSync(1)
	if n := identities(disks[2], true); n < 32 {
		t.Fatalf("%d pages were damaged", n)
	}
	c = start(2)
	b.inSync(1, 2)
	a.moveTo(t, 2)
	eventually(t, "node 2 serves", func() bool { return c.Volume(1).Status().Serving })
	if err := c.store.Volume(1).Read(t.Context(), 0, make([]byte, size)); !damaged(err) {
		t.Fatalf("node 2 can read all by itself: %v", err)
	}
	for _, r := range [][2]int{{0, 1 << 20}, {512, 4096}, {size - 8192, 8192}} {
		if got := c.read(t, uint64(r[0]), r[1]); !bytes.Equal(got, want[r[0]:][:r[1]]) {
			t.Errorf("%d bytes at %d differ", r[1], r[0])
		}
	}
	eventually(t, "node 2 has all again", func() bool {
		c.read(t, 0, size)
		return c.store.Volume(1).Read(t.Context(), 0, make([]byte, size)) == nil
	})
	c.write(t, 512, want[:512])
	copy(want[512:], want[:512])
	if got := c.read(t, 0, 4096); !bytes.Equal(got, want[:4096]) {
		t.Error("a block that was written in part differs")
	}
}

// TestMapGone: pages of maps cannot be read any more. A replica is filled as a whole when a write needs such a page. An
// owner that reads a block behind such a page stores it anew.
func TestMapGone(t *testing.T) {
	t.Parallel()
	for _, write := range []bool{true, false} {
		const size, used = 8 << 20, 7 << 20
		b, disks, start, a, c := diskPair(t, size)
		want := pattern(1, size)
		clear(want[used:])
		a.write(t, 0, want[:used])
		b.inSync(1, 2)
		b.stop(2, c)
		b.inSync(1)
		if n := damageMaps(disks[2]); n < 4 {
			t.Fatalf("%d pages were damaged", n)
		}
		c = start(2)
		b.inSync(1, 2)
		if write {
			at := used - blockSize
			for c.store.Volume(1).Read(t.Context(), uint64(at), make([]byte, blockSize)) == nil {
				at -= blockSize // a checkpoint had only a part of this page, and the log the rest
			}
			a.write(t, uint64(at), want[:blockSize])
			copy(want[at:], want[:blockSize])
			b.inSync(1, 2)
			b.equal()
		}
		a.moveTo(t, 2)
		eventually(t, "node 2 serves", func() bool { return c.Volume(1).Status().Serving })
		own := make([]byte, size)
		if err := c.store.Volume(1).Read(t.Context(), 0, own); write != (err == nil) {
			t.Errorf("node 2 reads by itself, written %t: %v", write, err)
		}
		if got := c.read(t, 0, size); !bytes.Equal(got, want) {
			t.Error("the content differs")
		}
		eventually(t, "node 2 has all again", func() bool {
			c.read(t, 0, size)
			return c.store.Volume(1).Read(t.Context(), 0, own) == nil
		})
		if !bytes.Equal(own, want) {
			t.Error("node 2 has something else")
		}
		c.write(t, 1<<20, want[:blockSize])
		b.inSync(1, 2)
		b.equal()
		b.stop(1, a)
		b.stop(2, c)
	}
}

// TestAnnexMapGone: the owner cannot read the page of the map that leads to the copy of a token. That is repaired like a
// page of the volume.
func TestAnnexMapGone(t *testing.T) {
	t.Parallel()
	const size = 8 << 20 // several pages, so that parity does not help
	b, disks, start, a, c := diskPair(t, size)
	want := pattern(1, size)
	a.write(t, 0, want)
	a.serve(t, Request{Op: OpClone, Off: AnnexOff, Len: size, Source: 1})
	a.serve(t, Request{Op: OpUnmap, Len: size})
	b.stop(2, c)
	b.inSync(1)
	if damageMaps(disks[2]) == 0 {
		t.Fatal("no page was damaged")
	}
	c = start(2)
	b.inSync(1, 2)
	a.moveTo(t, 2)
	eventually(t, "node 2 serves", func() bool { return c.Volume(1).Status().Serving })
	own := make([]byte, size)
	if err := c.store.Volume(1).Read(t.Context(), AnnexOff, own); !damaged(err) {
		t.Fatalf("node 2 can read all by itself: %v", err)
	}
	if !bytes.Equal(c.read(t, AnnexOff, size), want) {
		t.Error("a host reads other content")
	}
	eventually(t, "node 2 has all again", func() bool { return c.store.Volume(1).Read(t.Context(), AnnexOff, own) == nil })
	if !bytes.Equal(own, want) {
		t.Error("node 2 has other content")
	}
}

// TestVersionsGone (Y1): a node cannot read the page that says which chunks have changed. Whether it is the replica or
// the owner, the resync compares these chunks.
func TestVersionsGone(t *testing.T) {
	t.Parallel()
	for _, bad := range []NodeID{1, 2} {
		const size = 8 << 20
		b, disks, start, a, c := diskPair(t, size)
		for i := range uint64(size / chunkBytes) {
			a.write(t, i*chunkBytes, pattern(i, blockSize))
		}
		b.stop(2, c)
		b.inSync(1)
		a.write(t, 0, pattern(9, blockSize))
		b.stop(1, a)
		if damageVersions(disks[bad]) == 0 {
			t.Fatal("no page was damaged")
		}
		n, _ := start(bad), start(3-bad)
		b.inSync(1, 2)
		if b.equal(); n.store.Stats().ChecksumErrors == 0 {
			t.Errorf("node %d has not met the damage", bad)
		}
		b.stopAll()
	}
}

// damageVersions damages the pages of versions that have a row of operations in their chunks 1 to 7, and the headers
// of their commits, which parity needs. It counts the pages.
func damageVersions(d *devicetest.Disk) (n int) {
	page, header := make([]byte, blockSize), int64(0)
	for off := int64(1 << 20); off < d.Size(); off += blockSize {
		d.Peek(page, off)
		if bytes.HasPrefix(page, []byte("TWCOMMIT")) {
			header = off
		}
		word := func(i int) uint64 { return binary.LittleEndian.Uint64(page[8*i:]) }
		if word(1) > 0 && word(7) == word(1)+6 && dedup.IsZero(page[64:]) {
			n++
			d.Overwrite(off, pattern(0, 64))
			d.Overwrite(header+blockSize-64, pattern(1, 64))
		}
	}
	return n
}

// TestMapGoneElsewhere: while a replica is filled, a host's write needs a page that the replica cannot read, in a place
// that the resync does not compare. The replica counts when it has all other blocks of that page, too.
func TestMapGoneElsewhere(t *testing.T) {
	t.Parallel()
	const size, row = 8 << 20, 4 << 20
	b, disks, start, a, c := diskPair(t, size)
	a.write(t, 0, pattern(1, blockSize))
	a.write(t, row, pattern(2, size-row))
	b.inSync(1, 2)
	b.stop(2, c)
	b.inSync(1)
	if n := damageMaps(disks[2]); n < 2 {
		t.Fatalf("%d pages were damaged", n)
	}
	a.write(t, 0, pattern(3, blockSize))
	release := a.stopsAt(t, 0, func() { start(2) })
	a.write(t, size-blockSize, pattern(4, blockSize))
	release()
	b.inSync(1, 2)
	b.equal()
}

// stopsAt holds a block of the owner's volume and has a resync begin, which then waits for the block's chunk until
// release is called.
func (n *testNode) stopsAt(t *testing.T, block vol.BlockNo, begin func()) (release func()) {
	v := n.Volume(1)
	h := &hold{start: block, end: block + 1, exclusive: true}
	if err := v.lock(h, nil, nil); err != nil {
		t.Fatal(err)
	}
	begin()
	eventually(t, "the resync waits for its first chunk", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.locks.waiters.head != nil
	})
	return func() { v.unlockRange(h) }
}

// damageMaps damages the pages of maps on a disk that lead to blocks that were written in a row, and counts them.
func damageMaps(d *devicetest.Disk) (n int) {
	page := make([]byte, blockSize)
	for off := int64(1 << 20); off < d.Size(); off += blockSize {
		d.Peek(page, off)
		row := 0
		for at := 8; at < len(page); at += 8 {
			if w := binary.LittleEndian.Uint64(page[at:]); w != 0 && w == binary.LittleEndian.Uint64(page[at-8:])+1 {
				row++
			}
		}
		if row > 200 {
			n++
			d.Overwrite(off+64, make([]byte, 8))
		}
	}
	return n
}
