package lsfs

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

func mustScrub(t *testing.T, s *Store) ScrubResult {
	t.Helper()
	s.StartScrub(true)
	if err := s.WaitScrub(context.Background()); err != nil {
		t.Fatal(err)
	}
	st := s.Scrub()
	if st.Running || st.Phase != ScrubIdle || st.Last.Finished.IsZero() {
		t.Fatalf("the pass did not end: %+v", st)
	}
	return st.Last
}

// TestScrubUnderLoad scrubs over and over while volumes are written, cloned, unmapped,
// deleted and cleaned. No pass reports a false error: a reference count that changes while it is checked is not a wrong
// count.
func TestScrubUnderLoad(t *testing.T) {
	r := newRig(t, 1, 16<<20, 12<<20)
	r.cfg.ScrubInterval = -1
	r.cfg.Event = func(e Event) {
		if e.Code != "recovered" {
			t.Errorf("event %s: %s", e.Code, e.Text)
		}
	}
	s := r.start()
	w := &world{rng: testRand(1), vols: map[vol.ID]*plane{}, many: 120}
	w.create(t, s)
	w.create(t, s)
	c := newClient(t, s)
	stop := make(chan struct{})
	var group sync.WaitGroup
	passes := 0
	var last ScrubResult
	group.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			s.StartScrub(true)
			if err := s.WaitScrub(context.Background()); err != nil {
				t.Error(err)
				return
			}
			last = s.Scrub().Last
			passes++
			if last.Damaged+last.Counters+last.Lost != 0 {
				t.Errorf("pass %d: %+v", passes, last)
			}
		}
	})
	for range 500 {
		id := w.pick()
		op, effect := w.op(c, id)
		if err := c.do(op); err != nil {
			if errors.Is(err, ErrNoSpace) {
				continue
			}
			t.Error(err)
			break
		}
		effect()
		w.vols[id].seq++
		switch w.rng.IntN(60) {
		case 3, 4, 5, 6:
			id := w.pick()
			w.last++
			w.vols[id].seq++
			if err := c.do(&Op{Kind: OpSnapshot, Volume: id, ID: vol.OpID{Epoch: 1, Seq: w.vols[id].seq},
				Snapshot: w.last}); err != nil {
				t.Error(err)
			}
		case 7, 8:
			if list := s.Snapshots(0); len(list) > 0 {
				if err := s.DeleteSnapshot(context.Background(), list[w.rng.IntN(len(list))].ID()); err != nil {
					t.Error(err)
				}
			}
		case 0:
			if err := s.checkpoint(); err != nil {
				t.Error(err)
			}
		case 1:
			evict(s)
		case 2:
			if len(w.vols) > 2 {
				id := w.pick()
				if err := s.DeleteVolume(context.Background(), id); err != nil {
					t.Error(err)
				}
				delete(w.vols, id)
			}
			w.create(t, s)
		}
		if t.Failed() {
			break
		}
	}
	close(stop)
	group.Wait()
	if passes == 0 || last.Blocks == 0 {
		t.Errorf("%d passes, the last %+v", passes, last)
	}
	t.Logf("%d passes", passes)
	w.mustMatch(t, s)
	mustClose(t, s)
}

// spoil changes the reference count of an identity behind everybody's back.
func spoil(s *Store, bid BID, by int) {
	s.enter()
	defer s.leave()
	s.mu.Lock()
	defer s.mu.Unlock()
	_, leaf, _ := s.entryOf(bid)
	at := format.EntryAt(s.pg.Touch(leaf), int(bid%format.EntriesPerPage))
	format.PutEntryRefs(at, uint32(int(format.EntryRefs(at))+by))
}

