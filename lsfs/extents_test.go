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
	const annex = uint32(annexChunk)
	s := newRig(t, 1, 32<<20, 16<<20).start()
	defer mustClose(t, s)
	v, c := mustCreate(t, s, 1, VolumeBlocksMax-1), newClient(t, s)
	for i, chunk := range []uint32{5, 100, 2000, annex / 2} {
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(chunk)*ChunkBlocks, small(1)))
	}
	c.must(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 5}, Start: AnnexStart + 3*ChunkBlocks, Count: 1,
		Source: 1, SourceStart: 5 * ChunkBlocks})
	c.must(&Op{Kind: OpClear, Volume: 1, ID: vol.OpID{Seq: 2}, Start: 100 * ChunkBlocks, Count: 1})
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	filled := vol.ChunksOf(4, 5, 2000, 2001, annex/2, annex/2+1, annex+2, annex+3)
	var odd vol.Chunks
	for c := uint32(1); c < 5*emptyHold; c += 2 {
		odd.Add(c, c+1)
	}
	for _, asked := range []vol.Chunks{{{End: annex + 10}}, {{First: 7, End: 9}, {First: 2001, End: annex - 5}}, odd} {
		evict(s)
		if got, err := v.EmptyChunks(t.Context(), asked); err != nil || !slices.Equal(got, asked.Without(filled)) {
			t.Errorf("of %d chunks, %v are empty (%v)", asked.Count(), got, err)
		}
	}
	short := mustCreate(t, s, 2, 10*ChunkBlocks)
	if got, err := short.EmptyChunks(t.Context(), vol.Chunks{{End: 11}}); got != nil || !errors.Is(err, ErrRange) {
		t.Errorf("behind the end: %v, %v", got, err)
	}
	if err := s.DeleteVolume(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if got, err := v.EmptyChunks(t.Context(), vol.ChunksOf(5)); got != nil || !errors.Is(err, ErrNoVolume) {
		t.Errorf("deleted: %v, %v", got, err)
	}
}
