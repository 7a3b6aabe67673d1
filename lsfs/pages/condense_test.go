package pages

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestCondense: a page with up to stemsMax stems comes back as it was, and one with more is refused. Any bit may be the
// only difference between two stems.
func TestCondense(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	page, back := make([]byte, format.PageSize), make([]byte, format.PageSize)
	var c condensed // not cleared between pages, like the shelf's
	refused := 0
	for range 1000 {
		words, stems := []uint64{rng.Uint64() >> rng.IntN(65)}, map[uint64]bool{}
		for i := range rng.IntN(2 * stemsMax) {
			words = append(words, words[i]^1<<rng.IntN(64))
		}
		for i := range format.WordsPerPage {
			w := words[rng.IntN(len(words))] ^ rng.Uint64()&endingBits
			format.PutWord(page, i, w)
			stems[w&^endingBits] = true
		}
		ok := c.condense(page)
		if ok != (len(stems) <= stemsMax) {
			t.Fatalf("a page with %d stems is taken: %v", len(stems), ok)
		}
		if !ok {
			refused++
		} else if c.expand(back); !bytes.Equal(back, page) {
			t.Fatalf("a page with %d stems has changed", len(stems))
		}
	}
	if refused == 0 {
		t.Error("no page had too many stems")
	}
}
