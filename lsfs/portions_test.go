package lsfs

import (
	"math/rand/v2"

	"github.com/twinsan/twinsan/lsfs/format"
)

// somePortions draws portions: what ships for every third seed, else often the least that there can be.
func somePortions(rng *rand.Rand) portions {
	p := shipped
	if rng.IntN(3) == 0 {
		return p
	}
	some := func(least, most int) int {
		switch rng.IntN(4) {
		case 0:
			return most
		case 1:
			return min(most, least+rng.IntN(8*least))
		}
		return least
	}
	p.unmap = format.WordsPerPage << (rng.IntN(6) / 4)
	p.clone = format.WordsPerPage << (rng.IntN(6) / 4)
	p.shed = int64(p.unmap / format.WordsPerPage)
	p.ops, p.blocks = some(2, batchOps), 2*int(p.unmap)
	p.commits = some(1, windowCommits)
	p.pages = some(1, pagesPerCommit)
	p.moves, p.merges = some(1, movesPerTask), some(1, mergesMax)
	p.amend = 1
	p.stripe, p.stripeSegments, p.trials = format.PageSize, 16, 1
	return p
}
