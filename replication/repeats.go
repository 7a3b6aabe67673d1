package replication

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
)

// Y3: a content that several blocks of a chunk or parcel have travels once. The replica asks for the first of these
// blocks, and stores the others with the same bytes. Parcels are in the order of the owner's log, so all blocks that
// share a content meet in one of them.

// firstOfEach removes the repeated contents from an index into fps.
func firstOfEach(index []uint32, fps []dedup.Fingerprint) []uint32 {
	seen := make(map[dedup.Fingerprint]struct{}, len(index))
	first := index[:0]
	for _, i := range index {
		if _, repeated := seen[fps[i]]; !repeated {
			seen[fps[i]] = struct{}{}
			first = append(first, i)
		}
	}
	return first
}

// sentBlocks returns the contents that came with a chunk or parcel, by place. An intact one counts for every place with
// its fingerprint. A lost one (Y8) counts for its own place: the owner may have an intact copy in another.
func sentBlocks(sc *wire.SyncChunk) (sent [wire.ChunkBlocks]*dedup.Block, err error) {
	if len(sc.Blocks) != len(sc.Index) {
		return sent, fmt.Errorf("%w: %d contents for %d blocks", wire.ErrFrame, len(sc.Blocks), len(sc.Index))
	}
	for k, i := range sc.Index {
		b := &sc.Blocks[k]
		// CHECKED: the store verifies the sum before it takes it
		if b.Data == nil || b.Fingerprint != sc.Fingerprints[i] {
			return sent, fmt.Errorf("block %d of chunk %d is not what was announced", i, sc.Chunk)
		}
		sent[i] = b
	}
	if len(sc.Index) == len(sc.Fingerprints) {
		return sent, nil
	}
	intact := make(map[dedup.Fingerprint]*dedup.Block, len(sc.Blocks))
	for k := range sc.Blocks {
		if b := &sc.Blocks[k]; !isLost(b) {
			intact[b.Fingerprint] = b
		}
	}
	for i := range sc.Fingerprints {
		if sent[i] == nil {
			sent[i] = intact[sc.Fingerprints[i]]
		}
	}
	return sent, nil
}

// withRepeatsOfLost returns the index of sc, and in it every place that has the fingerprint of one of its lost blocks.
func withRepeatsOfLost(sc *wire.SyncChunk) []uint32 {
	lost := map[dedup.Fingerprint]bool{}
	for k := range sc.Blocks {
		if b := &sc.Blocks[k]; isLost(b) {
			lost[b.Fingerprint] = true
		}
	}
	if len(lost) == 0 {
		return sc.Index
	}
	index := slices.Clone(sc.Index)
	for i, fp := range sc.Fingerprints {
		if lost[fp] {
			index = append(index, uint32(i))
		}
	}
	slices.Sort(index)
	return slices.Compact(index)
}

func isLost(b *dedup.Block) bool { return dedup.IsLost(b.Encoding, len(b.Data)) }
