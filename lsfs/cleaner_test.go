package lsfs

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// badSegments counts the segments that the cleaner leaves alone.
func badSegments(s *Store) (n int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, seg := range s.segs.All() {
		if seg.Bad() {
			n++
		}
	}
	return n
}

// TestReadErrorsPass has a device answer no read for some seconds, in virtual time, while there is a lot to clean. What
// the cleaner could not read it cleans later: the pool does not fill up with garbage.
func TestReadErrorsPass(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 24<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer func() { _ = s.Close() }()
		const blocks, run = 3400, 20 // three writes fill a segment
		mustCreate(t, s, 1, blocks)
		c := newClient(t, s)
		want := make([]uint64, blocks)
		seq := vol.Seq(0)
		put := func(at int) {
			t.Helper()
			seq++
			var data []byte
			for i := range run {
				want[at+i] = uint64(seq)*run + uint64(i)
				data = append(data, noise(want[at+i])...)
			}
			c.must(c.write(1, seq, vol.BlockNo(at), data))
		}
		for at := 0; at < blocks; at += run {
			put(at)
		}
		rng := testRand(1)
		disk := r.disks["disk0"]
		disk.FailRange(devicetest.Read, format.SuperblockArea, 1<<40, nil)
		for range 30 {
			put(rng.IntN(blocks/run/2) * 2 * run)
		}
		time.Sleep(5 * time.Second)
		t.Logf("%d of %d segments are left alone", badSegments(s), s.segs.Count())
		disk.Heal()
		time.Sleep(2 * time.Minute)
		for range 3 * blocks / run {
			put(rng.IntN(blocks/run/2) * 2 * run)
		}
		mustEqualAs(t, s.Volume(1), want, noise)
		mustCheck(t, s)
		if n := badSegments(s); n > 0 {
			t.Errorf("%d segments are left alone although all can be read", n)
		}
	})
}

// TestOutageOfDisk: a disk refuses all reads until the pool counts as full. Writes go on soon after it answers again.
// Its blocks are fetched from the other node only if the outage lasts.
func TestOutageOfDisk(t *testing.T) {
	oneClient(t)
	for _, lasts := range []time.Duration{20 * time.Second, outageGrace + 20*time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r, rng := newRig(t, 1, 24<<20), testRand(1)
			r.cfg.ScrubInterval = -1
			s := r.start()
			defer mustClose(t, s)
			w := newRewriter(t, s, rng, int(s.Room().Usable*8/10/dedup.BlockSize))
			var asked atomic.Bool
			s.setBlockDonor(func(context.Context, dedup.Fingerprint, []Place) (dedup.Block, error) {
				asked.Store(true)
				return dedup.Block{}, ErrNotFound
			})
			disk, end := r.disks["disk0"], time.Now().Add(lasts)
			disk.FailRange(devicetest.Read, 0, disk.Size(), nil)
			if err := w.many(); !errors.Is(err, ErrNoSpace) {
				t.Fatalf("in the outage: %v", err)
			}
			time.Sleep(time.Until(end))
			disk.Heal()
			time.Sleep(lasts/8 + time.Second)
			if err := w.many(); err != nil {
				t.Errorf("after an outage of %v: %v", lasts, err)
			}
			if asked.Load() != (outageGrace < lasts) {
				t.Errorf("in an outage of %v the other node was asked: %v", lasts, asked.Load())
			}
			w.mustHold(t)
			mustCheck(t, s)
		})
	}
}

// TestMetadataReadErrorsPass: the cleaner can read the blocks of its segments, but for some seconds not their
// identities. It moves them later, without another node.
func TestMetadataReadErrorsPass(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const blocks = 1000
		r, s, v := atRest(t, blocks)
		defer mustClose(t, s)
		forgetPages(s)
		core{s}.metadataAt(func(at format.Addr) {
			if at != 0 {
				r.refusePages(s, at, 1)
			}
		})
		r.drainToNew(t, s)
		time.Sleep(5 * time.Second)
		if badSegments(s) == 0 {
			t.Fatal("the cleaner has met no error")
		}
		r.disks["disk0"].Heal()
		time.Sleep(2 * unreadAgain)
		mustBeDrained(t, s, v, blocks)
	})
}

