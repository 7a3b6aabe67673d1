package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// startCatalogued starts a new pool whose catalogue is in dir. Its volume has the patterns from first on.
func startCatalogued(t *testing.T, dir string, first uint64, blocks int) (*Store, *client, vol.Seq) {
	t.Helper()
	r := newRig(t, 1, 64<<20)
	r.opts = func(c *Config) { c.Catalogue, c.MergeInterval, c.ScrubInterval = dir, -1, -1 }
	r.configure()
	s := r.start()
	<-s.filled
	mustCreate(t, s, 1, 2*uint64(blocks))
	c := newClient(t, s)
	return s, c, putRun(c, 1, 1, 0, first, blocks)
}

// storeAndEvict leaves no page in RAM.
func storeAndEvict(t *testing.T, s *Store) {
	t.Helper()
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	evict(s)
}

// TestMergeLooksUpNewBlocks: after random overwrites a pass looks up exactly the new blocks, also those in slots that
// had another block at the last pass.
func TestMergeLooksUpNewBlocks(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 2000
	s, c, seq := startCatalogued(t, t.TempDir(), 1, blocks)
	defer mustClose(t, s)
	mustMerge(t, s)
	rng, pattern := rand.New(rand.NewPCG(1, 1)), uint64(blocks+1)
	for round := range 6 {
		written := map[int]bool{}
		for range 100 {
			n := []int{1, 1, 1, 2 * nearMost}[rng.IntN(3+round%2)]
			at := rng.IntN(blocks - n)
			seq, pattern = putRun(c, 1, seq, vol.BlockNo(at), pattern, n), pattern+uint64(n)
			for i := range n {
				written[at+i] = true
			}
		}
		if round > 1 { // else the changes are only in RAM
			storeAndEvict(t, s)
		}
		if got := mustMerge(t, s); got.Looked != int64(len(written)) {
			t.Errorf("round %d: %d blocks are looked up, %d are new", round, got.Looked, len(written))
		}
	}
}

// TestMergeReadsChangedPages: a pass reads only the pages of identities that have changed since the last one, whether
// they were written anew or have got patches.
func TestMergeReadsChangedPages(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 200 * format.EntriesPerPage
	s, c, seq := startCatalogued(t, t.TempDir(), 1, blocks)
	defer mustClose(t, s)
	pass := func() (looked, read int64) {
		storeAndEvict(t, s)
		disk := s.segs.Disks()[0]
		before := disk.Usage().Reads
		return mustMerge(t, s).Looked, disk.Usage().Reads - before
	}
	if looked, read := pass(); looked != blocks || read < 200/fillPages {
		t.Fatalf("at first %d blocks are looked up with %d reads", looked, read)
	}
	for round := range int64(4) {
		for i := range round {
			seq = putRun(c, 1, seq, vol.BlockNo(i*3*groupSlots/2), blocks+uint64(seq), 1)
		}
		// An old identity and its successor may be on two pages, and one page is above all of them.
		if looked, read := pass(); looked != round || read > 2*round+1 {
			t.Errorf("after %d writes %d blocks are looked up with %d reads", round, looked, read)
		}
	}
	if s.pg.Patches.Pages() == 0 {
		t.Error("no page has patches")
	}
	// So many changes in a row make a page dirty. The second write gets the slots that the first one frees.
	putRun(c, 1, putRun(c, 1, seq, blocks-100, 2*blocks, nearMost), blocks-100+nearMost, 3*blocks, nearMost)
	if got := mustMerge(t, s); got.Looked != 2*nearMost {
		t.Errorf("%d blocks are looked up before a checkpoint", got.Looked)
	}
}

// TestMergeDistrustsForeignMarks: a pool with the same id has other blocks in the same slots, as after a salvage.
func TestMergeDistrustsForeignMarks(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 1000
	dir := t.TempDir()
	for _, first := range []uint64{1, 5000} {
		s, _, _ := startCatalogued(t, dir, first, blocks)
		if got := mustMerge(t, s); got.Looked != blocks {
			t.Errorf("patterns from %d on: %d blocks are looked up", first, got.Looked)
		}
		mustClose(t, s)
	}
}

// startTwice is startCatalogued, after which the patterns from 500 on are stored once more behind the blocks.
func startTwice(t *testing.T, blocks, twice int) (*Store, *client, vol.Seq) {
	t.Helper()
	s, c, seq := startCatalogued(t, t.TempDir(), 1, blocks)
	unindexRun(c, small, 500, twice)
	return s, c, putRun(c, 1, seq, vol.BlockNo(blocks), 500, twice)
}

// pausedCatalogue is a catalogue that calls a function when a pass has verified all pairs.
type pausedCatalogue struct {
	fingerprintCatalogue
	verified func() error
}

func (c pausedCatalogue) EachPair(use func(ref, known uint64) error, pause catalogue.Pause) error {
	return errors.Join(c.fingerprintCatalogue.EachPair(use, pause), c.verified())
}

