package lsfs

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// newTiers is a pool with a small flash device and large capacity devices.
func newTiers(tb testing.TB, flash int64, capacity ...int64) *rig {
	tb.Helper()
	return newTiersOf(tb, format.SegmentMin, flash, capacity...)
}

// newTiersOf is newTiers with segments of so many bytes.
func newTiersOf(tb testing.TB, segment uint32, flash int64, capacity ...int64) *rig {
	tb.Helper()
	r := &rig{tb: tb, disks: map[string]*devicetest.Disk{}}
	var classes []disks.Class
	for i, n := range append([]int64{flash}, capacity...) {
		name := []string{"flash", "capacity", "second", "third", "fourth"}[i]
		classes = append(classes, min(disks.Class(i), disks.Capacity))
		r.names = append(r.names, name)
		r.disks[name] = devicetest.New(uint64(i)+1, n)
		r.disks[name].SetPath(name)
	}
	r.configure()
	err := Format(context.Background(), FormatConfig{
		Pool: [16]byte{7}, Key: testKey, Devices: r.names, Classes: classes,
		SegmentBytes: segment, OpenDevice: r.open,
	})
	if err != nil {
		tb.Fatal(err)
	}
	return r
}

// where tells how many of a volume's blocks stand on each class.
func where(tb testing.TB, v *Volume, start, end uint64) (on [2]int) {
	tb.Helper()
	s := v.s
	rc, err := s.lease(context.Background())
	if err != nil {
		tb.Fatal(err)
	}
	defer s.giveBack(rc)
	for ; start < end; start++ {
		if err := v.resolve(context.Background(), rc, lookup{first: start, count: 1, have: haveNone}); err != nil {
			tb.Fatal(err)
		}
		for i := range rc.blocks {
			on[s.segs.ClassOf(rc.blocks[i].e.Addr.Segment())]++
		}
		s.letGo(rc)
	}
	return on
}

// forget takes the first n blocks of a volume out of the cache in RAM.
func forget(tb testing.TB, v *Volume, n int) {
	tb.Helper()
	rc, err := v.s.lease(context.Background())
	if err != nil {
		tb.Fatal(err)
	}
	defer v.s.giveBack(rc)
	if err := v.resolve(context.Background(), rc, lookup{first: 0, count: n, have: haveNone}); err != nil {
		tb.Fatal(err)
	}
	for i := range rc.blocks {
		v.s.l1.Remove(uint64(rc.blocks[i].bid))
	}
	v.s.letGo(rc)
}

// TestDemotionRests: the flash is short of room, and has no blocks left to give away. Demotion does not move pages again
// and again for the garbage that its own checkpoints leave. The heartbeats of a host do not start it again.
func TestDemotionRests(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 32<<20, 1<<30)
		e := newEdgeOn(t, r, 480, 0.02)
		slowFlushes(r.disks["flash"])
		for range 30 {
			leaveFree(e.Store, disks.Flash, ofFlash(e.segs, flashEasy)/2)
			time.Sleep(time.Second)
		}
		before := e.Checkpoints()
		e.beat(30)
		if n := e.Checkpoints() - before; n > 20 {
			t.Errorf("%d checkpoints in 30 s, with %d free segments of flash", n, e.segs.FreeOf(disks.Flash))
		}
	})
}

// coldest returns the segment that demotion would empty next.
func coldest(s *Store) uint32 {
	_, done := s.ckpt.numbers()
	f := scanFlash(s.segs, done, pagePass{})
	return f.victim(false)
}

// demoteAll moves what stands in sealed segments of flash to capacity.
func demoteAll(s *Store) {
	s.rooms().cleaner.mu.Lock() // the cleaner itself is idle: the pool is far from full
	for victim := coldest(s); victim != format.NoSegment; victim = coldest(s) {
		s.rooms().cleaner.empty(victim, toDemote)
	}
	s.rooms().cleaner.mu.Unlock()
}

// pour writes n blocks to volume 1 that do not compress, a few at a time.
func pour(c *client, seq *vol.Seq, n int) {
	for i := 0; i < n; i += 20 {
		var data []byte
		for k := i; k < min(i+20, n); k++ {
			data = append(data, noise(uint64(k))...)
		}
		*seq++
		c.must(c.write(1, *seq, vol.BlockNo(i), data))
	}
}

// poured returns volume 1 with n blocks from pour, and the client that wrote them.
func poured(tb testing.TB, s *Store, n int) (*Volume, *client) {
	tb.Helper()
	v, c, seq := mustCreate(tb, s, 1, uint64(n)), newClient(tb, s), vol.Seq(0)
	pour(c, &seq, n)
	return v, c
}

// until waits for a condition. The time limit is for a store that hangs, and not for a slow machine.
func until(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	deadline := time.After(4 * time.Minute)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-deadline:
			tb.Fatalf("not in time: %s", what)
		}
	}
}

