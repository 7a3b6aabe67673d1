// Package tour puts blocks of a volume into the order in which rotating disks store them.
//
// The log keeps blocks in the order of their writes. After random writes, reading a volume in its own order takes a
// seek for each block: days for a TiB. A Tour collects such blocks, and hands them out so that each disk is passed
// once, from its beginning to its end. Only speed depends on that order.
//
// Sorting a TiB by place would take 4 GiB of RAM. So a Tour keeps only the zone of each block, in about two bytes, and
// asks for the places of a zone's blocks again when it gets there.
package tour

import (
	"iter"
	"maps"
	"slices"

	"github.com/twinsan/twinsan/vol"
)

// Tour is a set of blocks of one volume. It is for one goroutine.
type Tour struct {
	Locate Locator

	zones map[Spot]*zone // by their first spots
	// BOUNDED: the caller takes the blocks out when the tour is Full. Each further tour passes the disks again.
	bytes, bytesMax int
}

// New returns an empty tour that is full with so many bytes of RAM.
func New(locate Locator, bytes int) *Tour {
	return &Tour{Locate: locate, zones: map[Spot]*zone{}, bytesMax: bytes}
}

// Add adds blocks, which are at spots. They take the least RAM if all blocks of the tour ascend.
func (t *Tour) Add(blocks []vol.BlockNo, spots []Spot) {
	for i, b := range blocks {
		first := spots[i] &^ (zonePages - 1)
		z := t.zones[first]
		if z == nil {
			z = &zone{}
			t.zones[first] = z
			t.bytes += zoneBytes
		}
		had := cap(z.runs)
		z.add(b)
		t.bytes += cap(z.runs) - had
	}
}

// AddFragmented adds about StretchBlocks ascending blocks, unless they are stored in long runs. It adds more than
// AddScattered, and is for a caller that needs a part of a volume, which may all be on one disk. Long runs gain little
// from a tour, and it would cut them.
func (t *Tour) AddFragmented(blocks []vol.BlockNo) {
	if spots := t.Locate.all(blocks); fragmented(spots) {
		t.Add(blocks, spots)
	}
}

// AddScattered adds the blocks that are scattered, judged by LocateMax at a time. It returns the others, in place.
func (t *Tour) AddScattered(blocks []vol.BlockNo) (others []vol.BlockNo) {
	others = blocks[:0]
	for part := range slices.Chunk(blocks, LocateMax) {
		if spots := t.Locate(part); Scattered(spots) {
			t.Add(part, spots)
		} else {
			others = append(others, part...)
		}
	}
	return others
}

// Empty says whether the tour has no blocks.
func (t *Tour) Empty() bool { return len(t.zones) == 0 }

// Full says whether the tour has used up its RAM.
func (t *Tour) Full() bool { return t.bytesMax <= t.bytes }

// Take empties the tour. It returns the blocks in parts of up to n that are neighbours on a disk. The blocks of a part
// ascend, and the caller may keep it. The disks take turns, so a few parts under way keep all of them busy.
func (t *Tour) Take(n int) iter.Seq[[]vol.BlockNo] {
	var lanes []*lane
	for _, first := range slices.Sorted(maps.Keys(t.zones)) {
		if len(lanes) == 0 || lanes[len(lanes)-1].disk != first.disk() {
			lanes = append(lanes, &lane{disk: first.disk()})
		}
		l := lanes[len(lanes)-1]
		l.zones = append(l.zones, t.zones[first])
	}
	t.zones, t.bytes = map[Spot]*zone{}, 0
	return func(yield func([]vol.BlockNo) bool) {
		for ; len(lanes) > 0; lanes = slices.DeleteFunc(lanes, (*lane).empty) {
			for _, l := range lanes {
				if !yield(l.take(n, t.Locate)) {
					return
				}
			}
		}
	}
}