// passWithPause runs a pass with a pausedCatalogue over the store's own.
func passWithPause(t *testing.T, s *Store, verified func() error) error {
	t.Helper()
	cat, err := s.rooms().merger.open()
	if err != nil {
		t.Fatal(err)
	}
	return errors.Join(mergePass(t.Context(), s, pausedCatalogue{cat, verified}), cat.Close())
}

// TestMergeResumesPairs: the next pass merges the pairs that a stopped pass has found.
func TestMergeResumesPairs(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks, twice = 1000, 10
	s, _, _ := startTwice(t, blocks, twice)
	defer mustClose(t, s)
	if err := passWithPause(t, s, func() error { return context.Canceled }); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if got := mustMerge(t, s); got.Looked != 0 || got.Blocks != twice {
		t.Errorf("%+v, want %d blocks merged, and none looked up again", got, twice)
	}
	if got := mustMerge(t, s); got.Looked != 0 || got.Found != 0 {
		t.Errorf("again: %+v", got)
	}
}

// TestMergeOutlivesPartner: one block of each pair dies before the two are merged. The other one takes its place in the
// catalogue, and only if it was the new one does the next pass look at it again.
func TestMergeOutlivesPartner(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks, twice = 1000, 10
	for dying, again := range map[vol.BlockNo]int64{499: twice, blocks: 0} {
		s, c, seq := startTwice(t, blocks, twice)
		err := passWithPause(t, s, func() error {
			c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: dying, Count: twice})
			return nil
		})
		if got := mustMerge(t, s); err != nil || got.Looked != again || got.Found != 0 {
			t.Errorf("block %d dies: %v, then %+v; want %d looked up", dying, err, got, again)
		}
		unindexRun(c, small, 500, twice)
		putRun(c, 1, seq+1, blocks+100, 500, twice)
		if got := mustMerge(t, s); got.Blocks != twice {
			t.Errorf("block %d dies, and comes a third time: %+v", dying, got)
		}
		mustClose(t, s)
	}
}

// TestMergeHeirs: the known blocks are gone, and their contents come back twice. One pass merges these.
func TestMergeHeirs(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 100
	s, c, seq := startCatalogued(t, t.TempDir(), 1, blocks)
	defer mustClose(t, s)
	mustMerge(t, s)
	seq = putRun(c, 1, putRun(c, 1, seq, 0, 1000, blocks), 0, 1, blocks)
	unindexRun(c, small, 1, blocks)
	putRun(c, 1, seq, blocks, 1, blocks)
	if got := mustMerge(t, s); got.Blocks != blocks || s.stored.Load() != blocks {
		t.Errorf("%+v; %d blocks are stored", got, s.stored.Load())
	}
	if got := mustMerge(t, s); got.Looked != 0 {
		t.Errorf("again: %+v", got)
	}
}

// TestMergeKeepsOrder: with more pairs than fit the RAM, neighbours are still merged together. So a pass takes as few
// commits as with all pairs at once.
func TestMergeKeepsOrder(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks, parts = 4 * format.WordsPerPage, 8
	commits := func(limit int) int64 {
		s, c, seq := startCatalogued(t, t.TempDir(), 1, blocks)
		defer mustClose(t, s)
		unindexRun(c, small, 1, blocks)
		putRun(c, 1, seq, blocks, 1, blocks)
		cat, err := s.rooms().merger.open()
		if err != nil {
			t.Fatal(err)
		}
		f, before := newMergeRun(t.Context(), s, cat), s.stats.ops.Load()
		f.limit = limit
		if err := errors.Join(f.run(), cat.Close()); err != nil || s.stored.Load() != blocks {
			t.Fatalf("%d blocks are stored: %v", s.stored.Load(), err)
		}
		return s.stats.ops.Load() - before
	}
	if atOnce, inParts := commits(blocks), commits(blocks/parts); inParts > atOnce+parts {
		t.Errorf("%d commits in %d parts, %d at once", inParts, parts, atOnce)
	}
}

// TestMergeDistrustsKeys: two blocks with one key and different contents stay apart, and no later pass tries again.
func TestMergeDistrustsKeys(t *testing.T) {
	oneClient(t)
	t.Parallel()
	s, c, _ := startCatalogued(t, t.TempDir(), 1, 2)
	defer mustClose(t, s)
	mustMerge(t, s)
	fp := c.red.Fingerprint(small(1))
	other, err := s.Volume(1).locate(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	cat, err := s.rooms().merger.open()
	if err != nil {
		t.Fatal(err)
	}
	wrong := []catalogue.Block{{Key: catalogue.KeyOf(&fp), Ref: refOf(other.bid)}}
	if err := errors.Join(cat.Add(wrong, nil, t.Context().Err), cat.Close()); err != nil {
		t.Fatal(err)
	}
	if got := mustMerge(t, s); got.Looked != 1 || got.Found != 0 {
		t.Errorf("%+v, want no pair", got)
	}
	if got := mustMerge(t, s); got.Looked != 0 {
		t.Errorf("again: %+v", got)
	}
	mustEqualAs(t, s.Volume(1), []uint64{1, 2}, small)
}
