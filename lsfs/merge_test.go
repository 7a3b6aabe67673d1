package lsfs

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// mapCatalogue is a catalogue for one pass, without files.
type mapCatalogue struct {
	waiting []catalogue.Block
	known   map[catalogue.Key]uint64
	pairs   [][2]uint64
}

func (c *mapCatalogue) Add(blocks []catalogue.Block, _ []catalogue.GroupMarks, _ catalogue.Pause) error {
	c.waiting = append(c.waiting, blocks...)
	return nil
}

func (c *mapCatalogue) Replace(blocks []catalogue.Block, pause catalogue.Pause) error {
	for _, b := range blocks {
		c.known[b.Key] = b.Ref
	}
	return c.Add(blocks, nil, pause)
}

func (c *mapCatalogue) Compare(catalogue.Pause) error {
	if c.known == nil {
		c.known = map[catalogue.Key]uint64{}
	}
	for _, b := range c.waiting {
		if c.known[b.Key] = cmp.Or(c.known[b.Key], b.Ref); c.known[b.Key] != b.Ref {
			c.pairs = append(c.pairs, [2]uint64{b.Ref, c.known[b.Key]})
		}
	}
	c.waiting = nil
	return nil
}

func (c *mapCatalogue) EachPair(use func(ref, known uint64) error, _ catalogue.Pause) (err error) {
	for i := 0; i < len(c.pairs) && err == nil; i++ {
		err = use(c.pairs[i][0], c.pairs[i][1])
	}
	return err
}

func (c *mapCatalogue) DropPairs() error { c.pairs = nil; return nil }

func (*mapCatalogue) Marks(_ uint64, dst *[catalogue.MarksPerGroup]catalogue.Mark) error {
	clear(dst[:])
	return nil
}
func (c *mapCatalogue) Waiting() int64 { return int64(len(c.waiting)) }
func (c *mapCatalogue) Reset() error   { *c = mapCatalogue{}; return nil }
func (*mapCatalogue) Bytes() int64     { return 0 }
func (*mapCatalogue) Close() error     { return nil }

// unindex takes a fingerprint out of the index, as another one might have.
func unindex(s *Store, fp *dedup.Fingerprint) {
	var refs [dedup.Ways]uint64
	for _, ref := range refs[:s.index.Candidates(fp, &refs)] {
		s.index.Remove(fp, ref)
	}
}

// unindexRun takes n blocks out of the index, from content(first) on.
func unindexRun(c *client, content func(uint64) []byte, first uint64, n int) {
	for i := range uint64(n) {
		fp := c.red.Fingerprint(content(first + i))
		unindex(c.s, &fp)
	}
}

// putRun writes patterns from number n on to blocks from start on, and returns the next sequence.
func putRun(c *client, v vol.ID, seq vol.Seq, start vol.BlockNo, n uint64, count int) vol.Seq {
	for count > 0 {
		m := min(count, 100)
		var data []byte
		for i := range m {
			data = append(data, small(n+uint64(i))...)
		}
		c.must(c.write(v, seq, start, data))
		seq, start, n, count = seq+1, start+vol.BlockNo(m), n+uint64(m), count-m
	}
	return seq
}

func mustMerge(tb testing.TB, s *Store) MergeResult {
	tb.Helper()
	s.StartMerge()
	if err := s.WaitMerge(context.Background()); err != nil {
		tb.Fatal(err)
	}
	return s.Merge().Last
}

