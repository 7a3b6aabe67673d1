package replication

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// twoMaps is a pool with two snapshots that differ in some blocks. It gives their runs in portions of any length.
type twoMaps struct {
	SnapshotPool
	differs []bool
	rng     *rand.Rand
	calls   int // until one fails; negative: none does
}

func (m *twoMaps) ChangedRanges(_ context.Context, _, _ vol.ID, at vol.BlockNo,
	dst []lsfs.Extent) ([]lsfs.Extent, vol.BlockNo, error) {
	if m.calls--; m.calls == -1 {
		return dst[:0], at, lsfs.ErrNoVolume
	}
	dst = dst[:0]
	for end := min(int(at)+1+m.rng.IntN(900), len(m.differs)); int(at) < end; at++ {
		if n := len(dst); n == 0 || dst[n-1].Same == m.differs[at] {
			dst = append(dst, lsfs.Extent{Same: !m.differs[at]})
		}
		dst[len(dst)-1].Blocks++
	}
	return dst, at, nil
}

type sizedSnapshot struct {
	SnapshotCopy
	blocks uint64
}

func (x sizedSnapshot) ID() vol.ID     { return 2 }
func (x sizedSnapshot) Blocks() uint64 { return x.blocks }

// TestNarrowByMaps: each chunk comes out whole or with exactly its different blocks. If there is none, it keeps its
// first one if the base is older. After an error all are whole.
func TestNarrowByMaps(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		m := &twoMaps{differs: make([]bool, 1+rng.IntN(12*wire.ChunkBlocks)), rng: rng, calls: -1}
		for range rng.IntN(10) {
			at := rng.IntN(len(m.differs))
			for i := at; i < min(at+[]int{1, 20, 600}[rng.IntN(3)], len(m.differs)); i++ {
				m.differs[i] = true
			}
		}
		older := rng.IntN(2) == 0
		var all vol.Chunks
		var want difference
		for c, blocks := range slices.Collect(slices.Chunk(m.differs, wire.ChunkBlocks)) {
			if rng.IntN(4) == 0 {
				continue
			}
			all.Add(uint32(c), uint32(c+1))
			var set blockBits
			for i, differs := range blocks {
				if differs || older && i == 0 && !slices.Contains(blocks, true) {
					set.add(vol.BlockNo(i), vol.BlockNo(i+1))
				}
			}
			if set.count() > wire.ChunkBlocks/2 {
				want.chunks.Add(uint32(c), uint32(c+1))
			} else if set.count() > 0 {
				want.listed = append(want.listed, chunkBlocks{uint32(c), set})
			}
		}
		if seed%10 == 0 {
			m.calls, want = 0, difference{chunks: all}
		}
		got := difference{chunks: slices.Clone(all)}
		got.narrowByMaps(t.Context(), m, 1, sizedSnapshot{blocks: uint64(len(m.differs))}, older)
		if !slices.Equal(got.chunks, want.chunks) || !slices.Equal(got.listed, want.listed) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
	}
}
