package replication

import (
	"slices"
	"sort"

	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// cloneList says from where ranges of a volume were cloned (Y17). Its runs ascend and do not overlap. It is a hint:
// later writes to a range or to its source are not noted.
type cloneList []cloneRun

// cloneRun says that the blocks [start, end) were cloned from source, a volume or a snapshot, from its block from on.
type cloneRun struct {
	start, end vol.BlockNo
	source     vol.ID
	from       vol.BlockNo
}

// clonesMost bounds the runs of a list, to 512 KiB. A full list takes no further clones; their chunks are compared.
const clonesMost = 1 << 14

// part returns the part of r that lies in [start, end). The two ranges overlap.
func (r cloneRun) part(start, end vol.BlockNo) cloneRun {
	start = max(start, r.start)
	return cloneRun{start, min(end, r.end), r.source, r.from + start - r.start}
}

// continues says whether r goes on where the run before ends, in the volume and in the source.
func (r cloneRun) continues(before cloneRun) bool {
	return r.start == before.end && r.source == before.source && r.from == before.from+before.end-before.start
}

func (r cloneRun) chunks() vol.ChunkRun { return wholeChunks(r.start, r.end) }

// overlap returns the bounds of the runs that overlap [start, end).
func (l cloneList) overlap(start, end vol.BlockNo) (i, j int) {
	i = sort.Search(len(l), func(k int) bool { return start < l[k].end })
	return i, i + sort.Search(len(l)-i, func(k int) bool { return end <= l[i+k].start })
}

// add puts r in the place of older clones to its range, and joins it to its neighbours. Hosts copy a large file by
// many short clones, in no strict order.
func (l *cloneList) add(r cloneRun) {
	i, j := l.overlap(max(r.start, 1)-1, r.end+1)
	runs := make([]cloneRun, 0, 3)
	if i < j && (*l)[i].start < r.start {
		if before := (*l)[i].part(0, r.start); r.continues(before) {
			r.start, r.from = before.start, before.from
		} else {
			runs = append(runs, before)
		}
	}
	runs = append(runs, r)
	if i < j && r.end < (*l)[j-1].end {
		if behind := (*l)[j-1].part(r.end, (*l)[j-1].end); behind.continues(r) {
			runs[len(runs)-1].end = behind.end
		} else {
			runs = append(runs, behind)
		}
	}
	if len(*l)-(j-i)+len(runs) <= clonesMost {
		*l = slices.Replace(*l, i, j, runs...)
	}
}

// trace returns a clone in parts. l has the earlier clones to its source. Where the source was cloned itself, the
// part names the original. So a copy by a token does not depend on the annex, which is soon empty again.
func (l cloneList) trace(r cloneRun) (parts []cloneRun) {
	first, last := r.from, r.from+r.end-r.start
	i, j := l.overlap(first, last)
	at := r.start
	for _, earlier := range l[i:j] {
		earlier = earlier.part(first, last)
		start, end := r.start+earlier.start-first, r.start+earlier.end-first
		if at < start {
			parts = append(parts, r.part(at, start))
		}
		parts, at = append(parts, cloneRun{start, end, earlier.source, earlier.from}), end
	}
	if at < r.end {
		parts = append(parts, r.part(at, r.end))
	}
	return parts
}

// chunks returns the chunks that one run covers as a whole.
func (l cloneList) chunks() (whole vol.Chunks) {
	for _, r := range l {
		if c := r.chunks(); c.First < c.End {
			whole.Add(c.First, c.End)
		}
	}
	return whole
}

// within returns the parts of the runs that are whole chunks of a set.
func (l cloneList) within(chunks vol.Chunks) (parts cloneList) {
	for _, c := range chunks.Within(l.chunks()) {
		start, end := vol.BlockNo(c.First)*wire.ChunkBlocks, vol.BlockNo(c.End)*wire.ChunkBlocks
		i, j := l.overlap(start, end)
		for _, r := range l[i:j] {
			parts = append(parts, r.part(start, end))
		}
	}
	return parts
}
