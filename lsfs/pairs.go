package lsfs

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Nothing leads from an identity to the blocks that are mapped to it, so merging walks the maps of volumes and
// snapshots. Where a map names the first identity of a pair, it makes the map name the second. Before the first such
// change both blocks are read, verified and compared: equal fingerprints alone are never enough.

// pair is the identity into which another one with the same key can be merged.
type pair struct {
	to    BID
	state pairState
}

// pairState is what reading both blocks of a pair has shown.
type pairState uint8

const (
	notRead pairState = iota
	equalBlocks
	noProof     // a block is dead or damaged; the next pass tries again
	otherBlocks // only their keys are equal
)

// dropDead removes the pairs whose first identity is dead, and calls living for each other one.
func (f *mergeRun) dropDead(living func(catalogue.Block)) error {
	bySlot := func(a, b BID) int { return cmp.Compare(a.slot(), b.slot()) } // neighbours share the read of their page
	for _, b := range slices.SortedFunc(maps.Keys(f.pairs), bySlot) {
		e, alive, err := f.entry(b)
		if err = cmp.Or(err, f.pause()); err != nil {
			return err
		}
		if alive {
			living(catalogue.Block{Key: catalogue.KeyOf(&e.Fingerprint), Ref: uint64(b)})
		} else {
			delete(f.pairs, b)
		}
	}
	return nil
}

// errCrowded: there is no room to change maps now.
var errCrowded = errors.New("no free segments: remaining duplicates wait for the next pass")

// merge walks all maps and merges the pairs that it finds there.
func (f *mergeRun) merge() error {
	left := len(f.pairs)
	if left == 0 {
		return nil
	}
	throttle := func(_ context.Context, _ int, took time.Duration) error { return f.rest(took) }
	w := f.core.leafWalk(throttle, func(_ vol.ID, first uint64, _ uint32, leaf []byte) {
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
	err := w.eachLiveLeaf(f.ctx, holders, func(n int) (more bool, err error) {
		f.merger.at(0.5 + float64(n)/float64(len(holders))/2)
		if len(f.words) == 0 {
			return true, nil
		}
		began := time.Now()
		ended, err := f.mergeWords(holders[n].id)
		left -= ended
		return left > 0, cmp.Or(err, f.rest(time.Since(began)))
	})
	if left > 0 {
		f.missed = cmp.Or(f.missed, w.unreadable)
	}
	return err
}

// mergeWords merges the words of one leaf and returns how many pairs are finished.
func (f *mergeRun) mergeWords(volume vol.ID) (ended int, err error) {
	n := 0
	for _, m := range f.words {
		p, ok := f.pairs[BID(m.From)]
		if ok && p.state == notRead {
			if p.state, err = f.prove(BID(m.From), p.to); err != nil {
				return ended, err
			}
			if f.pairs[BID(m.From)] = p; p.state != equalBlocks {
				ended++
			}
			if p.state == otherBlocks {
				delete(f.pairs, BID(m.From))
			}
		}
		if p.state == equalBlocks {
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
func (f *mergeRun) prove(from, to BID) (pairState, error) {
	var fps [2]dedup.Fingerprint
	all := func(*format.Entry) bool { return true }
	n, err := f.core.readBlocks(f.ctx, []BID{from, to}, all, func(_ *readContext, l *located, stored []byte) error {
		fps[l.index] = l.e.Fingerprint
		if l.e.Encoding == dedup.ZstdGroup {
			copy(f.plain[l.index][:], stored)
			return nil
		}
		return dedup.Decode(f.plain[l.index][:], l.e.Encoding, stored)
	})
	switch {
	case n > 0 && err != nil: // damaged: scrub repairs it
		return noProof, f.core.Failure()
	case err != nil || n < 2:
		return noProof, err
	case fps[0] != fps[1]:
		return otherBlocks, nil
	case f.plain[0] != f.plain[1]:
		f.news.Error("blocks with one fingerprint differ", "bid", from, "other", to)
		return otherBlocks, nil
	}
	f.core.recallBlock(&fps[0], to)
	return equalBlocks, nil
}
