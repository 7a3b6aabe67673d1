package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/format"
)

// markPage returns the mark of an identity page, and the entries that are new since an earlier mark: bit i is entry i.
// Only these are added to the catalogue: a random write changes one entry of 64.
//
// A slot that is given out again gets a higher generation than all others on its page. That does not hold across a
// salvage, which numbers the blocks anew. The bits of the fingerprints reveal this, and then all entries count as new.
func markPage(page []byte, was catalogue.Mark) (now catalogue.Mark, fresh uint64) {
	known := uint64(0)
	for i := range format.EntriesPerPage {
		e := format.EntryAt(page, i)
		if !merges(e) {
			continue
		}
		now.Slots |= 1 << i
		now.Bits |= uint64(e[0]&1) << i
		now.Newest = max(now.Newest, format.EntryGeneration(e))
		if format.EntryGeneration(e) <= was.Newest {
			known |= was.Slots & (1 << i)
		}
	}
	if (now.Bits^was.Bits)&known != 0 {
		return now, now.Slots
	}
	return now, now.Slots &^ known
}

// merges says whether the block of an entry can be merged. Entries without references wait for a later pass, and so do
// lost blocks until they are repaired.
func merges(e []byte) bool {
	return format.EntryAddr(e) != 0 && format.EntryRefs(e) > 0 && !format.EntryLost(e)
}
