package lsfs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"math/bits"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// A pass has two parts, which alternate when there are many duplicates.
//
// The first part walks the identity pages and looks each fingerprint up in the catalogue. A fingerprint that is not
// there is added. If the catalogue has it with another identity that is alive, the two identities are a pair.
// Identities that an earlier pass has looked up are skipped: the catalogue keeps a mark for each page, and stores it
// after the page's fingerprints. The mark leaves out the first identity of a pair, so the next pass looks at it again
// if this one cannot merge the pair.
//
// The second part walks the maps of volumes and snapshots, because nothing leads from an identity to the blocks that
// are mapped to it. Where a map names the first identity of a pair, it makes the map name the second. Before the
// first such change both blocks are read, verified and compared: equal fingerprints alone are never enough.
//
// Both parts read pages past the frames, leave operations half of the time, and can stop anywhere. RAM holds enough
// pairs for a walk of the maps to pay.

const (
	// gatherMax is how many identities are looked up at once, sorted. The more there are, the closer together are
	// their entries in the catalogue.
	gatherMax = 16 << 10
	// groupsMax bounds the groups of marks that wait for that (BOUNDED).
	groupsMax = 1 << 10
	// pairsPer is how many bytes of RAM for metadata allow one pair. A pair takes some 48 bytes.
	pairsPer = 1024
	pairsMin = 4 << 10
	pairsMax = 1 << 20
	// cataloguePer and catalogueMin bound the catalogue. If it has more bytes for each identity, it is full of dead
	// entries and is begun anew. An entry takes 33 bytes, and some 40 with the filters and the space for rewriting
	// tables.
	cataloguePer = 160
	catalogueMin = 256 << 20
)

// pair is the equal identity into which another one can be merged.
type pair struct {
	to     BID
	proven bool // both were read and are equal
}

// mergeRun is one pass.
type mergeRun struct {
	core    mergeStore
	merger  *merger
	news    news
	cat     fingerprintCatalogue
	refsMax uint32 // number of references from which on a block takes no more
	portion int    // most words in one task
	stop    <-chan struct{}

	pauses yielding
	pages  int               // of identities, looked at so far
	list   []catalogue.Block // gathered, not looked up yet
	known  []uint64          // for each: the identity that the catalogue has, 0: none
	put    []catalogue.Block
	groups []catalogue.GroupMarks // marks of the pages that list is from, ascending
	pairs  map[BID]pair
	limit  int
	plain  [2][dedup.BlockSize]byte
	words  []format.Merge
}

// mergeStore is what merging duplicates needs of the store.
type mergeStore interface {
	identityGroups() iter.Seq[uint64]
	identityPageCount() uint64
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	peekEntries(low, end uint64, use func(first uint64, page []byte)) error
	holders() []*Volume
	leafWalk(throttle readThrottle, f func(v vol.ID, first uint64, leaf uint32, data []byte)) *leafWalk
	readBlocks(ctx context.Context, list []BID, want func(e *format.Entry) bool,
		use func(rc *readContext, l *located, stored []byte) error) (n int, err error)
	mergeBlocks(v vol.ID, words []format.Merge) (merged, error)
	recallBlock(fp *dedup.Fingerprint, b BID)
	levels() levels
	yield(y *yielding, worked time.Duration, stop <-chan struct{})
	health
}

// run looks at all identities once.
func (f *mergeRun) run(ctx context.Context) error {
	all := float64(max(1, f.core.identityPageCount()))
	for low := range f.core.identityGroups() {
		began := time.Now()
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := f.gather(low); err != nil {
			return err
		}
		if len(f.list) >= gatherMax || len(f.groups) >= groupsMax {
			if err := f.look(); err != nil {
				return err
			}
		}
		if len(f.pairs) >= f.limit {
			if err := f.merge(ctx); err != nil {
				return err
			}
		}
		f.merger.at(min(1, float64(f.pages)/all) / 2)
		f.rest(time.Since(began))
	}
	if err := f.look(); err != nil {
		return err
	}
	return f.merge(ctx)
}

// rest leaves operations as much time as the work took.
func (f *mergeRun) rest(worked time.Duration) { f.core.yield(&f.pauses, worked, f.stop) }

// gather adds the new identities of one group of pages to the list.
func (f *mergeRun) gather(low uint64) error {
	g := catalogue.GroupMarks{Group: low / groupSlots}
	if err := f.cat.Marks(g.Group, &g.Marks); err != nil {
		return err
	}
	before, was := len(f.list), g.Marks
	err := f.core.peekEntries(low, low+groupSlots, func(first uint64, page []byte) {
		f.pages++
		mark := &g.Marks[first/format.EntriesPerPage%fillPages]
		now, fresh := markPage(page, *mark)
		for *mark = now; fresh != 0; fresh &= fresh - 1 {
			i := bits.TrailingZeros64(fresh)
			e := format.EntryAt(page, i)
			f.list = append(f.list, catalogue.Block{Fingerprint: dedup.Fingerprint(e[:32]),
				Ref: uint64(identityAt(BID(first), i, e))})
		}
	})
	if g.Marks != was {
		f.groups = append(f.groups, g)
	}
	n := int64(len(f.list) - before)
	f.merger.note(func(r *MergeResult) { r.Looked += n })
	return err
}

