package lsfs

import (
	"cmp"
	"math"
	"slices"
)

// scanSegments: a scan of segments chooses victims in proportion to their number, at least one for so many. So a victim
// costs no more in a larger pool.
const scanSegments = 1 << 16

// victim is a segment that is worth emptying.
type victim struct {
	segment uint32
	score   float64
}

// ranking keeps the victims with the highest scores during a scan.
type ranking struct {
	list  []victim
	limit int
	least float64 // a score that is not higher has no chance
}

func newRanking(limit int) ranking {
	return ranking{list: make([]victim, 0, 2*limit), limit: limit, least: math.Inf(-1)}
}

// wants says whether a victim with this score may be among the best.
func (r *ranking) wants(score float64) bool { return r.least < score }

func (r *ranking) add(n uint32, score float64) {
	if !r.wants(score) {
		return
	}
	if r.list = append(r.list, victim{n, score}); len(r.list) == cap(r.list) {
		r.list = r.best()
		r.least = r.list[r.limit-1].score
	}
}

// best returns at most limit victims, the best first.
func (r *ranking) best() []victim {
	slices.SortFunc(r.list, func(a, b victim) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.segment, b.segment))
	})
	return r.list[:min(r.limit, len(r.list))]
}
