package lsfs

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestShortBlocksStay: blocks with a header and nothing else, as in a new file of a database, take less room than their
// entries. The cleaner does not move them again and again, after a start neither, but does free their real garbage.
func TestShortBlocksStay(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const segment, runs, run = 2 << 20, 2500, 64
	r := &rig{tb: t, disks: map[string]*devicetest.Disk{}}
	r.names = []string{r.addDisk(1, 200<<20)}
	r.cfg = Config{Devices: r.names, Key: testKey, OpenDevice: r.open, ScrubInterval: -1}
	err := Format(t.Context(), FormatConfig{Key: testKey, Devices: r.names, SegmentBytes: segment, OpenDevice: r.open})
	if err != nil {
		t.Fatal(err)
	}
	s := r.start()
	defer func() { mustClose(t, s) }()
	mustCreate(t, s, 1, runs*run)
	c, data, rng := newClient(t, s), make([]byte, run*dedup.BlockSize), testRand(1)
	for i := range runs {
		for at := range run * 16 {
			data[at/16*dedup.BlockSize+at%16] = byte(rng.Uint32())
		}
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*run), data))
	}
	cleanToEnd(t, s, false)
	mustClose(t, s)

	s = r.start()
	stored := s.segs.Data()
	first := withBlocks(s, disks.Flash)[0]
	if s.rooms().cleaner.empty(first, toDrain); slices.Contains(withBlocks(s, disks.Flash), first) {
		t.Error("a drain has to read a segment again")
	}
	if moved := cleanToEnd(t, s, false); moved > stored/2 { // those of the segments that were open
		t.Errorf("%d of %d bytes move after a start", moved, stored)
	}
	c = newClient(t, s)
	for i := range runs {
		c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: vol.Seq(runs + i + 1)},
			Start: vol.BlockNo(i * run), Count: run / 2})
	}
	if moved := cleanToEnd(t, s, false); moved < stored/4 {
		t.Errorf("%d of %d bytes move when half of them are dead", moved, stored)
	}
}

// TestFilledSegmentsStay: a cleaner that needs room does not move the segments that it has filled again and again. What
// is not live in them are headers, entries and padding, and each move would write as many.
func TestFilledSegmentsStay(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const run = 16
	for _, segment := range []uint32{format.SegmentMin, 512 << 10, 1 << 20, 4 << 20} {
		for _, length := range []int{dedup.BlockSize, 3000, 2000, 1000} {
			t.Run(fmt.Sprintf("%d KiB, blocks of %d", segment>>10, length), func(t *testing.T) {
				r := newRig(t, 1, 64*int64(segment))
				r.format(segment)
				r.cfg.ScrubInterval = -1
				s := r.start()
				defer mustClose(t, s)
				mustCreate(t, s, 1, 1<<20)
				c := newClient(t, s)
				for i := 0; s.segs.Data() < 5*int64(segment); i++ {
					data := make([]byte, run*dedup.BlockSize)
					for b := range run {
						copy(data[b*dedup.BlockSize:], noise(uint64(i*run + b))[:length])
					}
					c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*run), data))
				}
				if err := (core{s}).checkpoint(); err != nil {
					t.Fatal(err)
				}
				if moved := cleanToEnd(t, s, true); moved < s.segs.Data()/2 || 3*s.segs.Data() < moved {
					t.Errorf("%d of %d bytes move", moved, s.segs.Data())
				}
			})
		}
	}
}

// TestMeanOfGroups: the members of a group share its bytes. Else the cleaner would overlook their entries.
func TestMeanOfGroups(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 600
	_, s := groupRig(t, blocks, 64<<20)
	defer mustClose(t, s)
	k, want := &s.rooms().cleaner, int(s.segs.Data()/blocks)
	k.turn.Lock()
	defer k.turn.Unlock()
	for _, n := range withBlocks(s, disks.Flash) {
		if err := k.read(n); err != nil {
			t.Fatal(err)
		}
		if mean := k.look(n); mean < want/2 || 2*want < mean {
			t.Errorf("blocks of segment %d have %d bytes, want about %d", n, mean, want)
		}
	}
}

// cleanToEnd cleans until no segment is worth it, and returns the moved bytes.
func cleanToEnd(t *testing.T, s *Store, need bool) int64 {
	t.Helper()
	k, before := &s.rooms().cleaner, s.stats.cleaner.bytes.Load()
	for range 60 {
		n, ok := k.victim(need)
		if !ok {
			return s.stats.cleaner.bytes.Load() - before
		}
		k.empty(n, toKeepUp)
	}
	t.Fatalf("the cleaning does not end: %+v", s.Room())
	return 0
}
