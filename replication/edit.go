package replication

import (
	"bytes"
	"cmp"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// edit changes ranges that do not begin or end at a block, inside a locked range: it reads the blocks,
// changes them and writes whole blocks.
type edit struct {
	of   edited
	copy blockReader
	h    *hold
}

// blockReader has the present content of a volume. *mender is one.
type blockReader interface {
	// fetch reads bytes. The caller has locked their range.
	fetch(off uint64, dst []byte) error
	// tryFetch is fetch without waiting. It fails with errNotInRAM.
	tryFetch(off uint64, dst []byte) error
}

// edited is what an edit needs of the volume.
type edited interface {
	// write commits whole blocks inside a held range; whole asks for one operation.
	write(h *hold, start vol.BlockNo, data []byte, whole bool) error
	// clear unmaps whole blocks inside a held range.
	clear(h *hold, start vol.BlockNo, count uint32) error
	// vouched returns nil if data read in the given term is current (R1, R3).
	vouched(term uint64) error
}

// overlay writes data at a byte offset and thereby all blocks of h: it reads the first and last block
// where data covers them only partly. whole asks for one operation.
func (e edit) overlay(off uint64, data []byte, whole bool) error {
	from := uint64(e.h.start) * blockSize
	buf := make([]byte, uint64(e.h.end-e.h.start)*blockSize)
	edges := edgesOf(off, uint64(len(data)))
	if err := edges.read(e.h.start, buf, e.copy.fetch); err != nil {
		return err
	}
	copy(buf[off-from:], data)
	return e.of.write(e.h, e.h.start, buf, whole)
}

// unmapPart bounds the blocks of one logged unmap, so that no single one keeps a replica busy for long.
const unmapPart = 16 << 10 // 64 MiB

// unmap drops whole blocks and writes zeros over the edges.
func (e edit) unmap(off, n uint64) error {
	end := off + n
	first, last := (off+blockSize-1)/blockSize, end/blockSize
	if first > last { // inside one block
		return e.overlay(off, make([]byte, n), false)
	}
	if head := first*blockSize - off; head > 0 {
		if err := e.part(vol.BlockNo(first-1), vol.BlockNo(first)).overlay(off, make([]byte, head),
			false); err != nil {
			return err
		}
	}
	for first < last {
		part := min(last-first, unmapPart)
		if err := e.of.clear(e.h, vol.BlockNo(first), uint32(part)); err != nil {
			return err
		}
		first += part
	}
	if tail := end - last*blockSize; tail > 0 {
		return e.part(vol.BlockNo(last), vol.BlockNo(last+1)).overlay(last*blockSize, make([]byte, tail), false)
	}
	return nil
}

// writeSame stores one logical block over a range. The second and later copies
// of a block are references where duplicates are looked for.
func (e edit) writeSame(r *Request) error {
	if dedup.IsZero(r.Data) {
		return e.unmap(r.Off, r.Len)
	}
	const piece = 1 << 20
	buf := bytes.Repeat(r.Data, int(min(piece, r.Len))/len(r.Data))
	off, end := r.Off, r.Off+r.Len
	for off < end {
		n := min(piece-off%piece, end-off)
		first, last := blockRange(off, n)
		var err error
		if off%blockSize == 0 && n%blockSize == 0 {
			err = e.of.write(e.h, first, buf[:n], false)
		} else {
			err = e.part(first, last).overlay(off, buf[:n], false)
		}
		if err != nil {
			return err
		}
		off += n
	}
	return nil
}

// merge reads, compares or changes, and writes under one lock (C1).
func (e edit) merge(r *Request, whole bool) error {
	from := uint64(e.h.start) * blockSize
	buf := make([]byte, uint64(e.h.end-e.h.start)*blockSize)
	if err := e.copy.fetch(from, buf); err != nil {
		return err
	}
	if err := change(r, buf[r.Off-from:][:r.span()]); err != nil {
		err = cmp.Or(e.of.vouched(e.h.term), err) // the comparison may have used old data
		return err
	}
	return e.of.write(e.h, e.h.start, buf, whole)
}

// change applies COMPARE AND WRITE or ORWRITE to the data read from the medium.
func change(r *Request, medium []byte) error {
	r.Miscompare = 0
	switch r.Op {
	case OpCompareAndWrite:
		if want := r.Data[:len(medium)]; !bytes.Equal(medium, want) {
			for medium[r.Miscompare] == want[r.Miscompare] {
				r.Miscompare++
			}
			return ErrMiscompare
		}
		copy(medium, r.Data[len(medium):])
	case OpOrWrite:
		for i := range medium {
			medium[i] |= r.Data[i]
		}
	}
	return nil
}

// part returns an edit of a part of the range.
func (e edit) part(start, end vol.BlockNo) edit {
	return edit{e.of, e.copy, &hold{start: start, end: end, term: e.h.term}}
}