// TestDrainAroundUnreadablePage drains a device with an unreadable page that holds no live data.
func TestDrainAroundUnreadablePage(t *testing.T) {
	r := newRig(t, 1, 16<<20, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	defer func() { _ = s.Close() }()
	const blocks, run = 1000, 10
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	want := make([]uint64, blocks)
	var dead format.Addr
	for seq := range 3 * blocks / run / 2 {
		at := seq * run
		if blocks <= at {
			at = 2 * (at - blocks) // each second run once more
		}
		var data []byte
		for i := range run {
			want[at+i] = uint64(seq*run + i + 1)
			data = append(data, noise(want[at+i])...)
		}
		c.must(c.write(1, vol.Seq(seq+1), vol.BlockNo(at), data))
		if seq == 0 {
			s.mu.RLock()
			leaf, _, _, _ := s.pg.Lookup(s.volumes[1].mapTree, pages.WordShift, 5)
			e, _, _ := s.entryOf(BID(format.Word(leaf, 5)))
			dead = format.EntryAddr(e)
			s.mu.RUnlock()
		}
	}
	d, off := s.segs.Locate(dead)
	s.mu.RLock()
	seg := s.segs.At(dead.Segment())
	inUse := seg.State() == disks.SegmentSealed && seg.Live() > 0
	s.mu.RUnlock()
	if !inUse {
		t.Fatal("the segment was given back")
	}
	r.disks[d.Path()].FailRange(devicetest.Read, off, off+format.PageSize, nil)
	id := deviceAt(t, s, d.Path()).ID
	if err := s.DrainDevice(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	waitDrained(t, s, id)
	mustEqualAs(t, s.Volume(1), want, noise)
	mustCheck(t, s)
}

// TestTornCommitIsNoDamage cuts the power while a commit is written whose records take more than a page. When the
// segment is cleaned later, the torn commit is not reported as damage: it was never in use.
func TestTornCommitIsNoDamage(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	s := r.start()
	mustCreate(t, s, 1, 1000)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, noise(1)))
	s.log.turn.Lock()
	p := s.log.position()
	s.log.turn.Unlock()
	var data []byte
	for n := range 100 {
		data = append(data, small(uint64(n+1))...)
	}
	c.must(c.write(1, 2, 100, data))
	r = r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	r.disks["disk0"].Overwrite(format.SuperblockArea+int64(p.Segment)*format.SegmentMin+int64(p.Offset)+format.PageSize,
		make([]byte, format.PageSize))
	r.opts = nil
	r.cfg.Event = func(e Event) {
		if e.Code == "corrupt" {
			t.Errorf("%s", e.Text)
		}
	}
	s = r.start()
	if seq := s.Volume(1).Meta().Durable.Seq; seq != 1 {
		t.Fatalf("operation %d is there", seq)
	}
	s.rooms().cleaner.empty(p.Segment, toClean)
	s.mu.RLock()
	if seg := s.segs.At(p.Segment); seg.Live() != 0 || seg.Bad() {
		t.Errorf("%d bytes are left", seg.Live())
	}
	s.mu.RUnlock()
	mustClose(t, s)
}

// TestTornWriteStaysOut loses the last sector of the first write after a start. The next start leaves it out. The
// same content, written elsewhere, goes to the same place then and loses its first sector: what stands there
// is not the earlier write.
func TestTornWriteStaysOut(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	s := r.start()
	mustCreate(t, s, 1, 100)
	mustClose(t, s)
	sector := make([]byte, 512)
	write := func(block vol.BlockNo) (device string, off int64) {
		c := newClient(t, s)
		c.must(c.write(1, 1, block, noise(1)))
		d, off := s.segs.Locate(format.MakeAddr(s.log.segment, 0))
		r = r.crash(devicetest.CrashOptions{})
		mustClose(t, s)
		return d.Path(), off
	}
	s = r.start()
	disk, off := write(5)
	r.disks[disk].Overwrite(off+format.PageSize, sector)
	s = r.start()
	r.disks[disk].Peek(sector, off)
	if again, at := write(9); again != disk || at != off {
		t.Fatalf("the second write went to %d of %s, not to %d of %s", at, again, off, disk)
	}
	r.disks[disk].Overwrite(off, sector)
	s = r.start()
	if n := s.Volume(1).MappedBlocks(); n != 0 {
		t.Errorf("%d blocks are written", n)
	}
	mustClose(t, s)
}

// slowGain is a store of which the cleaner sees the last operation before the pages that it changed. From then on each
// checkpoint frees a little.
type slowGain struct {
	cleanStore
	spare int64
	full  bool
}

func (g *slowGain) levels() levels {
	return levels{free: 10, reserve: 10, span: 4, ops: 1, spare: g.spare}
}

