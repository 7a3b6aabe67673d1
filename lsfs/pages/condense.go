package pages

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/format"
)

// condensed is a page of words in less than half of its size. It exists only in RAM.
//
// A word is split into its ending, bits 0 to 5 and 48 to 57, and its stem. The identities of a map's leaf stand on some
// twenty pages, and differ mostly in their slot on the page and in their generation. So a leaf has few stems.
//
// Leaving out runs of consecutive words was tried and lost: expanding such a page takes half as long as reading it.
type condensed struct {
	endings [format.WordsPerPage]uint16
	stemOf  [format.WordsPerPage]uint8
	stems   [stemsMax]uint64
	n       uint8 // stems in use
}

const (
	// stemsMax fills half a frame, with the rest of a cell.
	stemsMax = 62

	endingBits  = 1<<6 - 1 | (1<<10-1)<<48
	endingShift = 48 - 6
)

func endingOf(w uint64) uint16 { return uint16(w&endingBits | w&endingBits>>endingShift) }

// condense takes the content of a page. It fails if the page has too many stems.
func (c *condensed) condense(page []byte) bool {
	var recent [256]uint8 // by the low bits of a stem: a guess for its number
	c.stems[0], c.n = format.Word(page, 0)&^endingBits, 1
	for i := range format.WordsPerPage {
		w := format.Word(page, i)
		guess := &recent[uint8(w>>6^w>>54&^15)]
		if c.stems[*guess] == w&^endingBits {
			c.endings[i], c.stemOf[i] = endingOf(w), *guess
			continue
		}
		if !c.set(i, w) {
			return false
		}
		*guess = c.stemOf[i]
	}
	return true
}

// set changes word i. It fails if the word needs one stem too many; unused stems still count.
func (c *condensed) set(i int, w uint64) bool {
	k := slices.Index(c.stems[:c.n], w&^endingBits)
	if k < 0 {
		if k = int(c.n); k == stemsMax {
			return false
		}
		c.stems[k] = w &^ endingBits
		c.n++
	}
	c.endings[i], c.stemOf[i] = endingOf(w), uint8(k)
	return true
}

// expand makes the page again.
func (c *condensed) expand(to []byte) {
	page := (*[format.PageSize]byte)(to)
	for i := range format.WordsPerPage {
		e := uint64(c.endings[i])
		format.PutWord(page[:], i, c.stems[c.stemOf[i]]|(e|e<<endingShift)&endingBits)
	}
}
