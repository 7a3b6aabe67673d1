package vol

import (
	"math/rand/v2"
	"slices"
	"testing"
)

const testChunks = 120

// someChunks returns a set that was made of runs in any order, and the same set as flags.
func someChunks(r *rand.Rand) (s Chunks, has [testChunks]bool) {
	for range r.IntN(12) {
		first := r.Uint32N(testChunks - 20)
		end := first + r.Uint32N(2<<r.IntN(4))
		s.Add(first, end)
		for c := first; c < end; c++ {
			has[c] = true
		}
	}
	return s, has
}

// Each operation gives the same chunks as it does with single ones, in as few runs as possible.
func TestChunks(t *testing.T) {
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 1))
		a, inA := someChunks(r)
		b, inB := someChunks(r)
		mustBe := func(name string, got Chunks, in func(c uint32) bool) {
			var want []uint32
			runs := 0
			for c := range uint32(testChunks) {
				if got.Has(c) != in(c) {
					t.Fatalf("seed %d: %s of %v and %v is %v: Has(%d) is wrong", seed, name, a, b, got, c)
				}
				absent := c
				for in(absent) {
					absent++
				}
				if next := got.NextAbsent(c); next != absent {
					t.Fatalf("seed %d: the first chunk from %d on that %v lacks is not %d", seed, c, got, next)
				}
				if in(c) {
					if want = append(want, c); !in(c + 1) {
						runs++
					}
				}
			}
			if !slices.Equal(slices.Collect(got.All()), want) || got.Count() != len(want) || len(got) != runs {
				t.Fatalf("seed %d: %s of %v and %v is %v, want %v", seed, name, a, b, got, want)
			}
		}
		mustBe("union", a.Union(b), func(c uint32) bool { return inA[c] || inB[c] })
		mustBe("within", a.Within(b), func(c uint32) bool { return inA[c] && inB[c] })
		mustBe("without", a.Without(b), func(c uint32) bool { return inA[c] && !inB[c] })
		mustBe("the first", a, func(c uint32) bool { return inA[c] })

		list, n := slices.Collect(a.All()), 1+r.IntN(20)
		var parts []Chunks
		for part := range slices.Chunk(list, n) {
			r.Shuffle(len(part), func(i, j int) { part[i], part[j] = part[j], part[i] })
			parts = append(parts, ChunksOf(part...))
		}
		if got := slices.Collect(a.Parts(uint32(n))); !slices.EqualFunc(got, parts, slices.Equal) {
			t.Fatalf("seed %d: parts of %d of %v are %v, want %v", seed, n, a, got, parts)
		}
	}
}
