package lsfs

import (
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// TestEmptyChunks: a chunk is empty if its leaf has no block, also if it has had one, and if the map is not in RAM.
func TestEmptyChunks(t *testing.T) {
	t.Parallel()
	const chunks, annex = 3 * emptyHold, uint32(annexChunk)
	s := newRig(t, 1, 32<<20, 16<<20).start()
	defer mustClose(t, s)
	v, c := mustCreate(t, s, 1, chunks*ChunkBlocks-1), newClient(t, s)
	for i, chunk := range []vol.BlockNo{5, 100, 2000} {
		c.must(c.write(1, vol.Seq(i+1), chunk*ChunkBlocks, small(1)))
	}
	c.must(&Op{Kind: OpClear, Volume: 1, ID: vol.OpID{Seq: 2}, Start: 100 * ChunkBlocks, Count: 1})
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	evict(s)
	var all []uint32
	for i := range uint32(chunks) {
		all = append(all, i)
	}
	all = append(all, annex)
	got, err := v.EmptyChunks(t.Context(), all)
	want := slices.DeleteFunc(all, func(c uint32) bool { return c/2 == 5/2 || c/2 == 2000/2 })
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%d chunks are empty, want %d (%v)", len(got), len(want), err)
	}
	if got, err := v.EmptyChunks(t.Context(), []uint32{0, chunks}); got != nil || !errors.Is(err, ErrRange) {
		t.Errorf("behind the end: %v, %v", got, err)
	}
	if err := s.DeleteVolume(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if got, err := v.EmptyChunks(t.Context(), []uint32{5}); got != nil || !errors.Is(err, ErrNoVolume) {
		t.Errorf("deleted: %v, %v", got, err)
	}
}
