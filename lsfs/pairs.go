package lsfs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Nothing leads from an identity to the blocks that are mapped to it, so merging walks the maps of volumes and
// snapshots. Where a map names the first identity of a pair, it makes the map name the second. Before the first such
// change both blocks are read, verified and compared (pairproof.go): equal fingerprints alone are never enough.

// pair is the equal identity into which another one can be merged.
type pair struct {
	to     BID
	read   bool // an attempt was made to read both
	proven bool // both were read and are equal
}

// round compares the added identities, and merges all pairs. again says that some identities have replaced known ones.
func (f *mergeRun) round() (again bool, err error) {
	if err := f.cat.Compare(f.pause); err != nil {
		return false, err
	}
	err = f.cat.EachPair(func(ref, known uint64) error {
		if err := f.verify(bidOf(ref), bidOf(known)); err != nil {
			return err
		}
		if again = again || len(f.heirs) > 0; len(f.pairs) < f.limit && len(f.heirs) < gatherMax {
			return nil
		}
		return f.mergeVerified()
	}, f.pause)
	if err == nil {
		err = f.mergeVerified()
	}
	if err != nil {
		return false, err
	}
	return again, f.cat.DropPairs()
}

// verify keeps a pair if the known identity has the same fingerprint, and room for references. Else the new one is its
// heir.
func (f *mergeRun) verify(b, known BID) error {
	from, alive, err := f.entry(b)
	if !alive {
		return err
	}
	to, alive, err := f.entry(known)
	if alive && to.Fingerprint == from.Fingerprint && 0 < to.Refs && to.Refs < f.refsMax && !to.Lost() {
		if _, again := f.pairs[b]; !again {
			f.paired = append(f.paired, b)
		}
		f.pairs[b] = pair{to: known}
	} else {
		f.heirs = append(f.heirs, catalogue.Block{Key: catalogue.KeyOf(&from.Fingerprint), Ref: refOf(b)})
	}
	return err
}

// entry returns the entry of an identity. One on an unreadable page counts as dead: the scrub reports that page.
func (f *mergeRun) entry(b BID) (e format.Entry, alive bool, err error) {
	if alive, err = f.core.entry(b, &e, nil); unreadable(err) {
		err = nil
	}
	return e, alive, err
}

// mergeVerified merges the pairs in RAM. It gives the catalogue the heirs, and the identities that are still alive.
func (f *mergeRun) mergeVerified() error {
	f.merger.note(func(r *MergeResult) { r.Found += int64(len(f.pairs)) })
	if err := f.merge(); err != nil {
		return err
	}
	for _, b := range f.paired {
		e, alive, err := f.entry(b)
		if err = cmp.Or(err, f.pause()); err != nil {
			return err
		}
		if alive {
			f.list = append(f.list, catalogue.Block{Key: catalogue.KeyOf(&e.Fingerprint), Ref: refOf(b)})
		}
	}
	clear(f.pairs)
	f.paired = f.paired[:0]
	err := f.cat.Replace(f.heirs, f.pause)
	f.heirs = f.heirs[:0]
	return cmp.Or(err, f.add())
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
	if ended, err = f.proveWords(); err != nil {
		return ended, err
	}
	proven := slices.DeleteFunc(f.words, func(m format.Merge) bool { return !f.pairs[BID(m.From)].proven })
	for part := range slices.Chunk(proven, f.portion) {
		if f.core.levels().short() {
			return ended, errCrowded
		}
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