// TestMergeWhatWasForgotten: with an index far smaller than the working set most duplicates are
// stored twice; after a pass each block is stored once, and nothing else has changed.
func TestMergeWhatWasForgotten(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const distinct = 20_000
	dir := t.TempDir()
	r := newRig(t, 1, 64<<20)
	r.opts = func(c *Config) { c.IndexBytes, c.Catalogue, c.MergeInterval, c.ScrubInterval = 64<<10, dir, -1, -1 }
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, 3*distinct)
	c := newClient(t, s)
	seq := putRun(c, 1, 1, 0, 1, distinct)
	seq = putRun(c, 1, seq, distinct, 1, distinct)
	was := s.stored.Load()
	inline := 2*distinct - was
	if inline > distinct/2 {
		t.Fatalf("the index found %d of %d: it is not small enough for this test", inline, distinct)
	}
	bytes := s.segs.Data()
	got := mustMerge(t, s)
	if n := s.stored.Load(); n != distinct {
		t.Fatalf("%d blocks are stored, %d before, %d are distinct: %+v", n, was, distinct, got)
	}
	if got.Blocks != was-distinct || got.Found != got.Blocks || got.Looked != was ||
		got.Bytes != bytes-s.segs.Data() {
		t.Fatalf("%+v of %d", got, was)
	}
	t.Logf("inline found %d %%, the pass the rest: %d blocks, %d bytes, in %v", 100*inline/distinct, got.Blocks,
		got.Bytes, got.Finished.Sub(got.Started))
	want := make([]uint64, 2*distinct)
	for i := range want {
		want[i] = uint64(i%distinct + 1)
	}
	check := func() {
		t.Helper()
		mustEqualAs(t, s.Volume(1), want, small)
		mustCheck(t, s)
	}
	check()

	// No block is looked up twice.
	if got := mustMerge(t, s); got.Looked != 0 {
		t.Fatalf("again: %+v", got)
	}

	// The catalogue outlives a start, and its loss and damage.
	seq = putRun(c, 1, seq, 2*distinct, 1, 100)
	want = append(want, want[:100]...)
	mustClose(t, s)
	s = r.start()
	if got := mustMerge(t, s); got.Looked > 1000 || s.stored.Load() != distinct {
		t.Fatalf("after a start: %+v, %d stored", got, s.stored.Load())
	}
	check()
	mustClose(t, s)
	runs, err := filepath.Glob(filepath.Join(dir, "*", "known-*"))
	if err != nil || len(runs) == 0 {
		t.Fatal(runs, err)
	}
	for _, path := range runs {
		if err := os.Truncate(path, 100); err != nil {
			t.Fatal(err)
		}
	}
	s = r.start()
	c = newClient(t, s)
	putRun(c, 1, seq, 2*distinct+100, 200, 100)
	for i := range uint64(100) {
		want = append(want, 200+i)
	}
	if got := mustMerge(t, s); got.Looked < distinct || s.stored.Load() != distinct {
		t.Fatalf("after damage: %+v, %d stored", got, s.stored.Load())
	}
	check()
	mustClose(t, s)
}

// TestMergeShared: words of leaves that snapshots and clones share are merged in place, for all of
// them, and what they count stays right when they go, in any order.
func TestMergeShared(t *testing.T) {
	ctx := context.Background()
	r := newRig(t, 2, 24<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, 4096)
	mustCreate(t, s, 2, 4096)
	c := newClient(t, s)
	seq := putRun(c, 1, 1, 0, 1, 600)
	<-s.filled
	unindexRun(c, small, 1, 600)
	seq = putRun(c, 1, seq, 1024, 1, 600)
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 9})
	c.must(&Op{Kind: OpClone, Volume: 2, ID: vol.OpID{Epoch: 1, Seq: 1}, Start: 512, Count: 600, Source: 1,
		SourceStart: 1024})
	// A part of the volume's leaf is its own from here on.
	seq = putRun(c, 1, seq+1, 1030, 2000, 3)
	if n := s.stored.Load(); n != 1203 {
		t.Fatal(n)
	}
	if err := mergePass(ctx, s, &mapCatalogue{}); err != nil {
		t.Fatal(err)
	}
	if n := s.stored.Load(); n != 603 {
		t.Fatalf("%d blocks are stored, want 603", n)
	}
	one, two := &plane{seq: seq - 1, main: make([]uint64, 4096), annex: make([]uint64, annexModelled)},
		&plane{seq: 1, main: make([]uint64, 4096), annex: make([]uint64, annexModelled)}
	for i := range 600 {
		one.main[i], one.main[1024+i], two.main[512+i] = uint64(i+1), uint64(i+1), uint64(i+1)
	}
	copy(one.main[1030:], []uint64{2000, 2001, 2002})
	w := &world{rng: testRand(1), vols: map[vol.ID]*plane{1: one, 2: two}}
	w.mustMatch(t, s)
	// The snapshot and the volume differ in three blocks only.
	n := uint64(0)
	list, _, err := s.ChangedRanges(ctx, 9, 1, 0, make([]Extent, 0, 100))
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range list {
		if !x.Same {
			n += x.Blocks
		}
	}
	if n != 3 {
		t.Fatalf("%d blocks differ: %+v", n, list)
	}
	mustClose(t, s)
	s = r.start()
	w.mustMatch(t, s)
	if err := s.DeleteVolume(ctx, 1); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteSnapshot(ctx, 9); err != nil {
		t.Fatal(err)
	}
	if err := s.trimmer.wait(ctx); err != nil {
		t.Fatal(err)
	}
	delete(w.vols, 1)
	w.mustMatch(t, s)
	if n := s.stored.Load(); n != 600 {
		t.Fatalf("%d blocks are stored, want 600", n)
	}
	mustClose(t, s)
}

