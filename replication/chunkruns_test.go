package replication

import (
	"math/rand/v2"
	"testing"
)

// Runs that are added or joined give the same set as single chunks do, in as few runs as possible.
func TestChunkRuns(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		var sets [2]chunkRuns
		var want [120]bool
		single := []uint32{r.Uint32N(50), 50 + r.Uint32N(50)}
		want[single[0]], want[single[1]] = true, true
		for i := range r.IntN(20) {
			run := chunkRun{first: r.Uint32N(100)}
			run.end = run.first + 1 + r.Uint32N(12)
			sets[i%2].add(run)
			for c := run.first; c < run.end; c++ {
				want[c] = true
			}
		}
		all, runs := joinRuns(sets[0], sets[1], single), 0
		for c, in := range want {
			if all.has(uint32(c)) != in {
				t.Fatalf("seed %d: chunk %d in %v: %t", seed, c, all, !in)
			}
			if in && !want[c+1] {
				runs++
			}
		}
		if len(all) != runs {
			t.Fatalf("seed %d: %v are not %d runs", seed, all, runs)
		}
	}
}
