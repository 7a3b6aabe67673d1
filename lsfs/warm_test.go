package lsfs

import (
	"bytes"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// TestOverwrittenInCache: the blocks of a short write enter the cache where they replace blocks that were read.
func TestOverwrittenInCache(t *testing.T) {
	const start = 510 // the writes reach into a second leaf
	for name, tc := range map[string]struct {
		blocks, overwrites int
		warm               bool
		want               []int
	}{
		"short":          {blocks: warmMost, overwrites: 1, want: []int{1, 2}},
		"long":           {blocks: warmMost + 1, overwrites: 1},
		"not read again": {blocks: 4, overwrites: 2},
		"asked for":      {blocks: 4, overwrites: 1, warm: true, want: []int{0, 1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRig(t, 1, 16<<20).start()
			defer mustClose(t, s)
			v, c := mustCreate(t, s, 1, 1024), newClient(t, s)
			content := make([][]byte, tc.blocks)
			write := func(seq int, warm bool) {
				for i := range content { // compressed, and as it is
					content[i] = []func(uint64) []byte{pattern, noise}[i%2](uint64(100*seq + i))
				}
				op := c.write(1, vol.Seq(seq), start, bytes.Join(content, nil))
				op.Warm = warm
				c.must(op)
			}
			write(1, false)
			if err := v.Read(t.Context(), (start+1)*dedup.BlockSize, make([]byte, 2*dedup.BlockSize)); err != nil {
				t.Fatal(err)
			}
			var before int64
			for i := range tc.overwrites {
				before = s.Stats().WarmBlocks
				write(2+i, tc.warm)
			}
			var cached []int
			for i, want := range content {
				if got := make([]byte, len(want)); v.tryRead(uint64(start+i)*dedup.BlockSize, got) {
					if cached = append(cached, i); !bytes.Equal(got, want) {
						t.Errorf("the cache has other bytes for block %d", i)
					}
				}
			}
			if counted := s.Stats().WarmBlocks - before; !slices.Equal(cached, tc.want) || int(counted) != len(cached) {
				t.Errorf("blocks %v are in the cache and %d counted, want %v", cached, counted, tc.want)
			}
			mustCheck(t, s)
		})
	}
}