func (g *slowGain) checkpoint() error {
	if g.spare++; g.spare > 1000 {
		g.spare = 0
	}
	return nil
}

func (g *slowGain) reclaimable() bool { return false }

func (g *slowGain) setFull(full bool) bool {
	g.full = full
	return false
}

// TestSlowGain: a pool is not full while checkpoints free something, however little.
func TestSlowGain(t *testing.T) {
	t.Parallel()
	s := newRig(t, 1, 16<<20).start()
	g := &slowGain{cleanStore: core{s}, spare: 1000}
	c := cleaner{store: g, mover: mover{moving: &moving{segs: s.segs, outage: &outage{}}},
		victims: victims{store: core{s}, segs: s.segs}}
	for i := range 2 * roundsMax {
		if !c.step() || g.full {
			t.Fatalf("full after %d checkpoints", i+1)
		}
	}
	mustClose(t, s)
}

// TestRoomyPoolIsNotScanned: while there is nothing to clean, the cleaner does not look at the segments. A large pool
// has millions.
func TestRoomyPoolIsNotScanned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRig(t, 1, 256<<20).start()
		mustCreate(t, s, 1, 16)
		c := newClient(t, s)
		c.must(c.write(1, 1, 0, noise(1)))
		time.Sleep(10 * cleanTick)
		mustClose(t, s)
		if !s.rooms().cleaner.victims.chosen.IsZero() {
			t.Error("the cleaner has scanned the segments")
		}
	})
}

// TestCleaningAheadEnds: the cleaner stops when the segments that it has emptied will bring the pool to its aim. They
// become free only after checkpoints, so cleaning on would use up the room of operations.
func TestCleaningAheadEnds(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for name, c := range map[string]struct {
		blocks, garbageMax int
		lacking            func(s *Store) int64 // segments that keep the pool from the aim
	}{
		"too much garbage": {6 << 10, 20, func(s *Store) int64 {
			r := s.Room()
			return (r.Garbage - r.Size/5*7/8) / int64(s.segs.Bytes)
		}},
		"few free segments": {8 << 10, 40, func(s *Store) int64 {
			l := core{s}.levels()
			return int64(l.goal() + 2*l.span - l.free)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, 64<<20)
			r.cfg.ScrubInterval, r.cfg.GarbageMax = -1, c.garbageMax
			s := r.start()
			defer mustClose(t, s)
			mustCreate(t, s, 1, uint64(c.blocks))
			host, seq := newClient(t, s), vol.Seq(0)
			fillNoise(host, &seq, c.blocks, 1)
			for at := 0; at < c.blocks; at += 32 { // half of each segment dies
				var data []byte
				for i := range 16 {
					data = append(data, noise(uint64(c.blocks+at+i+1))...)
				}
				seq++
				host.must(host.write(1, seq, vol.BlockNo(at), data))
				if err := s.checkpoint(); err != nil { // so some segments have pages
					t.Fatal(err)
				}
			}
			lacking := func() int64 {
				synctest.Wait()
				n := c.lacking(s)
				_, done := core{s}.checkpoints()
				for _, seg := range s.segs.Scan() {
					if seg.Returning() || seg.Cleaned(done) { // its pages leave with the next checkpoint
						n--
					}
				}
				return n
			}
			before := lacking()
			time.Sleep(10 * cleanTick) // later ticks must count what the first has emptied
			if after := lacking(); before < 20 || after < -4 || after > 4 {
				t.Errorf("%s: %d segments were lacking, and now %d are", name, before, after)
			}
		})
	}
}

// TestPagesBehindDamagedHeader: no record tells the cleaner of these pages. They leave a disk that is drained all the
// same, and the damage is reported.
func TestPagesBehindDamagedHeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 1000
		r := newRig(t, 1, 16<<20, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		v, seq := mustCreate(t, s, 1, blocks), vol.Seq(0)
		fillNoise(newClient(t, s), &seq, blocks, 1)
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		s.mu.RLock()
		top := s.pg.Entry(v.mapTree.Top).Addr
		s.mu.RUnlock()
		d, off := s.segs.Locate(format.MakeAddr(top.Segment(), commitAt(t, s, top).Offset))
		r.disks[d.Path()].FlipBit(off, 77)
		id := deviceAt(t, s, d.Path()).ID
		if err := s.DrainDevice(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		waitDrained(t, s, id)
		if n := s.Stats().ChecksumErrors; n != 1 {
			t.Errorf("%d corruptions are reported", n)
		}
		mustCheck(t, s)
	})
}