// TestTiers writes more than the flash holds, part of it over and over: the flash keeps room for the log, old blocks
// end on capacity, new ones stay on flash, and blocks that are read from capacity again and again come back.
func TestTiers(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newTiers(t, 16<<20, 96<<20)
	s := r.start()
	const cold, hot = 6000, 300
	mustCreate(t, s, 1, cold+hot)
	c := newClient(t, s)
	seq := vol.Seq(0)
	content := make([]uint64, cold+hot)
	number := uint64(0)
	put := func(at, n int) {
		var data []byte
		for i := range n {
			number++
			content[at+i] = number
			data = append(data, noise(number)...)
		}
		seq++
		c.must(c.write(1, seq, vol.BlockNo(at), data))
	}
	low := int32(1 << 30)
	for at := 0; at < cold; at += 20 {
		put(at, 20)
		put(cold+at%hot, 20)
		low = min(low, s.segs.FreeOf(disks.Flash))
		// Writers in memory are faster than any cleaner: let it catch up before the log has
		// to leave the flash. Until the next look the log, a checkpoint and each stream of the
		// cleaner may open a segment. The tiers free no more than this before the next write.
		until(t, "room for the log", func() bool {
			return s.segs.ActiveOf(disks.Flash)*flashEasy/100 <= s.segs.FreeOf(disks.Flash)
		})
	}
	flash := s.segs.ActiveOf(disks.Flash)
	until(t, "room on flash", func() bool {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		return flash*flashFree/100 <= s.segs.FreeOf(disks.Flash)
	})
	v := s.Volume(1)
	// The beginning is oldest; the hot blocks are younger than anything that has left.
	if on := where(t, v, 0, 3000); on[disks.Capacity] < 2900 {
		t.Fatalf("of the oldest blocks %d are on flash, %d on capacity", on[disks.Flash], on[disks.Capacity])
	}
	if on := where(t, v, cold, cold+hot); on[disks.Flash] < hot*9/10 {
		t.Fatalf("of the hot blocks %d are on flash, %d on capacity", on[disks.Flash], on[disks.Capacity])
	}
	// Only now: reading in order makes the old segments warm first, so the youngest would leave the flash meanwhile.
	mustEqualAs(t, v, content, noise)
	mustCheck(t, s)
	if n := s.Stats().ChecksumErrors; n != 0 {
		t.Fatalf("%d checksum errors", n)
	}
	t.Logf("flash: %d of %d segments were free at least; %d bytes demoted", low, flash, s.rooms().tiers.demoted.Load())
	if low <= 0 {
		t.Error("the flash was full")
	}
	// The capacity device sees few large writes.
	if u := deviceAt(t, s, "capacity").Usage; s.rooms().tiers.demoted.Load()/(u.Writes-4*s.Stats().Checkpoints+1) < 64<<10 {
		t.Errorf("%d writes (and %d superblocks) for %d bytes on capacity in segments of 256 KiB", u.Writes,
			4*s.Stats().Checkpoints, s.rooms().tiers.demoted.Load())
	}
	mustClose(t, s)
	s = r.start()
	v = s.Volume(1)
	mustEqualAs(t, v, content, noise)
	mustCheck(t, s)
	// Reads that RAM does not answer bring blocks back.
	buf := make([]byte, 50*dedup.BlockSize)
	until(t, "promotion", func() bool {
		if err := v.Read(context.Background(), 0, buf); err != nil {
			t.Fatal(err)
		}
		forget(t, v, 50)
		return where(t, v, 0, 50)[disks.Flash] == 50
	})
	mustEqualAs(t, v, content, noise)
	mustCheck(t, s)
	if n := s.Stats().ChecksumErrors; n != 0 {
		t.Fatalf("%d checksum errors", n)
	}
	// Everything is deleted: both classes get their room back.
	if err := s.DeleteVolume(context.Background(), 1); err != nil {
		t.Fatal(err)
	}
	until(t, "free segments", func() bool {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		return s.segs.Active()-10 < s.segs.Free()
	})
	mustCheck(t, s)
	mustClose(t, s)
}

