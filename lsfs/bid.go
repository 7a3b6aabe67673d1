package lsfs

import "github.com/twinsan/twinsan/lsfs/format"

// A block identity (BID) is a slot in the identity pages and the generation of that slot:
//
//	bits 0..47   slot: number of the entry, counted through all identity pages
//	bits 48..63  generation: rises when free slots of a page are given out again
//
// The generation makes every identity unique: maps and caches use identities as keys and never confuse two blocks.
// Reusing slots keeps the pages dense. New identities come from pages that are at most half full; only when there is
// no such page do they come from the end. So there are at most a little more than twice as many identity pages as
// their entries need, however long random overwriting goes on.
//
// Small overwrites are the exception: their new identities stay close together (allotNear). A leaf of a map may have
// to count or to end the references of all its 512 words at once, and their identities should be on some ten pages, not
// on hundreds.
//
// The generation of a free slot stays in its entry. It is lost when the last entry of the page dies and the page is
// dropped; therefore slots of a page that does not exist are not given out again.
const (
	slotBits      = 48
	slotMask      = 1<<slotBits - 1
	generationMax = 1<<16 - 1
)

// slot is the place of the identity in the tree of identities.
func (b BID) slot() uint64 { return uint64(b) & slotMask }

func (b BID) generation() uint16 { return uint16(b >> slotBits) }

// identityAt is the identity that has slot i of a page, whose first slot is first.
func identityAt(first BID, i int, entry []byte) BID {
	return makeBID(first.slot()+uint64(i), format.EntryGeneration(entry))
}

func makeBID(slot uint64, generation uint16) BID { return BID(slot | uint64(generation)<<slotBits) }
