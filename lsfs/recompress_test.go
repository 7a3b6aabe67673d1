package lsfs

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

var proseBlocks sync.Map

// prose is a block of words, as text, code and logs are made of: s2 takes some of it away,
// zstd more.
func prose(n uint64) []byte {
	if b, ok := proseBlocks.Load(n); ok {
		return b.([]byte)
	}
	rng := rand.New(rand.NewPCG(n, 11))
	var b bytes.Buffer
	for b.Len() < dedup.BlockSize {
		fmt.Fprintf(&b, "%s %s=%d; ", [...]string{"segment", "volume", "replica", "owner", "epoch", "fence", "lease",
			"commit"}[rng.IntN(8)],
			[...]string{"start", "count", "bytes", "sequence", "address"}[rng.IntN(5)], rng.IntN(100_000))
	}
	proseBlocks.Store(n, b.Bytes()[:dedup.BlockSize])
	return b.Bytes()[:dedup.BlockSize]
}

// cleanAll cleans every sealed segment that holds blocks, once.
func cleanAll(tb testing.TB, s *Store) {
	tb.Helper()
	if err := (core{s}).turnTheLog(); err != nil {
		tb.Fatal(err)
	}
	chill(s, math.MaxInt, false)
	for range 3 {
		if err := s.checkpoint(); err != nil {
			tb.Fatal(err)
		}
	}
}

// TestRecompressWaits: while writes wait for the cleaner, it moves blocks as they are. It compresses them anew when
// there is room again.
func TestRecompressWaits(t *testing.T) {
	oneClient(t)
	const blocks = 1000
	r := newRig(t, 1, 48<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, blocks)
	mustCreate(t, s, 2, 20_000)
	c, seq := newClient(t, s), vol.Seq(0)
	fill(c, 1, &seq, blocks, prose)
	cleanAll(t, s)
	s.doubts.low.Store(true) // nothing is cleaned or given back meanwhile
	seq = 0
	for settled := 0; settled < 3; settled++ { // a checkpoint frees the room that was held for dirty pages
		for ; !s.low(); settled = 0 {
			seq++
			c.must(c.write(2, seq, vol.BlockNo(seq), noise(uint64(seq))))
		}
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	moved := 0
	for n := range s.segs.Count() {
		s.mu.RLock()
		seg := s.segs.At(n)
		again := seg.State() == disks.SegmentSealed && seg.Live() > 0 && seg.Stream() >= streamCold
		s.mu.RUnlock()
		if again {
			s.rooms().cleaner.empty(n, toClean)
			moved++
		}
	}
	if n := s.Stats().Recompressed; n != 0 || moved == 0 {
		t.Fatalf("of %d segments %d blocks were compressed anew while room was short", moved, n)
	}
	s.doubts.low.Store(false)
	c.must(&Op{Kind: OpUnmap, Volume: 2, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Count: 20_000})
	until(t, "there is room again", func() bool { return s.checkpoint() == nil && !s.low() })
	for rounds := 0; s.Stats().Recompressed < blocks/2; rounds++ {
		if rounds == 10 {
			t.Fatalf("%d of %d blocks were compressed anew when there was room", s.Stats().Recompressed, blocks)
		}
		cleanAll(t, s)
	}
	mustClose(t, s)
}

// TestRecompressGivesWay: while hosts are busy the cleaner moves blocks as they are, however often, and leaves them to
// be packed when they have become cold.
func TestRecompressGivesWay(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 4000
		r := newRig(t, 1, 48<<20)
		r.cfg.ScrubInterval, r.cfg.ColdAfter, r.cfg.GarbageMax = -1, -1, 5
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, blocks)
		c, seq, rng := newClient(t, s), vol.Seq(0), testRand(1)
		fill(c, 1, &seq, blocks, prose)
		for i := range uint64(blocks) {
			seq++
			c.must(c.write(1, seq, vol.BlockNo(rng.IntN(blocks)), prose(blocks+i)))
			time.Sleep(cleanTick / (2 * coldOps))
		}
		streams := map[uint8]int{}
		for _, seg := range s.segs.Scan() {
			if seg.Live() > 0 {
				streams[seg.Stream()]++
			}
		}
		if n := s.Stats().Recompressed; n > 0 || streams[streamPacked] > 0 || streams[streamPacked-1] == 0 {
			t.Errorf("%d blocks were compressed anew; segments by stream: %v", n, streams)
		}
	})
}

