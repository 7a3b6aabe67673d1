package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// ways collects the walks to all that some writes change, so that they are made side by side (pages.Needs.Walk). It is
// scratch memory of the committing role.
type ways struct{ versions, words, born []pages.Way }

func (w *ways) reset() { w.versions, w.words, w.born = w.versions[:0], w.words[:0], w.born[:0] }

// toVersion adds the way to the version of the chunk that contains a block.
func (w *ways) toVersion(v *Volume, block uint64) {
	w.versions = append(w.versions, pages.Way{Tree: v.versions, Index: block >> chunkShift})
}

// toWord adds the way to a block's word in the map, and on to the identity that the word names.
func (w *ways) toWord(v *Volume, block uint64) {
	w.words = append(w.words, pages.Way{Tree: v.mapTree, Index: block})
}

// toBorn adds the way to a new identity.
func (w *ways) toBorn(identities pages.Tree, b BID) {
	w.born = append(w.born, pages.Way{Tree: identities, Index: b.slot()})
}

// walk holds the pages on all ways, and collects the missing ones in needs. It returns the ways to the identities that
// the words name, in the memory of the words.
func (w *ways) walk(needs *pages.Needs, identities pages.Tree) (replaced []pages.Way) {
	needs.Walk(w.versions, pages.WordShift)
	needs.Walk(w.words, pages.WordShift)
	replaced = w.words[:0]
	for i := range w.words {
		if word := &w.words[i]; word.Leaf != nil {
			if b := BID(format.Word(word.Leaf, int(word.Index)&(format.WordsPerPage-1))); b != 0 {
				replaced = append(replaced, pages.Way{Tree: identities, Index: b.slot()})
			}
		}
	}
	needs.Walk(replaced, pages.EntryShift)
	needs.Walk(w.born, pages.EntryShift)
	return replaced
}
