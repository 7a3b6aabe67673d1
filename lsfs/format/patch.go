package format

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// A patch is a change of one line of a page. Pages of patches belong to the directory, since root version 7, and the
// root has their checksums. Each is a row of patches, and zeros up to its end. Part of the format, do not change.
//
//	 0  page     u32  its id
//	 4  previous u32  Link to the page's patch before this one; 0: this one changes the stored page
//	 8  line     u8   0..63; 255: no change, but all earlier patches of the page are void
//	 9  live     u8   of an identity page: its live entries after the change
//	10  changed  u8   bit i: word i of the line changes
//	11  stored   u8   bit i: its value follows; the other changed words become 0
//	12  values   u64 each
const (
	// LineSize is the length of a line: one entry, or eight words.
	LineSize = EntrySize
	// PatchFixed and PatchMax are the least and the greatest length of a patch.
	PatchFixed = 12
	PatchMax   = PatchFixed + LineSize
	// VoidLine is the line of the patch that ends a chain.
	VoidLine = 255
	// PatchPages is the length of the ring in which pages of patches are numbered.
	PatchPages = 1 << 16
	// FirstPatches is the number of the ring's page 0 among the pages of the directory.
	FirstPatches = 1 << 29
	// FirstDoubles is the number of that page's double, its second copy, since root version 8.
	FirstDoubles = FirstPatches + PatchPages
	// ChainMax is the greatest number of patches that a page has.
	ChainMax = 1<<chainBits - 1

	chainBits = 6
	linkUnit  = 4
)

// Line is the content of a line.
type Line [LineSize]byte

// LineAt is line i of a page.
func LineAt(page []byte, i int) *Line { return (*Line)(page[i*LineSize:]) }

// Link leads to a patch, and through it to a chain of earlier ones. Its upper 26 bits are the offset in the ring
// divided by 4, the lower 6 the length of the chain. 0 is the empty chain.
type Link uint32

// Then returns the link of the chain's next patch. at counts bytes, and may have gone round the ring many times.
func (l Link) Then(at uint64) Link { return Link(at/linkUnit)<<chainBits | Link(l.Len()+1) }

// Len is the number of patches in the chain.
func (l Link) Len() int { return int(l & ChainMax) }

// Behind returns how many bytes behind an earlier place the patch stands.
func (l Link) Behind(at uint64) uint64 {
	return (uint64(l>>chainBits)*linkUnit - at) % (PatchPages * PageSize)
}

// PatchHead is a patch without its words.
type PatchHead struct {
	Page       uint32
	Previous   Link
	Line, Live uint8
}

// PutPatch encodes the patch that turns one content of a line into another, and returns its length. b has room for
// PatchMax bytes.
func PutPatch(b []byte, h PatchHead, from, to *Line) int {
	le := binary.LittleEndian
	n, changed, stored := PatchFixed, byte(0), byte(0)
	for i := range LineSize / 8 {
		w := Word(to[:], i)
		if w == Word(from[:], i) {
			continue
		}
		if changed |= 1 << i; w != 0 {
			stored |= 1 << i
			le.PutUint64(b[n:], w)
			n += 8
		}
	}
	le.PutUint32(b, h.Page)
	le.PutUint32(b[4:], uint32(h.Previous))
	b[8], b[9], b[10], b[11] = h.Line, h.Live, changed, stored
	return n
}

// Patch is bytes that begin with a patch.
type Patch []byte

// Check returns the length of the patch, 0 at the end of the row. The other methods need a patch that has passed it.
func (p Patch) Check() (n int, err error) {
	if len(p) < PatchFixed || p.Head().Page == 0 {
		return 0, nil
	}
	h := p.Head()
	n = PatchFixed + 8*bits.OnesCount8(p[11])
	if len(p) < n || p[11]&^p[10] != 0 || PageSize/LineSize <= h.Line && h.Line != VoidLine ||
		EntriesPerPage < h.Live || h.Previous.Len() == ChainMax {
		return 0, fmt.Errorf("patch %x: %w", []byte(p[:PatchFixed]), ErrInvalid)
	}
	return n, nil
}

// Head decodes the head.
func (p Patch) Head() PatchHead {
	le := binary.LittleEndian
	return PatchHead{Page: le.Uint32(p), Previous: Link(le.Uint32(p[4:])), Line: p[8], Live: p[9]}
}

// Apply makes the change in a page. The patch's line is not VoidLine.
func (p Patch) Apply(page []byte) {
	line, values := LineAt(page, int(p[8])), p[PatchFixed:]
	for changed := p[10]; changed != 0; changed &= changed - 1 {
		i, w := bits.TrailingZeros8(changed), uint64(0)
		if p[11]&(1<<i) != 0 {
			w, values = Word(values, 0), values[8:]
		}
		PutWord(line[:], i, w)
	}
}
