package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// aged makes a pool with two checkpoints and a log behind them, cuts the power, and gives
// the disks, the newest superblock and the model.
func aged(t *testing.T, seed uint64) (r *rig, sb *format.Superblock, h *history) {
	rng := rand.New(rand.NewPCG(seed, 5))
	r = newRig(t, seed, 12<<20, 8<<20)
	r.cold = (&coldStores{}).every(2, seed)
	s := r.start()
	mustCreate(t, s, 1, 300)
	h = &history{blocks: 300}
	c := newClient(t, s)
	for i := range 300 {
		c.must(h.randomOp(c, rng, 1, 40))
		if i == 200 || i == 260 || rng.IntN(40) == 0 {
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		if rng.IntN(10) == 0 {
			if n, ok := s.rooms().cleaner.victim(true); r.cold != nil {
				chill(s, 4, rng.IntN(2) == 0)
			} else if ok {
				s.enter()
				s.leave()
				s.rooms().cleaner.empty(n, toClean)
			}
		}
	}
	if r.cold != nil && s.rooms().cleaner.packing.groups.Load() == 0 {
		t.Fatal("no groups")
	}
	r2 := r.crash(devicetest.CrashOptions{Seed: seed})
	mustClose(t, s)
	d, err := r2.open(r2.names[0])
	if err != nil {
		t.Fatal(err)
	}
	if sb, err = readSuperblock(d); err != nil {
		t.Fatal(err)
	}
	return r2, sb, h
}

// readSuperblock returns the newest superblock of a disk.
func readSuperblock(d device.Device) (*format.Superblock, error) {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	newest := &format.Superblock{}
	for _, off := range format.SuperblockOffsets {
		if err := d.ReadAt(page, off); err != nil {
			return nil, err
		}
		sb, err := format.ParseSuperblock(page)
		if err != nil {
			return nil, err
		}
		if newest.Sequence < sb.Sequence {
			newest = sb
		}
	}
	return newest, nil
}

// spoil damages a byte of an extent of a pool.
func (r *rig) spoil(sb *format.Superblock, x format.Extent) {
	for i, name := range r.names {
		m := sb.Members[i]
		if seg := x.Addr.Segment(); m.First <= seg && seg < m.First+m.Segments {
			r.disks[name].FlipBit(format.SuperblockArea+int64(seg-m.First)*int64(sb.SegmentBytes)+int64(
				x.Addr.Offset())+int64(x.Len/2), 3)
			// And a page beside it, which parity would need to make the first again.
			r.disks[name].FlipBit(format.SuperblockArea+int64(seg-m.First)*int64(sb.SegmentBytes)+int64(
				x.Addr.Offset())-format.PageSize+300, 3)
		}
	}
}

// directory reads where the directory pages of a root stand.
func (r *rig) directory(sb *format.Superblock) []format.Extent {
	s, err := open(context.Background(), r.cfg)
	if err != nil {
		r.tb.Fatal(err)
	}
	defer s.free()
	return directoryOf(s)
}

// directoryOf lists where the directory pages of a store stand.
func directoryOf(s *Store) (list []format.Extent) {
	for _, d := range s.pg.Directory() {
		list = append(list, d.Extent)
	}
	return list
}

// TestDamagedRootFallsBack: with the newest root or its directory damaged the pool opens
// from the checkpoint before and the log, without loss, and says so; it goes on, and
// can be opened again. With both roots damaged it does not open.
func TestDamagedRootFallsBack(t *testing.T) {
	oneClient(t)
	t.Parallel()
	eachSeed(t, 4, func(t *testing.T, seed uint64) {
		for _, what := range []string{"root", "directory", "both"} {
			r, sb, h := aged(t, seed)
			if len(sb.Previous) == 0 || sb.PreviousCheckpoint+1 != sb.Checkpoint {
				t.Fatalf("checkpoint %d, the one before %d of %d extents", sb.Checkpoint, sb.PreviousCheckpoint,
					len(sb.Previous))
			}
			if what == "directory" {
				page, older := r.directory(sb)[0], r.crash(devicetest.CrashOptions{})
				if older.spoil(sb, sb.Root[0]); older.directory(sb)[0] == page {
					continue // both checkpoints name this page
				}
				r.spoil(sb, page)
			} else {
				r.spoil(sb, sb.Root[0])
			}
			if what == "both" {
				r.spoil(sb, sb.Previous[0])
				var damage *CorruptError
				if _, err := Open(context.Background(), r.cfg); !errors.As(err, &damage) || damage.What != "root" {
					t.Fatalf("both roots damaged: %v", err)
				}
				continue
			}
			var mu sync.Mutex
			fell := false
			r.cfg.Event = func(e Event) {
				mu.Lock()
				fell = fell || e.Code == "root-fallback"
				mu.Unlock()
			}
			s := r.start()
			mu.Lock()
			if !fell {
				t.Errorf("%s: no event", what)
			}
			mu.Unlock()
			mustEqual(t, s.Volume(1), h.at(vol.Seq(len(h.steps))))
			mustCheck(t, s)
			c := newClient(t, s)
			rng := rand.New(rand.NewPCG(seed, 6))
			for i := range 100 {
				c.must(h.randomOp(c, rng, 1, 40))
				if i%30 == 29 {
					if err := s.checkpoint(); err != nil {
						t.Fatal(err)
					}
				}
			}
			mustCheck(t, s)
			r = r.crash(devicetest.CrashOptions{Seed: seed})
			mustClose(t, s)
			s = r.start()
			mustEqual(t, s.Volume(1), h.at(vol.Seq(len(h.steps))))
			mustCheck(t, s)
			mustClose(t, s)
		}
	})
}

// TestDamagedPageFallsBack: a page that replay needs is damaged, which shows after the newest
// root was loaded. A snapshot that was taken between the two checkpoints is then made by
// the log, and nothing of what the newest root said of it is left.
func TestDamagedPageFallsBack(t *testing.T) {
	r := newRig(t, 3, 12<<20)
	s := r.start()
	mustCreate(t, s, 1, 300)
	c := newClient(t, s)
	seq, want := vol.Seq(0), make([]uint64, 300)
	write := func(at vol.BlockNo, n uint64) {
		seq++
		c.must(c.write(1, seq, at, pattern(n)))
		want[at] = n
	}
	checkpoint := func() {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 200 {
		write(vol.BlockNo(i), uint64(i+1))
	}
	checkpoint()
	write(7, 1000)
	seq++
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 9})
	kept := slices.Clone(want)
	write(8, 1001)
	checkpoint()
	write(9, 1002)
	s.mu.RLock()
	leaf := format.Extent{Addr: s.pg.Entry(s.volumes[1].mapTree.Top).Addr, Len: format.PageSize}
	s.mu.RUnlock()
	r = r.crash(devicetest.CrashOptions{})
	sb := *s.supers.Last()
	mustClose(t, s)
	r.spoil(&sb, leaf)
	var told heard
	r.cfg.Event = told.hear
	s = r.start()
	if len(told.of("root-fallback")) == 0 {
		t.Error("no event")
	}
	mustEqual(t, s.Volume(1), want)
	mustEqual(t, &s.Snapshot(9).content, kept)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestContradictoryCheckpoint: the log takes away references that the checkpoint does not count. If only the newest
// checkpoint is wrong, the pool opens from the one before. If both are, it gives no space back until a scrub has
// counted the references.
func TestContradictoryCheckpoint(t *testing.T) {
	for _, bad := range []int{1, 2} {
		r := newRig(t, 1, 24<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		mustCreate(t, s, 1, 100)
		c := newClient(t, s)
		c.must(c.write(1, 1, 0, slices.Concat(pattern(1), pattern(1), pattern(5), pattern(5))))
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		for _, bid := range []BID{1, 2} {
			spoil(s, bid, -1)
		}
		for range bad {
			s.ckpt.changed.Store(true)
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		for _, bid := range []BID{1, 2} {
			spoil(s, bid, +1)
		}
		c.must(c.write(1, 2, 0, slices.Concat(pattern(2), pattern(3), pattern(4))))
		r = r.crash(devicetest.CrashOptions{})
		mustClose(t, s)
		r.cfg.ScrubInterval = -1
		s = r.start()
		want := make([]uint64, 100)
		want[0], want[1], want[2], want[3] = 2, 3, 4, 5
		mustEqual(t, s.Volume(1), want)
		if st := s.Scrub(); st.Reclaim != (bad == 1) {
			t.Fatalf("%d are wrong: %+v", bad, st)
		}
		c = newClient(t, s)
		c.must(c.write(1, 3, 3, pattern(6)))
		want[3] = 6
		if mustScrub(t, s); !s.Scrub().Reclaim {
			t.Fatalf("%+v", s.Scrub())
		}
		mustEqual(t, s.Volume(1), want)
		mustCheck(t, s)
		mustClose(t, s)
	}
}

// TestBadSectorAtStart: root and directory have several pages, which a start reads at once. Whichever of them cannot be
// read is made again from parity. The checkpoint before would not help: it has the same directory.
func TestBadSectorAtStart(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const leaves = 3 * format.DirEntriesPerPage
	r := newRig(t, 1, 256<<20)
	s := r.start()
	mustCreate(t, s, 1, leaves*format.WordsPerPage)
	c := newClient(t, s)
	for i := range uint64(leaves) {
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*format.WordsPerPage), small(i+1)))
	}
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	var sectors []int64
	for _, x := range append(directoryOf(s), s.ckpt.rootAt...) {
		_, off := s.segs.Locate(x.Addr)
		for at := int64(0); at < int64(x.Len); at += format.PageSize {
			sectors = append(sectors, off+at)
		}
	}
	if root := s.ckpt.rootAt[0]; root.Len <= format.PageSize {
		t.Fatalf("the root has %d bytes", root.Len)
	}
	image := r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	for _, off := range sectors {
		r := image.crash(devicetest.CrashOptions{})
		r.disks["disk0"].FailRange(devicetest.Read, off, off+format.PageSize, nil)
		s := r.start()
		if d := &s.stats.damage; d.checksums.Load() != 1 || d.rebuilt.Load() != 1 {
			t.Errorf("sector at %d: %d pages count as damaged, %d are rebuilt", off, d.checksums.Load(), d.rebuilt.Load())
		}
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		mustCheck(t, s)
		mustClose(t, s)
	}
}