// TestRecompress: blocks that are moved a second time are stored with zstd where that wins, and read
// as before, by clients, by scrub, by check, and after a start; to other nodes they go with s2.
func TestRecompress(t *testing.T) {
	oneClient(t)
	t.Parallel()
	ctx := context.Background()
	r := newRig(t, 1, 48<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	const blocks = 3000
	v := mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	content := func(i uint64) []byte {
		switch i % 10 {
		case 7:
			return noise(i + 1)
		case 8:
			return small(i + 1)
		}
		return prose(i)
	}
	seq := vol.Seq(1)
	for at := uint64(0); at < blocks; at += 100 {
		var data []byte
		for i := range uint64(100) {
			data = append(data, content(at+i)...)
		}
		c.must(c.write(1, seq, vol.BlockNo(at), data))
		seq++
	}
	stored := s.segs.Data()
	cleanAll(t, s)
	if n := s.rooms().cleaner.packing.blocks.Load() + s.rooms().cleaner.packing.groups.Load(); n != 0 ||
		s.segs.Data() != stored {
		t.Fatalf("%d blocks were recompressed when they moved for the first time", n)
	}
	cleanAll(t, s)
	st := s.Stats()
	if st.Recompressed < blocks/2 || st.RecompressedWon < stored/20 || s.segs.Data() != stored-st.RecompressedWon {
		t.Fatalf("%d blocks were recompressed and won %d bytes, of %d, now %d", st.Recompressed, st.RecompressedWon,
			stored, s.segs.Data())
	}
	t.Logf("%d of %d blocks won %d of %d bytes", st.Recompressed, blocks, st.RecompressedWon, stored)
	check := func() {
		t.Helper()
		buf := make([]byte, blocks*dedup.BlockSize)
		if err := v.Read(ctx, 0, buf); err != nil {
			t.Fatal(err)
		}
		reduced, err := readStored(v, 0, blocks)
		if err != nil {
			t.Fatal(err)
		}
		var plain [dedup.BlockSize]byte
		for i := range uint64(blocks) {
			want := content(i)
			if !bytes.Equal(buf[i*dedup.BlockSize:][:dedup.BlockSize], want) {
				t.Fatalf("block %d differs", i)
			}
			b := &reduced[i]
			if b.Encoding > dedup.S2 || dedup.Verify(b) != nil || dedup.Decode(plain[:], b.Encoding, b.Data) != nil ||
				!bytes.Equal(plain[:], want) {
				t.Fatalf("block %d goes out with encoding %d", i, b.Encoding)
			}
		}
		fp := c.red.Fingerprint(content(3))
		b, err := s.ReadFingerprint(ctx, &fp, plain[:])
		if err != nil || b.Encoding > dedup.S2 || dedup.Verify(&b) != nil {
			t.Fatalf("%d, %v", b.Encoding, err)
		}
		if last := mustScrub(t, s); last.Damaged != 0 || last.Counters != 0 {
			t.Fatalf("%+v", last)
		}
		mustCheck(t, s)
	}
	check()
	// Packed blocks stay packed: groups move as they are, and single blocks may be packed into new groups.
	was, made, kept := s.segs.Data(), s.rooms().cleaner.packing.groups.Load(),
		s.rooms().cleaner.packing.kept.Load()
	cleanAll(t, s)
	if n := s.rooms().cleaner.packing.groups.Load() - made; was < s.segs.Data() || n > 20 ||
		s.rooms().cleaner.packing.kept.Load()-kept != made || s.rooms().cleaner.packing.ended.Load() != 0 {
		t.Fatalf("a third move changed %d bytes to %d, and made %d groups", was, s.segs.Data(), n)
	}
	check()
	crashed := r.crash(devicetest.CrashOptions{Seed: 3})
	mustClose(t, s)
	r = crashed
	s = r.start()
	<-s.filled // it finds blocks by their fingerprints
	v = s.Volume(1)
	c = newClient(t, s)
	check()
	// A damaged one is found.
	var e format.Entry
	found := false
	err := core{s}.eachEntryPage(nil, func(_ BID, page []byte) {
		for i := range format.EntriesPerPage {
			if format.ParseEntry(format.EntryAt(page, i), &e); !found && e.Addr != 0 && e.Encoding == dedup.Zstd {
				found = true
				d, off := s.segs.Locate(e.Addr)
				r.disks[d.Path()].FlipBit(off, 40)
			}
		}
	})
	if err != nil || !found {
		t.Fatal(err, found)
	}
	report, err := s.check(ctx, true)
	if err != nil || report.Count != 1 {
		t.Fatal(report, err)
	}
	mustClose(t, s)
}