// TestMergeBesideOperations: passes run while volumes are written, unmapped, cloned, and
// snapshots come and go; before and after a start everything reads as the model says.
func TestMergeBesideOperations(t *testing.T) {
	t.Parallel()
	operations := 150
	if brief() {
		operations = 60
	}
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		ctx := context.Background()
		r := newRig(t, seed, 24<<20, 16<<20)
		r.takeFew(seed)
		r.opts = func(c *Config) { c.ScrubInterval = -1 }
		r.configure()
		s := r.start()
		w := &world{rng: testRand(seed), vols: map[vol.ID]*plane{}, many: 700}
		w.create(t, s)
		w.create(t, s)
		w.create(t, s)
		for round := range 3 {
			c := newClient(t, s)
			stop := make(chan struct{})
			var passes sync.WaitGroup
			passes.Go(func() {
				rng := rand.New(rand.NewPCG(seed, uint64(round)))
				for {
					select {
					case <-stop:
						return
					default:
					}
					for n := range uint64(700) {
						if rng.IntN(2) == 0 {
							fp := dedup.NewReducer(testKey).Fingerprint(small(n + 1))
							unindex(s, &fp)
						}
					}
					if err := mergePass(ctx, s, &mapCatalogue{}); err != nil {
						t.Error(err)
						return
					}
				}
			})
			snap := vol.ID(0)
			for i := range operations {
				id := w.pick()
				op, effect := w.op(c, id)
				c.must(op)
				effect()
				w.vols[id].seq++
				if i%20 == 10 {
					snap = vol.ID(1000*uint64(round+1) + uint64(i))
					c.must(&Op{Kind: OpSnapshot, Volume: id, ID: vol.OpID{Epoch: 1, Seq: w.vols[id].seq + 1},
						Snapshot: snap})
					w.vols[id].seq++
				}
				if i%20 == 19 && snap != 0 {
					if err := s.DeleteSnapshot(ctx, snap); err != nil {
						t.Fatal(err)
					}
				}
				if i%40 == 30 {
					if err := s.checkpoint(); err != nil {
						t.Fatal(err)
					}
				}
			}
			until(t, "something is merged", func() bool { return s.Merge().Blocks > 0 })
			close(stop)
			passes.Wait()
			w.mustMatch(t, s)
			if round == 1 {
				evict(s)
			}
			if round%2 == 0 {
				mustClose(t, s)
			} else {
				next := r.crash(devicetest.CrashOptions{Seed: seed})
				mustClose(t, s)
				r = next
			}
			s = r.start()
			w.mustMatch(t, s)
		}
		mustClose(t, s)
	})
}

// TestMergeLeavesDamage: a block whose stored bytes are damaged is not made one with an
// intact one, in either direction.
func TestMergeLeavesDamage(t *testing.T) {
	for _, damaged := range []int{0, 1} {
		r := newRig(t, 4, 12<<20)
		r.opts = func(c *Config) { c.ScrubInterval = -1 }
		r.configure()
		s := r.start()
		mustCreate(t, s, 1, 100)
		c := newClient(t, s)
		seq := putRun(c, 1, 1, 0, 1, 1)
		<-s.filled // or it is put back
		unindexRun(c, small, 1, 1)
		putRun(c, 1, seq, 50, 1, 1)
		n := 0
		err := core{s}.eachEntryPage(nil, func(_ BID, page []byte) {
			for i := range format.EntriesPerPage {
				var e format.Entry
				if format.ParseEntry(format.EntryAt(page, i), &e); e.Addr != 0 {
					if n == damaged {
						d, off := s.segs.Locate(e.Addr)
						r.disks[d.Path()].FlipBit(off, 3)
					}
					n++
				}
			}
		})
		if err != nil || n != 2 {
			t.Fatal(n, err)
		}
		cat := &mapCatalogue{}
		if err := mergePass(context.Background(), s, cat); err != nil {
			t.Fatal(err)
		}
		if n := s.stored.Load(); n != 2 || cat.Waiting() != 1 {
			t.Fatalf("%d blocks are stored, want 2; %d wait for the next pass, want 1", n, cat.Waiting())
		}
		if report, err := s.Check(context.Background()); err != nil || !report.OK() {
			t.Fatal(report, err)
		}
		mustClose(t, s)
	}
}

