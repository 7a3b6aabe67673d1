package replication

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// TestCloneListAgainstModel: after any clones inside one volume and from another, each block names the place where its
// chain of clones began, and no two runs could be joined.
func TestCloneListAgainstModel(t *testing.T) {
	t.Parallel()
	const blocks = 64
	type place struct {
		source vol.ID
		block  vol.BlockNo
	}
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		var list cloneList
		var want [blocks]place
		for range 20 {
			n := vol.BlockNo(1 + r.IntN(16))
			run := cloneRun{start: vol.BlockNo(r.IntN(blocks - int(n) + 1)), source: vol.ID(1 + r.IntN(2))}
			if run.end, run.from = run.start+n, run.start; r.IntN(2) == 0 {
				run.from = vol.BlockNo(r.IntN(blocks - int(n) + 1))
			}
			var earlier cloneList
			var before [blocks]place
			if run.source == 1 {
				earlier, before = list, want
			}
			for _, part := range earlier.trace(run) {
				list.add(part)
			}
			for i := range n {
				if want[run.start+i] = before[run.from+i]; want[run.start+i].source == 0 {
					want[run.start+i] = place{run.source, run.from + i}
				}
			}
			var got [blocks]place
			for k, x := range list {
				if x.end <= x.start || k > 0 && (x.start < list[k-1].end || x.continues(list[k-1])) {
					t.Fatalf("seed %d: run %d of %v", seed, k, list)
				}
				for b := x.start; b < x.end; b++ {
					got[b] = place{x.source, x.from + b - x.start}
				}
			}
			if got != want {
				t.Fatalf("seed %d: after %v the list is %v, want %v", seed, run, list, want)
			}
		}
	}
}

// TestClonesWithin: only chunks that one run covers as a whole can be cloned.
func TestClonesWithin(t *testing.T) {
	t.Parallel()
	const chunk = wire.ChunkBlocks
	list := cloneList{{5, 3*chunk + 7, 1, 1000}, {3*chunk + 7, 6 * chunk, 2, 0}, {6 * chunk, 9 * chunk, 3, 0}}
	want := cloneList{{chunk, 3 * chunk, 1, 995 + chunk}, {4 * chunk, 6 * chunk, 2, chunk - 7},
		{6 * chunk, 7 * chunk, 3, 0}, {8 * chunk, 9 * chunk, 3, 2 * chunk}}
	if got := list.within(vol.Chunks{{First: 0, End: 7}, {First: 8, End: 20}}); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// TestFullCloneList (BOUNDED): a full list takes no more runs, but its runs still grow.
func TestFullCloneList(t *testing.T) {
	t.Parallel()
	var list cloneList
	for i := range vol.BlockNo(clonesMost + 1) {
		list.add(cloneRun{3 * i, 3*i + 1, 1, 0})
	}
	list.add(cloneRun{1, 2, 1, 1})
	if len(list) != clonesMost || list[0] != (cloneRun{0, 2, 1, 0}) {
		t.Errorf("%d runs, the first is %v", len(list), list[0])
	}
}
