package vol

import (
	"iter"
	"slices"
	"sort"
)

// ChunkRun is the chunks [First, End). A chunk is 1 MiB of a volume.
type ChunkRun struct{ First, End uint32 }

// Chunks is a set of chunks. Its runs ascend, and there is a gap between any two. So its size follows the number of
// runs: after a rollback all chunks of a volume have changed, and these may be a hundred million.
// Only Add changes a set, and the results of the other methods share no memory with it.
type Chunks []ChunkRun

// ChunksOf returns the set of some chunks, which may come in any order.
func ChunksOf(list ...uint32) (s Chunks) {
	for _, c := range slices.Sorted(slices.Values(list)) {
		s.Add(c, c+1)
	}
	return s
}

// Add adds the chunks [first, end). It moves the runs behind these, so it is quick only near the end of the set.
func (s *Chunks) Add(first, end uint32) {
	runs := *s
	switch last := len(runs) - 1; {
	case end <= first:
	case last < 0 || runs[last].End < first:
		*s = append(runs, ChunkRun{first, end})
	case runs[last].First <= first:
		runs[last].End = max(runs[last].End, end)
	default:
		from := sort.Search(len(runs), func(i int) bool { return first <= runs[i].End })
		to := sort.Search(len(runs), func(i int) bool { return end < runs[i].First })
		if from < to {
			first, end = min(first, runs[from].First), max(end, runs[to-1].End)
		}
		*s = slices.Replace(runs, from, to, ChunkRun{first, end})
	}
}

// Has says whether a chunk is in the set.
func (s Chunks) Has(chunk uint32) bool { return s.NextAbsent(chunk) != chunk }

// NextAbsent returns the first chunk from this one on that is not in the set.
func (s Chunks) NextAbsent(chunk uint32) uint32 {
	if i := sort.Search(len(s), func(i int) bool { return chunk < s[i].End }); i < len(s) && s[i].First <= chunk {
		return s[i].End
	}
	return chunk
}

// Count returns the number of chunks.
func (s Chunks) Count() (n int) {
	for _, r := range s {
		n += int(r.End - r.First)
	}
	return n
}

// All yields the chunks in ascending order.
func (s Chunks) All() iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for _, r := range s {
			for c := r.First; c < r.End; c++ {
				if !yield(c) {
					return
				}
			}
		}
	}
}

// Parts yields the set in ascending parts of n chunks. The last one may be smaller.
func (s Chunks) Parts(n uint32) iter.Seq[Chunks] {
	return func(yield func(Chunks) bool) {
		var part Chunks
		room := n
		for _, r := range s {
			for r.First < r.End {
				taken := min(room, r.End-r.First)
				part = append(part, ChunkRun{r.First, r.First + taken})
				if r.First, room = r.First+taken, room-taken; room > 0 {
					continue
				}
				if !yield(part) {
					return
				}
				part, room = nil, n
			}
		}
		if part != nil {
			yield(part)
		}
	}
}

// Union returns the chunks that are in either set.
func (s Chunks) Union(t Chunks) (all Chunks) {
	for len(s) > 0 || len(t) > 0 {
		if len(s) == 0 || len(t) > 0 && t[0].First < s[0].First {
			s, t = t, s
		}
		all.Add(s[0].First, s[0].End)
		s = s[1:]
	}
	return all
}

// Within returns the chunks that are in both sets.
func (s Chunks) Within(t Chunks) (both Chunks) {
	for len(s) > 0 && len(t) > 0 {
		if t[0].End < s[0].End {
			s, t = t, s
		}
		both.Add(max(s[0].First, t[0].First), s[0].End)
		s = s[1:]
	}
	return both
}

// Without returns the chunks that are not in t.
func (s Chunks) Without(t Chunks) (rest Chunks) {
	for _, r := range s {
		for ; len(t) > 0 && t[0].End < r.End; t = t[1:] {
			rest.Add(r.First, t[0].First)
			r.First = max(r.First, t[0].End)
		}
		if len(t) > 0 {
			r.End = min(r.End, t[0].First)
		}
		rest.Add(r.First, r.End)
	}
	return rest
}
