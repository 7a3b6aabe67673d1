package tour

import (
	"slices"

	"github.com/twinsan/twinsan/vol"
)

// Spot is where a block is stored. It is a hint, since blocks move. Zero stands for a hole, and for an unknown place.
//
//	| disk, 16 bits | page of 4 KiB, 48 bits |
//
// Disk 0 stands for all disks that need no seeks. Part of the wire format, do not change.
type Spot uint64

const pageBits = 48

// At returns the spot of a page of a disk.
func At(disk uint16, page uint64) Spot { return Spot(disk)<<pageBits | Spot(page) }

func (s Spot) disk() uint16 { return uint16(s >> pageBits) }

// Locator returns a spot for each block of a volume. It gets up to LocateMax blocks, in the order in which a Tour got
// them. It may block.
type Locator func(blocks []vol.BlockNo) []Spot

// LocateMax bounds the blocks in one call of a Locator.
const LocateMax = 256

// all returns the spots of any number of blocks.
func (locate Locator) all(blocks []vol.BlockNo) []Spot {
	spots := make([]Spot, 0, len(blocks))
	for part := range slices.Chunk(blocks, LocateMax) {
		spots = append(spots, locate(part)...)
	}
	return spots
}

const (
	// seekPages pass under the head of a disk in the time of a seek.
	seekPages = 256
	// Blocks are scattered if reading them takes more than scatterMin times as long as their transfer alone. Below
	// that, a tour gains too little for its random access to metadata.
	scatterMin = 8
)

// Scattered says whether blocks lie so far apart on rotating disks that they are better read on a tour.
func Scattered(spots []Spot) bool {
	sorted := slices.Clone(spots)
	slices.Sort(sorted)
	pages, head := 0, Spot(0)
	for _, s := range sorted {
		if s.disk() != 0 {
			pages += int(min(s-head, seekPages))
			head = s
		}
	}
	return pages > scatterMin*len(spots)
}

const (
	// runBlocks is the length of a long run: its seek takes a fifth of the time.
	runBlocks = 4 * seekPages
	// StretchBlocks are enough to tell whether runs are long.
	StretchBlocks = 4 * runBlocks
)

// fragmented says whether reading blocks in this order takes more seeks than long runs would.
func fragmented(spots []Spot) bool {
	seeks, head := 0, Spot(0)
	for _, s := range spots {
		if s.disk() == 0 {
			continue
		}
		if head != 0 && seekPages <= max(s, head)-min(s, head) {
			seeks++
		}
		head = s
	}
	return len(spots) < seeks*runBlocks
}
