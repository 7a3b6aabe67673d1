package replication

import (
	"cmp"
	"slices"
	"sort"
)

// chunkRun is the chunks [first, end).
type chunkRun struct{ first, end uint32 }

// chunkRuns is a set of chunks. Its runs ascend, and there is a gap between any two.
type chunkRuns []chunkRun

func (s chunkRuns) has(chunk uint32) bool {
	i := sort.Search(len(s), func(i int) bool { return chunk < s[i].end })
	return i < len(s) && s[i].first <= chunk
}

// add adds a run, which is not empty. It moves the runs behind that one.
func (s *chunkRuns) add(r chunkRun) {
	runs := *s
	from := sort.Search(len(runs), func(i int) bool { return r.first <= runs[i].end })
	to := sort.Search(len(runs), func(i int) bool { return r.end < runs[i].first })
	if from < to {
		r = chunkRun{min(r.first, runs[from].first), max(r.end, runs[to-1].end)}
	}
	*s = slices.Replace(runs, from, to, r)
}

// joinRuns returns the set of all chunks that are in two sets or in a list.
func joinRuns(a, b chunkRuns, chunks []uint32) (all chunkRuns) {
	runs := slices.Concat(a, b)
	for _, c := range chunks {
		runs = append(runs, chunkRun{c, c + 1})
	}
	slices.SortFunc(runs, func(x, y chunkRun) int { return cmp.Compare(x.first, y.first) })
	for _, r := range runs {
		all.add(r)
	}
	return all
}