// look looks the list up in the catalogue. It makes pairs of identities whose content is known there, and adds the
// others.
func (f *mergeRun) look() error {
	slices.SortFunc(f.list, func(a, b catalogue.Block) int {
		if c := bytes.Compare(a.Fingerprint[:], b.Fingerprint[:]); c != 0 {
			return c
		}
		return cmp.Compare(a.Ref, b.Ref)
	})
	f.known = slices.Grow(f.known[:0], len(f.list))[:len(f.list)]
	err := f.cat.Lookup(f.list, func(i int, ref uint64, _ bool) { f.known[i] = ref })
	if err != nil {
		return err
	}
	f.put = f.put[:0]
	found := int64(0)
	keep := BID(0)
	for i := range f.list {
		e := &f.list[i]
		if i == 0 || e.Fingerprint != f.list[i-1].Fingerprint {
			keep = BID(f.known[i])
		}
		if keep == BID(e.Ref) {
			continue
		}
		ok, err := f.takes(keep, &e.Fingerprint)
		if err != nil {
			return err
		}
		if !ok {
			keep = BID(e.Ref)
			f.put = append(f.put, *e)
			continue
		}
		found++
		f.pairs[BID(e.Ref)] = pair{to: keep}
		f.lookAgain(BID(e.Ref))
	}
	f.merger.note(func(r *MergeResult) { r.Found += found })
	if err := f.cat.Put(f.put); err != nil {
		return err
	}
	err = f.cat.PutMarks(f.groups)
	f.list, f.groups = f.list[:0], f.groups[:0]
	return err
}

// lookAgain makes the next pass look at an identity again.
func (f *mergeRun) lookAgain(b BID) {
	page := b.slot() / format.EntriesPerPage
	i, ok := slices.BinarySearchFunc(f.groups, page/fillPages, func(g catalogue.GroupMarks, n uint64) int {
		return cmp.Compare(g.Group, n)
	})
	if ok {
		f.groups[i].Marks[page%fillPages].Slots &^= 1 << (b.slot() % format.EntriesPerPage)
	}
}

// takes says whether an identity is alive, has this content, and has room for references.
func (f *mergeRun) takes(b BID, fp *dedup.Fingerprint) (ok bool, err error) {
	if b == 0 {
		return false, nil
	}
	var e format.Entry
	alive, err := f.core.entry(b, &e, nil)
	return alive && e.Refs > 0 && !e.Lost() && e.Fingerprint == *fp && e.Refs < f.refsMax, err
}

// errCrowded: there is no room to change maps now.
var errCrowded = errors.New("no free segments: remaining duplicates wait for the next pass")

// merge walks all maps and merges the pairs that it finds there.
func (f *mergeRun) merge(ctx context.Context) error {
	left := len(f.pairs)
	if left == 0 {
		return nil
	}
	defer clear(f.pairs)
	w := f.core.leafWalk(func(ctx context.Context, _ int, took time.Duration) error {
		f.rest(took)
		return ctx.Err()
	}, func(_ vol.ID, first uint64, _ uint32, leaf []byte) {
		for i := range format.WordsPerPage {
			if b := BID(format.Word(leaf, i)); b != 0 {
				if p, ok := f.pairs[b]; ok {
					f.words = append(f.words, format.Merge{Block: first + uint64(i), From: uint64(b), To: uint64(p.to)})
				}
			}
		}
	})
	defer w.close()
	holders := f.core.holders()
	err := w.eachLiveLeaf(ctx, holders, func(n int) (more bool, err error) {
		f.merger.at(0.5 + float64(n)/float64(len(holders))/2)
		if len(f.words) == 0 {
			return true, nil
		}
		began := time.Now()
		ended, err := f.mergeWords(ctx, holders[n].id)
		f.rest(time.Since(began))
		left -= ended
		return left > 0, err
	})
	if err != nil || left <= 0 {
		return err
	}
	return w.unreadable
}

// mergeWords merges the words of one leaf and returns how many pairs are finished.
func (f *mergeRun) mergeWords(ctx context.Context, volume vol.ID) (ended int, err error) {
	n := 0
	for _, m := range f.words {
		p, ok := f.pairs[BID(m.From)]
		if ok && !p.proven {
			if p.proven, err = f.prove(ctx, BID(m.From), p.to); err != nil {
				return ended, err
			}
			if f.pairs[BID(m.From)] = p; !p.proven {
				delete(f.pairs, BID(m.From)) // dead, or damaged: scrub repairs it
				ended++
				ok = false
			}
		}
		if ok {
			f.words[n] = m
			n++
		}
	}
	for words := f.words[:n]; len(words) > 0; {
		if f.core.levels().short() {
			return ended, errCrowded
		}
		part := words[:min(f.portion, len(words))]
		words = words[len(part):]
		done, err := f.core.mergeBlocks(volume, part)
		if err != nil {
			return ended, err
		}
		ended += int(done.blocks)
		f.merger.merged(done)
	}
	f.words = f.words[:0]
	return ended, nil
}

// prove reads both blocks of a pair and compares them. The result holds as long as both identities live, because
// their content never changes. A block that cannot be read is not an error.
func (f *mergeRun) prove(ctx context.Context, from, to BID) (equal bool, err error) {
	var fp dedup.Fingerprint
	n, err := f.core.readBlocks(ctx, []BID{from, to}, func(e *format.Entry) bool {
		fp = e.Fingerprint
		return true
	}, func(_ *readContext, l *located, stored []byte) error {
		if l.e.Encoding == dedup.ZstdGroup {
			copy(f.plain[l.index][:], stored)
			return nil
		}
		return dedup.Decode(f.plain[l.index][:], l.e.Encoding, stored)
	})
	switch {
	case n > 0 && err != nil: // damaged: scrub repairs it
		return false, f.core.Failure()
	case err != nil || n < 2:
		return false, err
	case f.plain[0] != f.plain[1]:
		f.news.Error("blocks with one fingerprint differ", "bid", from, "other", to)
		return false, nil
	}
	f.core.recallBlock(&fp, to)
	return true, nil
}