// TestScrubCorrectsCounters: too many references are a leak, too few would free data
// that is in use, so nothing is given back until all were found right.
func TestScrubCorrectsCounters(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	var told heard
	r.cfg.Event = told.hear
	events := func(code string) int { return len(told.of(code)) }
	s := r.start()
	mustCreate(t, s, 1, 1000)
	c := newClient(t, s)
	var data []byte
	for i := range 40 {
		data = append(data, pattern(uint64(i+1))...)
	}
	c.must(c.write(1, 1, 0, data))
	c.must(c.write(1, 2, 500, data[:20*4096]))
	if last := mustScrub(t, s); last.Counters != 0 || last.Blocks != 40 {
		t.Fatalf("%+v", last)
	}
	spoil(s, 3, +5)
	s.enter()
	s.mu.Lock()
	s.segs.AddLive(format.MakeAddr(0, 1), 777)
	s.mu.Unlock()
	s.leave()
	if last := mustScrub(t, s); last.Counters != 2 || events("refs-low") != 0 || events("counter-corrected") != 2 {
		t.Fatalf("%+v, %v", last, told.of(""))
	}
	mustCheck(t, s)
	spoil(s, 5, -1)
	// The pass that corrects it looks at all of them once more.
	if last := mustScrub(t, s); last.Counters != 1 || events("refs-low") != 1 || events("reclaim-resumed") != 1 ||
		!s.Scrub().Reclaim {
		t.Fatalf("%+v, %v", last, told.of(""))
	}
	mustCheck(t, s)
	s.doubts.low.Store(true)
	free := s.segs.Free()
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Start: 0, Count: 1000})
	for range 4 {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	if s.segs.Free() > free {
		t.Fatal("a segment was freed")
	}
	if last := mustScrub(t, s); last.Counters != 0 || !s.Scrub().Reclaim || events("reclaim-resumed") != 2 {
		t.Fatalf("%+v, %v", last, told.of(""))
	}
	for range 4 {
		s.ckpt.changed.Store(true)
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	mustCheck(t, s)
	// Offline, the same.
	c.must(c.write(1, 4, 0, data))
	s.mu.RLock()
	leaf, _, _, _ := s.pg.Lookup(s.Volume(1).mapTree, pages.WordShift, 0)
	bid := BID(format.Word(leaf, 0))
	s.mu.RUnlock()
	spoil(s, bid, +2)
	mustClose(t, s)
	ctx := context.Background()
	rep, err := CheckPool(ctx, r.cfg)
	if err != nil || rep.Count != 1 || rep.Problems[0].Kind != FoundCounter {
		t.Fatal(rep, err)
	}
	if n, err := RepairCounters(ctx, r.cfg); err != nil || n != 1 {
		t.Fatal(n, err)
	}
	if rep, err = CheckPool(ctx, r.cfg); err != nil || !rep.OK() {
		t.Fatal(rep, err)
	}
}

// TestScrubAfterPowerCut cuts the power while checkpoints are written. Their half-written commits in segments that
// hold older pages are no damage.
func TestScrubAfterPowerCut(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 3, 24<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	const blocks = 60000
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	rng := rand.New(rand.NewPCG(1, 2))
	var mu sync.Mutex
	var crashes []*rig
	for seq := vol.Seq(1); seq <= 1000; seq++ {
		c.must(c.write(1, seq, vol.BlockNo(rng.Uint64N(blocks)), small(uint64(seq))))
		if seq%250 != 0 {
			continue
		}
		r.disks["disk0"].Observe(func(devicetest.Op) {
			mu.Lock()
			defer mu.Unlock()
			for range 3 {
				crashes = append(crashes, r.crash(devicetest.CrashOptions{Seed: uint64(len(crashes)), Keep: 0.5,
					Tear: true}))
			}
		})
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		r.disks["disk0"].Observe(nil)
	}
	mustClose(t, s)
	for i, r := range crashes {
		r.cfg.ScrubInterval = -1
		s := r.start()
		if last := mustScrub(t, s); last.Damaged != 0 {
			t.Errorf("cut %d: %+v", i, last)
		}
		mustClose(t, s)
	}
}

// TestCorrectedCounterIsDurable cuts the power after a count that was too low was corrected, and the
// places that the identity has were overwritten: replay has to begin with the right count.
func TestCorrectedCounterIsDurable(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, slices.Concat(pattern(1), pattern(1))))
	spoil(s, 1, -1)
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	if last := mustScrub(t, s); last.Counters != 1 {
		t.Fatalf("%+v", last)
	}
	c.must(c.write(1, 2, 0, slices.Concat(pattern(2), pattern(3))))
	r = r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	s = r.start()
	want := make([]uint64, 100)
	want[0], want[1] = 2, 3
	mustEqual(t, s.Volume(1), want)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestCorrectedCountersBesideDamage: of two counts that are too low the page of one cannot be read any
