package lsfs

import (
	"flag"
	"fmt"
	"testing"
)

var (
	seedFlag  = flag.Uint64("lsfs.seed", 0, "run the random tests with this seed instead of their own")
	seedsFlag = flag.Uint64("lsfs.seeds", 1, "with -lsfs.seed: how many seeds, from that one on")
)

// brief says whether a part of all seeds, crash states and rounds is enough: unless the tag
// "invariants" asks for all of them, as "make unit" does. A seed that is named is run whole.
func brief() bool { return *seedFlag == 0 && (testing.Short() || !thorough) }

// eachSeed runs f for the seeds that found something once and for the first n, or for those of the flags. Brief runs
// take a third of n.
func eachSeed(t *testing.T, n uint64, f func(t *testing.T, seed uint64), found ...uint64) {
	seeds, first := found, uint64(1)
	switch {
	case *seedFlag != 0:
		seeds, first, n = nil, *seedFlag, *seedsFlag
	case brief():
		n = (n + 2) / 3
	}
	for i := range n {
		seeds = append(seeds, first+i)
	}
	for _, seed := range seeds {
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { f(t, seed) }) {
			t.Fatalf("replay with: go test -tags invariants ./lsfs -run '^%s$' -lsfs.seed=%d", t.Name(), seed)
		}
	}
}
