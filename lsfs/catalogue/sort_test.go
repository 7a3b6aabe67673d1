package catalogue

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

func randomBlocks(n int, keyMask Key) []Block {
	rng, blocks := rand.New(rand.NewPCG(uint64(n), uint64(keyMask))), make([]Block, n)
	for i := range blocks {
		blocks[i] = Block{Key(rng.Uint64()) & keyMask, rng.Uint64()}
	}
	return blocks
}

// TestSortBlocks: the order is that of a sort by comparisons, whichever bits of the keys differ.
func TestSortBlocks(t *testing.T) {
	for _, mask := range []Key{1<<64 - 1, 0, 7, 1<<20 - 1, 1<<63 | 1, 0xfffff << 24} {
		for _, n := range []int{0, 1, splitFrom - 1, splitFrom, 3 * splitStep} {
			blocks := randomBlocks(n, mask)
			want := slices.SortedFunc(slices.Values(blocks), byKey)
			if err := sortBlocks(blocks, t.Context().Err); err != nil || !slices.Equal(blocks, want) {
				t.Errorf("%d blocks with keys in %x are not in order: %v", n, mask, err)
			}
		}
	}
}

// TestSortPauses: a long sort pauses all along, and ends at the first pause that fails.
func TestSortPauses(t *testing.T) {
	const steps = 4
	for _, last := range []int{1, steps, steps + 256} { // each part of the first split pauses once
		pauses := 0
		err := sortBlocks(randomBlocks(steps*splitStep, 1<<64-1), func() error {
			if pauses++; pauses == last {
				return context.Canceled
			}
			return nil
		})
		if !errors.Is(err, context.Canceled) || pauses != last {
			t.Errorf("%d pauses, want %d: %v", pauses, last, err)
		}
	}
}
