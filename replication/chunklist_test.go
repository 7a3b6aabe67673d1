package replication

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

func TestChunkList(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for _, limit := range []int{64, 400, wire.MaxData} {
		for range 50 {
			var chunks vol.Chunks
			for c, n := uint32(r.IntN(5)), 0; n < r.IntN(300); c, n = c+1+uint32(r.IntN(4)*r.IntN(40)), n+1 {
				chunks.Add(c, c+1)
			}
			if r.IntN(2) == 0 {
				chunks.Add(uint32(annexFirst)+7, uint32(annexFirst)+8)
			}
			list := appendChunks(chunks, limit)
			if len(list) > limit {
				t.Fatalf("%d bytes, the limit is %d", len(list), limit)
			}
			got, err := parseChunks(list, uint64(lsfs.VolumeBlocksMax))
			if lost := chunks.Without(got); err != nil || len(lost) > 0 {
				t.Fatalf("%v are lost (%v)", lost, err)
			}
			if (chunks.Count()*4 <= limit || 4+len(chunks)*8 <= limit) && !slices.Equal(got, chunks) {
				t.Fatalf("got %v, want %v", got, chunks)
			}
		}
	}
	// The largest volume ends where its annex begins. Older programs refuse a run that is in both.
	all := vol.Chunks{{End: uint32(annexFirst) + 1}}
	list := appendChunks(all, wire.MaxData)
	if got, err := parseChunks(list, lsfs.VolumeBlocksMax); err != nil || !slices.Equal(got, all) || len(list) != 20 {
		t.Errorf("%v in %d bytes (%v)", got, len(list), err)
	}
}

func FuzzChunkList(f *testing.F) {
	f.Add([]byte{1, 0, 0, 0, 7, 0, 0, 0})
	f.Add(appendChunks(vol.Chunks{{First: 1, End: 5}, {First: 9, End: 21}}, 40))
	f.Add([]byte{255, 255, 255, 255, 0, 0, 0, 0, 255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, list []byte) {
		const blocks = 1000 * wire.ChunkBlocks
		chunks, err := parseChunks(list, blocks)
		if err == nil && chunks.Count() > max(len(list)/4, 1000+annexRunMax) {
			t.Fatalf("%d chunks of %d bytes", chunks.Count(), len(list))
		}
	})
}
