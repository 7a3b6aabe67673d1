package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/catalogue"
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
		if got := mustMerge(t, s); got.Looked != int64(len(written)) {
			t.Errorf("round %d: %d blocks are looked up, %d are new", round, got.Looked, len(written))
		}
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

// endingCatalogue ends a pass once it has stored marks.
type endingCatalogue struct{ fingerprintCatalogue }

func (c endingCatalogue) PutMarks(list []catalogue.GroupMarks) error {
	return errors.Join(c.fingerprintCatalogue.PutMarks(list), context.Canceled)
}

// TestMergeResumesPairs: the next pass looks again at the pairs that a pass has found and not merged, and at no others.
func TestMergeResumesPairs(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks, twice = 1000, 10
	s, c, seq := startCatalogued(t, t.TempDir(), 1, blocks)
	defer mustClose(t, s)
	for n := range uint64(twice) {
		fp := dedup.NewReducer(s.cfg.Key).Fingerprint(small(500 + n))
		unindex(s, &fp)
	}
	putRun(c, 1, seq, blocks, 500, twice)
	cat, err := s.rooms().merger.open()
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(mergePass(t.Context(), s, endingCatalogue{cat}), cat.Close()); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if got := mustMerge(t, s); got.Looked != twice || got.Blocks != twice {
		t.Errorf("%+v, want %d blocks looked up and merged", got, twice)
	}
}
