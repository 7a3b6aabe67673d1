package lsfs

import (
	"math/rand/v2"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestForecast replays random writes over a part of a pool. All pages are read only if the log needs many of them, and
// then early.
func TestForecast(t *testing.T) {
	t.Parallel()
	const gib, window = 1 << 18, 1200
	for _, c := range []struct {
		name               string
		pool, part, writes int64
		seeks, want        bool
	}{
		{"a small part", 64 * gib, 4 * gib, 250_000, false, false},
		{"a quarter", 64 * gib, 16 * gib, 200_000, false, false},
		{"a quarter, on rotating disks", 64 * gib, 16 * gib, 200_000, true, true},
		{"a short log", 64 * gib, 64 * gib, 20_000, false, false},
		{"a long log", 64 * gib, 64 * gib, 130_000, false, true},
		{"a small pool", 16 * gib, 16 * gib, 100_000, false, true},
	} {
		leaves := c.pool / format.WordsPerPage
		f := forecast{pages: leaves + c.pool/format.EntriesPerPage, length: func() int64 { return c.writes }, seeks: c.seeks}
		rng, read, all := rand.New(rand.NewPCG(1, 1)), map[int64]bool{}, false
		for done := int64(0); done < c.writes && !all; done++ {
			all = done%window == 0 && f.wantsAll(done, f.pages-int64(len(read)))
			block := rng.Int64N(c.part)
			read[block/format.WordsPerPage], read[leaves+block/format.EntriesPerPage] = true, true
		}
		if all != c.want || all && f.pages/8 < int64(len(read)) {
			t.Errorf("%s: after %d of %d pages, all are read: %v", c.name, len(read), f.pages, all)
		}
	}
}

// TestForecastFromOnePoint: where the first commits read a large part of the pages, the first point decides.
func TestForecastFromOnePoint(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		read, length int64 // after 10 commits, of 1000 pages
		want         bool
	}{
		{100, 40, false}, // a second point comes soon
		{350, 40, true},
		{600, 40, true},
		{350, 11, false}, // the log ends
	} {
		f := forecast{pages: 1000, length: func() int64 { return c.length }}
		if all := f.wantsAll(10, f.pages-c.read); all != c.want {
			t.Errorf("%+v: all pages are read: %v", c, all)
		}
	}
}
