package lsfs

import (
	"cmp"
	"context"
	"iter"
	"math/bits"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// A pass has three parts.
//
// The first part walks the identity pages, and adds the new identities to the catalogue. It skips those that an earlier
// pass has added: the catalogue keeps a mark for each page. A page that has not changed since its mark is not read.
//
// In the second part the catalogue looks up the key of each added identity. If a known identity has the same key, it
// stores the two as a pair.
//
// The third part verifies and merges the pairs (pairs.go). If the known identity of a pair is gone, the new one takes
// its place, and a second round compares these among themselves. An identity that outlives its merge is added again.
//
// All parts leave operations half of the time, and can stop anywhere. The walks read pages past the frames. RAM holds
// enough pairs for a walk of the maps to pay.

const (
	// gatherMax is how many identities are added at once: 16 MiB.
	gatherMax = 1 << 20
	// groupsMax bounds the groups of marks that wait for that: 11 MiB (BOUNDED).
	groupsMax = 16 << 10
	// pairsPer is how many bytes of RAM for metadata allow one pair. A pair takes some 56 bytes.
	pairsPer = 1024
	pairsMin = 4 << 10
	pairsMax = 1 << 20
	// cataloguePer and catalogueMin bound the catalogue. If it has more bytes for each identity, it is full of dead
	// entries and is begun anew. An entry takes 16 bytes.
	cataloguePer = 40
	catalogueMin = 256 << 20
)

// mergeRun is one pass.
type mergeRun struct {
	ctx     context.Context
	core    mergeStore
	merger  *merger
	news    news
	cat     fingerprintCatalogue
	refsMax uint32 // number of references from which on a block takes no more
	portion int    // most words in one task
	stop    <-chan struct{}

	pauses yielding
	since  time.Time              // end of the last rest
	pages  int                    // of identities, looked at so far
	list   []catalogue.Block      // gathered, not added yet
	groups []catalogue.GroupMarks // marks of the pages that list is from, ascending
	heirs  []catalogue.Block      // identities that replace known ones; not given to the catalogue yet
	pairs  map[BID]pair
	paired []BID // the keys of pairs, in the order of their slots: neighbours share the read of their page
	limit  int   // of pairs
	proofs []proofBlock
	words  []format.Merge
	missed error // a page of a map that could not be read, and may name a pair
}

// refOf returns an identity's reference in the catalogue. References are in the order of the slots, so pairs come as
// their blocks were written: the blocks of a duplicate image share pages, commits and the way of a disk's head.
func refOf(b BID) uint64 { return bits.RotateLeft64(uint64(b), -slotBits) }

// bidOf is the reverse of refOf.
func bidOf(ref uint64) BID { return BID(bits.RotateLeft64(ref, slotBits)) }

// mergeStore is what merging duplicates needs of the store.
type mergeStore interface {
	identityGroups() iter.Seq[uint64]
	identityPageCount() uint64
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	peekWanted(low, end uint64, wanted pages.Wanted, use func(first uint64, page []byte)) error
	holders() []*Volume
	leafWalk(throttle readThrottle, f func(v vol.ID, first uint64, leaf uint32, data []byte)) *leafWalk
	readBlocks(ctx context.Context, list []BID,
		use func(rc *readContext, l *located, stored []byte) error) (n int, err error)
	mergeBlocks(v vol.ID, words []format.Merge) (merged, error)
	recallBlock(fp *dedup.Fingerprint, b BID)
	levels() levels
	yield(y *yielding, worked time.Duration, stop <-chan struct{})
	health
}

// run looks at all identities once.
func (f *mergeRun) run() error {
	f.since = time.Now()
	f.looked(f.cat.Waiting())
	all := max(1, f.core.identityPageCount())
	// A long list must not grow: nothing interrupts its copy, which may take 40 ms where fresh memory is slow.
	f.list = make([]catalogue.Block, 0, min(all*format.EntriesPerPage, gatherMax)+groupSlots)
	for low := range f.core.identityGroups() {
		if err := f.pause(); err != nil {
			return err
		}
		if err := f.gather(low); err != nil {
			return err
		}
		if len(f.list) >= gatherMax || len(f.groups) >= groupsMax {
			if err := f.add(); err != nil {
				return err
			}
		}
		f.merger.at(min(1, float64(f.pages)/float64(all)) / 2)
	}
	if err := f.add(); err != nil {
		return err
	}
	f.list, f.groups = nil, nil
	again, err := f.round()
	if again && err == nil {
		_, err = f.round()
	}
	return cmp.Or(err, f.missed)
}

// pause is rest for all work since the last one.
func (f *mergeRun) pause() error { return f.rest(time.Since(f.since)) }

// rest leaves operations as much time as some work took. It fails when the pass has to end.
func (f *mergeRun) rest(worked time.Duration) error {
	f.core.yield(&f.pauses, worked, f.stop)
	f.since = time.Now()
	return f.ctx.Err()
}

func (f *mergeRun) looked(blocks int64) { f.merger.note(func(r *MergeResult) { r.Looked += blocks }) }

// gather adds the new identities of one group of pages to the list.
func (f *mergeRun) gather(low uint64) error {
	g := catalogue.GroupMarks{Group: low / groupSlots}
	if err := f.cat.Marks(g.Group, &g.Marks); err != nil {
		return err
	}
	f.list = slices.Grow(f.list, groupSlots) // the pool may have grown; append would copy the list under the lock
	before, was := len(f.list), g.Marks
	place := func(first uint64) uint64 { return first / format.EntriesPerPage % fillPages }
	var stamps [fillPages]uint32
	changed := func(first uint64, stamp pages.Stamp) bool {
		f.pages++
		stamps[place(first)] = uint32(stamp)
		return stamp == 0 || uint32(stamp) != was[place(first)].Stamp
	}
	err := f.core.peekWanted(low, low+groupSlots, changed, func(first uint64, page []byte) {
		mark := &g.Marks[place(first)]
		now, fresh := markPage(page, *mark)
		now.Stamp = stamps[place(first)]
		for *mark = now; fresh != 0; fresh &= fresh - 1 {
			i := bits.TrailingZeros64(fresh)
			e := format.EntryAt(page, i)
			f.list = append(f.list, catalogue.Block{Key: catalogue.KeyOf((*dedup.Fingerprint)(e)),
				Ref: refOf(identityAt(BID(first), i, e))})
		}
	})
	if g.Marks != was {
		f.groups = append(f.groups, g)
	}
	f.looked(int64(len(f.list) - before))
	return err
}

// add gives the list and its marks to the catalogue.
func (f *mergeRun) add() error {
	err := f.cat.Add(f.list, f.groups, f.pause)
	f.list, f.groups = f.list[:0], f.groups[:0]
	return err
}