// TestTiersCrash cuts the power while blocks move to capacity, at every write there and
// on flash.
func TestTiersCrash(t *testing.T) {
	oneClient(t)
	t.Parallel()
	met := &coldStores{}
	defer met.mustHave(t, false)
	r := newTiers(t, 8<<20, 12<<20)
	r.cold = met
	s := r.start()
	h := &history{blocks: 700}
	mustCreate(t, s, 1, h.blocks)
	rng := testRand(4)
	c := newClient(t, s)
	h.load(t, c, rng, 1, 150, 100000)
	moments := newRecorder(r, 0, 1, func() struct{} { return struct{}{} })
	s.rooms().cleaner.mu.Lock() // the cleaner itself stands still: nothing is short
	moments.start()
	for i := range 6 {
		if victim := coldest(s); victim != format.NoSegment {
			s.rooms().cleaner.empty(victim, toDemote)
		}
		if i%2 == 1 {
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		c.must(h.randomOp(c, rng, 1, 100000))
	}
	moments.stop()
	s.rooms().cleaner.mu.Unlock()
	if on := where(t, s.Volume(1), 0, h.blocks); on[disks.Capacity] == 0 {
		t.Fatalf("nothing moved: %v", on)
	}
	mustEqual(t, s.Volume(1), h.at(vol.Seq(len(h.steps))))
	mustClose(t, s)
	moments.each(t, func(i int, m *moment[struct{}], s *Store) {
		k := s.Volume(1).Meta().Durable.Seq
		if k < 150 {
			t.Fatalf("durable is %d", k)
		}
		mustEqual(t, s.Volume(1), h.at(k))
		mustCheck(t, s)
		c := newClient(t, s)
		c.must(c.write(1, k+1, 7, pattern(77)))
		// Segments are used again after what the crash left of them.
		for range 3 {
			if victim := coldest(s); victim != format.NoSegment && i%4 == 0 {
				s.rooms().cleaner.mu.Lock()
				s.rooms().cleaner.empty(victim, toDemote)
				s.rooms().cleaner.mu.Unlock()
			}
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		want := h.at(k)
		want[7] = 77
		mustEqual(t, s.Volume(1), want)
		mustCheck(t, s)
		mustClose(t, s)
	})
}

// TestReadOnceStays: a block that is read from capacity once stays there, even if its metadata has to be read first.
func TestReadOnceStays(t *testing.T) {
	r := newTiers(t, 32<<20, 32<<20)
	r.opts = func(c *Config) { c.ReadAhead, c.ScrubInterval = -1, -1 }
	r.configure()
	s := r.start()
	const blocks = 2000
	v, _ := poured(t, s, blocks)
	demoteAll(s)
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, readBlocks*dedup.BlockSize)
	for at := uint64(0); at+readBlocks <= blocks; at += readBlocks {
		s.nextRound()
		evict(s)
		if err := v.Read(context.Background(), at*dedup.BlockSize, buf); err != nil {
			t.Fatal(err)
		}
	}
	if n, moved := len(s.heat.wanted), s.rooms().tiers.promoted.Load(); n > 0 || moved > 0 {
		t.Errorf("after one read %d blocks are to come back to flash, and %d bytes have", n, moved)
	}
	mustClose(t, s)
}

// TestCapacityIsFull: blocks that find no room on capacity stay on flash, and their segments are emptied all the same.
func TestCapacityIsFull(t *testing.T) {
	r := newTiers(t, 32<<20, 8<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	const blocks = 3000
	v, _ := poured(t, s, blocks)
	var sealed []uint32
	for n, seg := range s.segs.Scan() {
		if seg.State() == disks.SegmentSealed && seg.Live() > 0 {
			sealed = append(sealed, n)
		}
	}
	for _, n := range sealed {
		s.rooms().cleaner.empty(n, toDemote)
		if live := (core{s}).liveBytes(n); live != 0 {
			t.Fatalf("%d bytes stay in segment %d", live, n)
		}
	}
	if on := where(t, v, 0, blocks); on[disks.Capacity] < blocks/3 || on[disks.Flash] < blocks/3 {
		t.Errorf("blocks on each class: %v", on)
	}
	mustRead(t, v, blocks, noise)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestMetadataComesBack: when writes outran the flash the log and the maps went to capacity; when there
// is room again they leave it, and the pool can do without that device.
func TestMetadataComesBack(t *testing.T) {
	t.Parallel()
	r := newTiers(t, 16<<20, 64<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	const blocks = 6000
	mustCreate(t, s, 1, blocks)
	c, seq := newClient(t, s), vol.Seq(0)
	release := holdMovers(s)
	pour(c, &seq, blocks)
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	astray := func() bool {
		victim, log, later := s.rooms().tiers.strays(1<<62, 0)
		return victim != format.NoSegment || log || later
	}
	wasFull := astray()
	release()
	if !wasFull {
		t.Fatal("the flash was never full")
	}
	until(t, "log and metadata on flash", func() bool { return s.checkpoint() == nil && !astray() })
	r.giveUp(t, s, "capacity")
	s = r.start()
	mustClose(t, s)
}

// TestStraySearch: a search for metadata on capacity goes on where it ended, and still misses none.
func TestStraySearch(t *testing.T) {
	oneClient(t)
	t.Parallel()
	s := newTiers(t, 16<<20, 16<<20, 16<<20).start()
	defer mustClose(t, s)
	poured(t, s, 1000)
	sealOnCapacity(s)
	defer holdMovers(s)()
	list := withBlocks(s, disks.Capacity)
	if len(list) < 4 || s.segs.DiskOf(list[0]) == s.segs.DiskOf(list[len(list)-1]) {
		t.Fatalf("segments %v are not on two disks", list)
	}
	addPages := func(bytes int32, segments ...uint32) {
		for _, n := range segments {
			s.segs.Change(func() { s.segs.AddPages(n, bytes) })
		}
	}
	addPages(format.PageSize, list...)
	for _, n := range list {
		if victim, _, _ := s.rooms().tiers.strays(1<<62, n); victim != n {
			t.Errorf("the search from segment %d finds %d", n, victim)
		}
	}
	addPages(-format.PageSize, list[1:]...)
	for _, from := range append(list, format.NoSegment) {
		if victim, _, _ := s.rooms().tiers.strays(1<<62, from); victim != list[0] {
			t.Errorf("the search from segment %d finds %d, want %d", from, victim, list[0])
		}
	}
	addPages(-format.PageSize, list[0])
}