// more when they are corrected. The other is durable all the same.
func TestCorrectedCountersBesideDamage(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, 200)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, slices.Concat(pattern(1), pattern(1))))
	c.must(c.write(1, 2, 2, many(100, 150)))
	spoil(s, 1, -1)
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	_, page, _ := s.entryOf(90)
	s.mu.RUnlock()
	r.spoilPage(s, page)
	forgetPages(s)
	var damage *CorruptError
	if _, err := s.rooms().phases.refs.correct(t.Context(), []wrongCount{{bid: 1, have: 1, want: 2},
		{bid: 90, have: 1, want: 2}}); !errors.As(err,
		&damage) {
		t.Fatal(err)
	}
	c.must(c.write(1, 3, 0, slices.Concat(pattern(2), pattern(3))))
	r = r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	s = r.start()
	buf := make([]byte, 2*dedup.BlockSize)
	if err := s.Volume(1).Read(context.Background(), 0, buf); err != nil ||
		!bytes.Equal(buf, slices.Concat(pattern(2), pattern(3))) {
		t.Fatalf("the blocks are not what was written: %v", err)
	}
	mustClose(t, s)
}

// TestDeadIdentity: a map names an identity that does not exist. The block is lost, also for a scrub that is stopped
// when it has found that. The pool goes on giving space back, and the block can be overwritten.
func TestDeadIdentity(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	var s *Store
	var once sync.Once
	r.cfg.Event = func(e Event) {
		if e.Code == "reclaim-resumed" {
			once.Do(s.StopScrub)
		}
	}
	s = r.start()
	mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, slices.Concat(pattern(1), pattern(2))))
	s.enter()
	s.mu.Lock()
	at, leaf, _ := s.entryOf(1)
	s.kill(1, at, leaf)
	s.mu.Unlock()
	s.leave()
	s.StartScrub(true)
	if err := s.WaitScrub(t.Context()); err != nil || s.Scrub().Phase != ScrubReferences {
		t.Fatalf("%v, stopped at %+v", err, s.Scrub())
	}
	if last := mustScrub(t, s); last.Lost != 1 || !s.Scrub().Reclaim {
		t.Fatalf("%+v", s.Scrub())
	}
	c.must(c.write(1, 2, 0, pattern(3)))
	want := make([]uint64, 100)
	want[0], want[1] = 3, 2
	mustEqual(t, s.Volume(1), want)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestScrubKeepsSpeed: full speed holds for all that a start asks for, also during a pass or right after its stop.
func TestScrubKeepsSpeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, 100)
		c := newClient(t, s)
		for i := range 100 {
			c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i), noise(uint64(i))))
		}
		for _, stop := range []bool{false, true} {
			s.StartScrub(false)
			if time.Sleep(time.Millisecond); stop {
				s.StopScrub()
			}
			asked := time.Now()
			last := mustScrub(t, s)
			if took := time.Since(asked); took > 20*time.Millisecond || last.Started.Before(asked) != stop {
				t.Errorf("with a stop: %t: %+v after %v", stop, last, took)
			}
		}
	})
}