// pausedMerges is a store that calls a function between the proof of pairs and their merge.
type pausedMerges struct {
	mergeStore
	proven func()
}

func (s pausedMerges) mergeBlocks(v vol.ID, words []format.Merge) (merged, error) {
	s.proven()
	return s.mergeStore.mergeBlocks(v, words)
}

// TestMergeBesideUnreadablePage: a page that one pair needs keeps no other pair from being merged, whenever it is lost.
func TestMergeBesideUnreadablePage(t *testing.T) {
	for name, test := range map[string]struct{ inMap, afterProof bool }{
		"a leaf":                     {inMap: true},
		"identities":                 {},
		"identities after the proof": {afterProof: true},
	} {
		r := newRig(t, 4, 24<<20)
		r.opts = func(c *Config) { c.ScrubInterval = -1 }
		r.configure()
		s := r.start()
		v, c := mustCreate(t, s, 1, 4000), newClient(t, s)
		<-s.filled
		seq := putRun(c, 1, 1, 0, 1, 300)
		for _, n := range []uint64{1, 2} { // the second of each pair has pages of its own
			unindexRun(c, small, n, 1)
			seq = putRun(c, 1, putRun(c, 1, seq, vol.BlockNo(1000*n), n, 1), vol.BlockNo(1000*n+1), 1000*n, 200)
		}
		second, err := v.locate(1000, nil)
		if err = errors.Join(err, s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		s.mu.RLock()
		page, _, _, _ := s.pg.LeafOf(v.mapTree, 1000)
		if !test.inMap {
			_, page, _ = s.entryOf(second.bid)
		}
		s.mu.RUnlock()
		lose := sync.OnceFunc(func() {
			r.spoilPage(s, page)
			forgetPages(s)
		})
		cat := &mapCatalogue{}
		f := newMergeRun(t.Context(), s, pausedCatalogue{cat, func() error {
			if !test.afterProof {
				lose()
			}
			return nil
		}})
		f.core = pausedMerges{f.core, lose}
		err = f.run()
		// Only the scrub reports a page of identities. A pair in an unreadable map waits for the next pass.
		if s.Merge().Blocks != 1 || unreadable(err) != test.inMap || (err != nil) != test.inMap ||
			(cat.Waiting() == 1) != test.inMap {
			t.Errorf("%s: %d blocks are merged, %d wait: %v", name, s.Merge().Blocks, cat.Waiting(), err)
		}
		mustClose(t, s)
	}
}

// TestMergeChain: one of three equal blocks is to be merged into another one, which is itself to be merged into the
// third, and no map names the second block then. The log must not get such a merge: no start could replay it.
func TestMergeChain(t *testing.T) {
	r := newRig(t, 5, 12<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	v := mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	<-s.filled
	fp := c.red.Fingerprint(small(1))
	var bids [3]BID
	for i := range bids {
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i), small(1)))
		unindex(s, &fp)
		l, err := v.locate(vol.BlockNo(i), nil)
		if err != nil {
			t.Fatal(err)
		}
		bids[i] = l.bid
	}
	into := func(block int, to BID) format.Merge {
		return format.Merge{Block: uint64(block), From: uint64(bids[block]), To: uint64(to)}
	}
	if _, err := (core{s}).mergeBlocks(1, []format.Merge{into(0, bids[1]), into(2, bids[0])}); err != nil {
		t.Fatal(err)
	}
	if n := s.stored.Load(); n != 2 {
		t.Errorf("%d blocks are stored, want 2", n)
	}
	r = r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	s = r.start()
	mustEqualAs(t, s.Volume(1), []uint64{1, 1, 1}, small)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestMergeWithoutCatalogue: merging is off, also when its interval is over.
func TestMergeWithoutCatalogue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRig(t, 1, 16<<20).start()
		defer mustClose(t, s)
		poured(t, s, 20)
		time.Sleep(2 * MergeInterval)
		if m := s.Merge(); m.On || !m.Last.Started.IsZero() {
			t.Errorf("%+v", m)
		}
	})
}
