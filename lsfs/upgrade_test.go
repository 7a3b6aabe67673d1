package lsfs

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// sampleConfig is that of a pool on a copy of its image.
func sampleConfig(t *testing.T, path string) Config {
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	disk := flatDisk(raw)
	return Config{
		Devices: []string{"flat"}, OpenDevice: func(string) (device.Device, error) { return disk, nil },
		Key: testKey, L1Bytes: 1 << 20, MetadataBytes: 8 << 20, IndexBytes: 64 << 10,
	}
}

// openSample returns what opens a pool from its image, again and again.
func openSample(t *testing.T, path string) func() *Store {
	c := sampleConfig(t, path)
	return func() *Store {
		s, err := Open(context.Background(), c)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

// tale is a block of a few words.
func tale(n uint64) []byte {
	b := make([]byte, dedup.BlockSize)
	copy(b, prose(n)[:180])
	return b
}

// coldSample is what the samples of roots 4 and 5 hold, of tales: volume 1 of 2000 blocks with snapshot 9 of its
// first 700, then 200 of them overwritten, all of it cleaned twice, a checkpoint, and behind it a log in which 42
// blocks were unmapped, 30 overwritten, all was cleaned once more, and 50 are written at 1500, by reference.
func coldSample() []uint64 {
	list := make([]uint64, 2000)
	for i := range 700 {
		list[i] = uint64(i + 1)
	}
	for i := range 200 {
		list[100+i] = uint64(1001 + i)
	}
	clear(list[400:421])
	clear(list[110:131])
	for i := range 30 {
		list[600+i] = uint64(2001 + i)
	}
	for i := range 50 {
		list[1500+i] = uint64(i + 1)
	}
	return list
}

// encodings counts the blocks of a store by their form.
func encodings(t *testing.T, s *Store) map[dedup.Encoding]int {
	t.Helper()
	count := map[dedup.Encoding]int{}
	err := core{s}.eachEntryPage(nil, func(_ BID, page []byte) {
		var e format.Entry
		for i := range format.EntriesPerPage {
			if format.ParseEntry(format.EntryAt(page, i), &e); e.Addr != 0 {
				count[e.Encoding]++
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return count
}

// openCold opens a sample, looks at all of it, cleans it, and opens it again.
func openCold(t *testing.T, path string, was, will dedup.Encoding) {
	start, want := openSample(t, path), coldSample()
	s := start()
	if n := encodings(t, s); n[was] < 300 {
		t.Fatalf("blocks by form: %v", n)
	}
	look := func() {
		t.Helper()
		if n := s.Volume(1).Meta().Durable.Seq; n != 13 {
			t.Fatalf("volume 1 is at %d", n)
		}
		mustEqualAs(t, s.Volume(1), want, tale)
		mustCheck(t, s)
		old := make([]byte, 700*dedup.BlockSize)
		if err := s.Snapshot(9).Read(context.Background(), 0, old); err != nil {
			t.Fatal(err)
		}
		for i := range 700 {
			if !bytes.Equal(old[i*dedup.BlockSize:(i+1)*dedup.BlockSize], tale(uint64(i+1))) {
				t.Fatalf("block %d of the snapshot has changed", i)
			}
		}
		if last := mustScrub(t, s); last.Damaged != 0 || last.Counters != 0 {
			t.Fatalf("%+v", last)
		}
	}
	look()
	_, checkpoint := s.ckpt.numbers()
	groups := s.rooms().cleaner.packing.from.Load() - checkpoint
	for range 3 {
		cleanAll(t, s)
	}
	look()
	if n := encodings(t, s); n[will] < 700 || (groups == 1) != (was == dedup.ZstdGroup) {
		t.Fatalf("blocks by form: %v; groups in %d checkpoints", n, groups)
	}
	mustClose(t, s)
	s = start()
	look()
	mustClose(t, s)
}

// TestOpenRoot4 opens a pool as it was written when roots had version 4, with blocks in zstd, each by
// itself. They become groups, when no program of then can open the pool any more.
func TestOpenRoot4(t *testing.T) { openCold(t, "testdata/pool-root4.gz", dedup.Zstd, dedup.ZstdGroup) }

// TestOpenRoot5 opens a pool with groups, some of which have dead members, and moves of groups in the log.
func TestOpenRoot5(t *testing.T) {
	t.Parallel()
	openCold(t, "testdata/pool-root5.gz", dedup.ZstdGroup, dedup.ZstdGroup)
}

// TestOpenRoot6 opens a pool with families. Its volume got 600 blocks. Then, three times, a snapshot was taken and 20
// blocks in two leaves were overwritten. The last writes are in the log.
func TestOpenRoot6(t *testing.T) {
	t.Parallel()
	s := openSample(t, "testdata/pool-root6.gz")()
	want := make([]uint64, 1024)
	fill := func(at int, first uint64, n int) {
		for i := range n {
			want[at+i] = first + uint64(i)
		}
	}
	fill(0, 1, 600)
	if n := s.pg.YoungerPages(); n != 6 {
		t.Errorf("%d leaves have an elder, want 6", n)
	}
	for i := range 3 {
		mustEqualAs(t, &s.Snapshot(vol.ID(10+i)).content, want, small)
		fill(500+5*i, uint64(1000*(i+1)), 20)
	}
	mustEqualAs(t, s.Volume(1), want, small)
	mustCheck(t, s)
	mustGiveBack(t, s)
	mustClose(t, s)
}

// TestOpenPatches opens pools with patches, then also doubles, then also amendments. The volume got 2048 blocks. Then
// every 13th was overwritten, with a checkpoint after each 50 writes. The last writes are in the log.
func TestOpenPatches(t *testing.T) {
	t.Parallel()
	want := make([]uint64, 2048)
	for i := range want {
		if want[i] = uint64(i + 1); i%13 == 0 {
			want[i] += 10000
		}
	}
	for version := format.RootOfPatches; version <= format.RootOfAmendments; version++ {
		path := fmt.Sprintf("testdata/pool-root%d.gz", version)
		s, err := load(t.Context(), sampleConfig(t, path))
		if err != nil {
			t.Fatal(err)
		}
		if n := s.pg.Amendments.Len(); len(patchesOf(s)) < 2 || (n > 0) != (version == format.RootOfAmendments) {
			t.Errorf("%s: %d pages of patches, %d amendments", path, len(patchesOf(s)), n)
		}
		s.free()
		open := openSample(t, path)
		s = open()
		for range 3 {
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		mustClose(t, s)
		s = open()
		if n := len(patchesOf(s)); (n > 0) != (version >= format.RootOfDoubles) {
			t.Errorf("%s: %d pages of patches stay", path, n)
		}
		mustEqualAs(t, s.Volume(1), want, small)
		mustCheck(t, s)
		mustGiveBack(t, s)
		mustClose(t, s)
	}
}