// TestScrubWithoutDonor: a block without a donor is counted, named by volume and blocks, refused to readers, and healed
// by the pass that finds a donor, or by being overwritten.
func TestScrubWithoutDonor(t *testing.T) {
	ctx := context.Background()
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	var told heard
	r.cfg.Event = told.hear
	s := r.start()
	v := mustCreate(t, s, 7, 1000)
	c := newClient(t, s)
	c.must(c.write(7, 1, 10, bytes.Repeat(pattern(1), 3)))
	c.must(c.write(7, 2, 20, pattern(2)))
	flip := func(no uint64) dedup.Fingerprint {
		s.mu.RLock()
		defer s.mu.RUnlock()
		leaf, _, _, _ := s.pg.Lookup(v.mapTree, pages.WordShift, no)
		e, _, _ := s.entryOf(BID(format.Word(leaf, int(no))))
		_, off := s.segs.Locate(format.EntryAddr(e))
		r.disks["disk0"].FlipBit(off, 99)
		return dedup.Fingerprint(e[:32])
	}
	fp := flip(10)
	flip(20)
	if last := mustScrub(t, s); last.Damaged != 2 || last.Lost != 2 || last.Repaired != 0 {
		t.Fatalf("%+v", last)
	}
	if st, lost := s.Scrub(), told.of("block-lost"); len(st.Lost) != 2 || len(lost) != 2 ||
		!strings.Contains(strings.Join(lost, " "), "volume 7 blocks 10 to 12") {
		t.Fatalf("%v %q", st.Lost, lost)
	}
	buf := make([]byte, 4096)
	var ce *CorruptError
	if err := v.Read(ctx, 11*4096, buf); !errors.As(err, &ce) {
		t.Fatal(err)
	}
	c.must(c.write(7, 3, 20, pattern(3)))
	var asked []Place
	wrong := true
	s.setBlockDonor(func(_ context.Context, want dedup.Fingerprint, places []Place) (dedup.Block, error) {
		if want != fp {
			t.Errorf("asked for %x", want)
		}
		asked = places
		if len(places) == 0 {
			return dedup.Block{}, ErrNotFound
		}
		if wrong { // the donor's block fails the check of its fingerprint
			b, _ := c.reduce(pattern(9), false)
			b.Fingerprint = want
			return b, nil
		}
		b, _ := c.reduce(pattern(1), false)
		return b, nil
	})
	if last := mustScrub(t, s); last.Damaged != 1 || last.Lost != 1 {
		t.Fatalf("%+v", last)
	}
	wrong = false
	if last := mustScrub(t, s); last.Damaged != 1 || last.Repaired != 1 || len(asked) != 1 ||
		asked[0] != (Place{7, 10, 3}) {
		t.Fatalf("%+v %v", last, asked)
	}
	if last := mustScrub(t, s); last.Damaged != 0 || len(s.Scrub().Lost) != 0 {
		t.Fatalf("%+v", last)
	}
	if err := v.Read(ctx, 11*4096, buf); err != nil || !bytes.Equal(buf, pattern(1)) {
		t.Fatal(err)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestScrubGoesOn stops a pass in the middle, restarts the store, and sees it end where
// it was; the schedule begins the next one.
func TestScrubGoesOn(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var mu sync.Mutex
	r.cfg.Now = func() time.Time { mu.Lock(); defer mu.Unlock(); return now }
	s := r.start()
	mustCreate(t, s, 1, 4000)
	c := newClient(t, s)
	for i := range vol.Seq(40) {
		var data []byte
		for k := range uint64(16) {
			data = append(data, noise(uint64(i)*16+k)...)
		}
		c.must(c.write(1, i+1, vol.BlockNo(i)*16, data))
	}
	release := r.disks["disk0"].Hold(devicetest.Read)
	s.StartScrub(true)
	until(t, "the pass runs", func() bool { return s.Scrub().Phase != ScrubIdle })
	s.StopScrub()
	release()
	if err := s.WaitScrub(context.Background()); err != nil {
		t.Fatal(err)
	}
	st := s.Scrub()
	if !st.Stopped || st.Running || st.Phase == ScrubIdle || !st.NextPass.IsZero() {
		t.Fatalf("stopped: %+v", st)
	}
	mustClose(t, s)
	r.cfg.ScrubFrom = st.ScrubState
	s = r.start()
	if st := s.Scrub(); !st.Stopped || st.Phase == ScrubIdle || st.Current.Started != now {
		t.Fatalf("after the restart: %+v", st)
	}
	mu.Lock()
	now = now.Add(time.Hour)
	mu.Unlock()
	if last := mustScrub(t, s); last.Finished.Sub(last.Started) != time.Hour || last.Blocks != 640 {
		t.Fatalf("%+v", last)
	}
	if st := s.Scrub(); !st.NextPass.Equal(now.Add(-time.Hour).Add(ScrubInterval)) || st.Stopped {
		t.Fatalf("schedule: %+v", st)
	}
	// A store that gives nothing back does not wait so long.
	s.doubts.low.Store(true)
	if st := s.Scrub(); !st.NextPass.Equal(now.Add(time.Hour)) {
		t.Fatalf("schedule without space: %+v", st)
	}
	mustClose(t, s)
}

// TestMetadataOutlivesRot damages, one at a time, each page that a start reads: root,
// directory, pages, and the headers of their segments. The pool opens, holds what
// it held, and is written anew.
func TestMetadataOutlivesRot(t *testing.T) {
	l := &lane{seed: 1, rng: rand.New(rand.NewPCG(3, 3)), look: newReader(),
		model: &site{vols: map[vol.ID]*siteVolume{}}}
	l.images = []*devicetest.Image{devicetest.NewImage("a", format.SuperblockArea+32*format.SegmentMin)}
	l.cfg = explorerConfig(l.images)
	if err := Format(context.Background(), FormatConfig{Pool: [16]byte{9}, Key: testKey, Devices: l.cfg.Devices,
		SegmentBytes: format.SegmentMin, OpenDevice: l.cfg.OpenDevice}); err != nil {
		t.Fatal(err)
	}
	d := &driver{rng: l.rng, images: l.images}
	if err := d.start(l.cfg, l.model, l.panicked); err != nil {
		t.Fatal(err)
	}
	for range 120 {
		if err := d.step(); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.checkpoint(); err != nil {
		t.Fatal(err)
	}
	s := d.s
	type target struct {
		off  int64
		what string
	}
	var targets []target
	at := func(a format.Addr, what string) {
		_, off := s.segs.Locate(a)
		targets = append(targets, target{off, what})
	}
	for id := uint32(1); id < s.pg.End(); id++ {
		if e := s.pg.Entry(id); e.Addr != 0 {
			at(e.Addr, "page")
		}
	}
	headers := map[format.Addr]bool{}
	for _, x := range s.pg.Directory() {
		if format.FirstDoubles <= x.Number && x.Number < format.FirstElders {
			at(x.Addr, "double")
		} else {
			at(x.Addr, "directory")
		}
	}
	for _, x := range s.ckpt.rootAt {
		for off := uint32(0); off < x.Len; off += format.PageSize {
			at(x.Addr+format.Addr(off), "root")
		}
		headers[x.Addr-format.PageSize] = true
	}
	for a := range headers {
		at(a, "header")
	}
	model := d.model()
	d.abandon()
	kinds := map[string]int{}
	for _, x := range targets {
		for _, m := range l.images {
			m.Mark()
		}
		l.images[0].FlipBit(x.off, l.rng.Int64N(64*8)) // what no checksum covers is of no use
		s, err := open(context.Background(), l.cfg)
		if err != nil {
			t.Fatalf("%s at %d: %v", x.what, x.off, err)
		}
		if _, err := l.look.find(s, []*site{model}); err != nil {
			t.Fatalf("%s at %d: %v", x.what, x.off, err)
		}
		// The header of a checkpoint's pages is for the cleaner: a start does not read it, nor a double.
		if s.Stats().PagesRebuilt == 0 && (x.what == "directory" || x.what == "root") {
			t.Errorf("%s at %d was not made again", x.what, x.off)
		}
		if s.Stats().PagesRebuilt > 0 {
			kinds[x.what]++
		}
		s.free()
		for _, m := range l.images {
			m.Rollback()
		}
	}
	t.Logf("%d places, made again: %v", len(targets), kinds)
	for _, k := range []string{"page", "directory", "root"} {
		if kinds[k] == 0 {
			t.Errorf("no %s was made again", k)
		}
	}
}

// TestDump prints all there is of a small pool.
func TestDump(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	s := r.start()
	mustCreate(t, s, 1, 1000)
	c := newClient(t, s)
	c.must(c.write(1, 1, 10, bytes.Repeat(pattern(1), 3)))
	c.must(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Start: 100, Count: 50, Source: 1})
	mustClose(t, s)
	var out bytes.Buffer
	if err := DumpPool(context.Background(), r.cfg, DumpOptions{Segments: true, Segment: 0, Volume: 1, Count: 200},
		&out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"superblock at 983040 ", "root of checkpoint 1", "volume 1: 1000 blocks, 6 mapped",
		"clone: volume 1 blocks 100+50 from volume 1 block 0", "  112: identity 1 at 0+", "6 references", "194 holes",
		"segment 0 on disk0"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing", want)
		}
	}
	if t.Failed() {
		t.Log(out.String())
	}
}

// TestRemnantIsOverwritten: a commit that is not whole stands in a segment that is written anew before the scrub looks
// whether anything of it counts. The new content of the segment is no damage.
func TestRemnantIsOverwritten(t *testing.T) {
	ctx := context.Background()
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	const blocks = 3000
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	rng := testRand(1)
	seq := vol.Seq(0)
	write := func() {
		for range 200 {
			seq++
			c.must(c.write(1, seq, vol.BlockNo(rng.Uint64N(blocks)), small(uint64(seq))))
		}
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	for range 20 {
		write()
	}
	k := &logReader{disk: &s.pageReader, buf: device.AlignedBuffer(int(s.commitMax) + readAhead), ahead: format.PageSize}
	defer device.FreeAligned(k.buf)
	var vague []remnant
	for done := false; !done; {
		// The commit of a page that counts, in a segment that is full.
		var at format.Addr
		page := uint32(0)
		s.mu.RLock()
		for id := uint32(1); id < s.pg.End(); id++ {
			if a := s.pg.Entry(id).Addr; a != 0 && s.segs.At(a.Segment()).State() == disks.SegmentSealed {
				at, page = a, id
			}
		}
		s.mu.RUnlock()
		if page == 0 {
			write()
			continue
		}
		n, head := at.Segment(), commitAt(t, s, at)
		d, off := s.segs.Locate(format.MakeAddr(n, head.Offset+format.CommitHeaderSize))
		r.disks[d.Path()].FlipBit(off, 5)
		k.n, vague = 0, vague[:0]
		_, _, err := s.rooms().phases.commits.prove(k, n, &vague)
		used, err2 := s.rooms().phases.commits.inUse(ctx, k, vague)
		s.mu.RLock()
		done = s.pg.Entry(page).Addr == at // else the cleaner was there first
		s.mu.RUnlock()
		if done && (err != nil || err2 != nil || len(vague) == 0 || len(used) != len(vague)) {
			t.Fatalf("%v, %v; %v, %v", vague, err, used, err2)
		}
		r.disks[d.Path()].FlipBit(off, 5) // as if other pages had been written there
	}
	if used, err := s.rooms().phases.commits.inUse(ctx, k, vague); err != nil || len(used) > 0 {
		t.Fatalf("%v; %v", used, err)
	}
	mustClose(t, s)
}

// TestHaltOutlastsRestart: after a reference count was too low no segment is given back, by a start neither, until
// a scrub has found all of them right.
func TestHaltOutlastsRestart(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, 2000)
	c := newClient(t, s)
	for i := range 40 {
		var data []byte
		for k := range 40 {
			data = append(data, noise(uint64(1+i*40+k))...)
		}
		c.must(c.write(1, vol.Seq(1+i), vol.BlockNo(i*40), data))
	}
	s.doubts.low.Store(true) // as it is between the two looks of a pass
	free := s.segs.Free()
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 41}, Count: 2000})
	for range 4 {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	r = r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	r.cfg.ScrubInterval = -1
	for range 2 {
		s = r.start()
		for range 3 {
			s.ckpt.changed.Store(true)
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		if n := s.segs.Free(); s.Scrub().Reclaim || n > free {
			t.Fatalf("%d segments are free, %d were: %+v", n, free, s.Scrub())
		}
		mustClose(t, s)
	}
	s = r.start()
	if last := mustScrub(t, s); last.Counters != 0 || !s.Scrub().Reclaim || s.stored.Load() != 0 {
		t.Fatalf("%+v", s.Scrub())
	}
	mustClose(t, s)
	s = r.start()
	if n := s.segs.Free(); !s.Scrub().Reclaim || n <= free+8 {
		t.Fatalf("%d segments are free, %d were: %+v", n, free, s.Scrub())
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestHaltedWhileFull: operations fill a pool that gives nothing back. New data is refused, the rest goes on, and once
// a scrub has found all references right there is room again.
func TestHaltedWhileFull(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	const blocks = 1000
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	s.doubts.low.Store(true)
	var err error
	seq := vol.Seq(0)
	write := func() {
		var data []byte
		for i := range uint64(40) {
			data = append(data, noise(uint64(seq+1)*40+i)...)
		}
		if err = c.do(c.write(1, seq+1, vol.BlockNo(seq*40%blocks), data)); err == nil {
			seq++
		}
	}
	for seq < 1000 && err == nil {
		write()
	}
	if !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), "until a scrub has ended") {
		t.Fatalf("after %d writes: %v", seq, err)
	}
	_, was := s.ckpt.numbers()
	time.Sleep(3 * cleanTick)
	if _, done := s.ckpt.numbers(); was+2 < done {
		t.Errorf("%d checkpoints, which give nothing back", done-was)
	}
	seq++
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Count: blocks})
	if last := mustScrub(t, s); last.Counters != 0 || !s.Scrub().Reclaim {
		t.Fatalf("%+v", s.Scrub())
	}
	for err = ErrNoSpace; errors.Is(err, ErrNoSpace); time.Sleep(time.Millisecond) {
		write()
	}
	if err != nil {
		t.Fatal(err)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestHaltedToTheEnd: hosts go on to free blocks in a full pool that gives nothing back. That is refused before the last
// segments are gone: the scrub that ends this needs room for checkpoints, and so does the next start. An owner asks
// before it gives an operation a number; a replica refuses the operation itself.
func TestHaltedToTheEnd(t *testing.T) {
	t.Parallel()
	for _, owner := range []bool{true, false} {
		r := newRig(t, 1, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		const blocks = 1000
		v := mustCreate(t, s, 1, blocks)
		c := newClient(t, s)
		s.doubts.low.Store(true)
		seq := vol.Seq(0)
		write := func() (err error) {
			var data []byte
			for i := range uint64(40) {
				data = append(data, noise(uint64(seq+1)*40+i)...)
			}
			if err = c.do(c.write(1, seq+1, vol.BlockNo(seq*40%blocks), data)); err == nil {
				seq++
			}
			return err
		}
		for err := error(nil); err == nil; {
			if err = write(); err != nil && !errors.Is(err, ErrNoSpace) {
				t.Fatal(err)
			}
		}
		freed, refused := 0, 0
		for i := range vol.BlockNo(2 * blocks) {
			if i %= blocks; owner && v.Kept(i, 1) && !v.AdmitUnmap(i, 1) {
				refused++
				continue
			}
			err := c.do(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Start: i, Count: 1})
			switch {
			case err == nil:
				freed++
				seq++
			case !owner && errors.Is(err, ErrNoSpace) && s.Failure() == nil:
				refused++
			default:
				t.Fatalf("owner %t, after %d unmaps, with %d free segments: %v", owner, freed, s.segs.Free(), err)
			}
		}
		// The writes may have left so little room that an owner refuses all.
		if freed == 0 && !owner || refused == 0 {
			t.Errorf("owner %t: %d unmaps, %d refused", owner, freed, refused)
		}
		mustClose(t, s)
		s = r.start()
		c = newClient(t, s)
		if last := mustScrub(t, s); last.Counters != 0 || !s.Scrub().Reclaim {
			t.Fatalf("%+v", s.Scrub())
		}
		eventually(t, "there is room again", func() bool {
			err := write()
			if err != nil && !errors.Is(err, ErrNoSpace) {
				t.Fatal(err)
			}
			return err == nil
		})
		mustCheck(t, s)
		mustClose(t, s)
	}
}

// TestHaltedForLong: more identities lost their last reference while nothing was given back than one look reports.
func TestHaltedForLong(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 160<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	const blocks = wrongMax + wrongMax/4
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	seq := vol.Seq(0)
	data := make([]byte, 500*dedup.BlockSize)
	for at := 0; at < blocks; at += 500 {
		for i := range 500 {
			binary.LittleEndian.PutUint64(data[i*dedup.BlockSize:], uint64(1+at+i))
		}
		seq++
		c.must(c.write(1, seq, vol.BlockNo(at), data))
	}
	s.doubts.low.Store(true)
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Count: blocks})
	if n := s.stored.Load(); n != blocks {
		t.Fatalf("%d blocks are kept", n)
	}
	if last := mustScrub(t, s); last.Counters != 0 || !s.Scrub().Reclaim || s.stored.Load() != 0 {
		t.Fatalf("%d blocks are kept: %+v", s.stored.Load(), s.Scrub())
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestDangling: a map and a snapshot name an identity that does not exist. Whatever changes the map, or copies it, goes
// on, after a restart and a loss of power too.
func TestDangling(t *testing.T) {
	for name, do := range map[string]func(c *client) *Op{
		"overwrite": func(c *client) *Op { return c.write(1, 3, 7, pattern(99)) },
		"beside it": func(c *client) *Op { return c.write(1, 3, 9, pattern(99)) },
		"clone": func(*client) *Op {
			return &Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Start: 50, Count: 10, Source: 1,
				SourceStart: 2}
		},
		"unmap": func(*client) *Op { return &Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Count: 100} },
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/%v", name, restart), func(t *testing.T) {
				r := newRig(t, 1, 16<<20)
				r.cfg.ScrubInterval = -1
				s := r.start()
				mustCreate(t, s, 1, 100)
				c := newClient(t, s)
				c.must(c.write(1, 1, 0, many(1, 40)))
				c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Snapshot: 7})
				s.enter()
				s.mu.Lock()
				b, at, _ := s.volumes[1].identity(7)
				_, leaf, _ := s.entryOf(b)
				s.kill(b, at, leaf)
				s.mu.Unlock()
				s.leave()
				if last := mustScrub(t, s); last.Lost != 1 || !s.Scrub().Reclaim || len(s.Scrub().Lost) == 0 {
					t.Fatalf("%+v", s.Scrub())
				}
				if restart {
					mustClose(t, s)
					s = r.start()
					c = newClient(t, s)
				}
				c.must(do(c))
				r = r.crash(devicetest.CrashOptions{})
				mustClose(t, s)
				s = r.start()
				buf := make([]byte, dedup.BlockSize)
				if err := s.Volume(1).Read(t.Context(), 20*dedup.BlockSize, buf); err != nil ||
					name != "unmap" && !bytes.Equal(buf, small(21)) {
					t.Fatalf("block 20: %v", err)
				}
				mustClose(t, s)
			})
		}
	}
}
