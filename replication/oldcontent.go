package replication

import (
	"bytes"
	"cmp"
	"errors"

	"github.com/twinsan/twinsan/vol"
)

// oldContent is what the owner's copy holds in a locked range, for changes that depend on it. Its methods fill blocks,
// a buffer for all blocks that a change touches, with the new content.
type oldContent struct {
	fetch func(off uint64, dst []byte) error
	// vouched returns nil if data read in the given term is current (R1, R3).
	vouched func(term uint64) error
}

// errWouldBlock is the answer of an oldContent that must not wait, where it would need a device or another node.
var errWouldBlock = errors.New("old content is not at hand")

// overlay reads the edges that blocks lacks, and puts data over them. off is the place of data in the volume.
func (o *oldContent) overlay(blocks []byte, lacking edges, off uint64, data []byte) error {
	if err := lacking.read(vol.BlockNo(off/blockSize), blocks, o.fetch); err != nil {
		return err
	}
	copy(blocks[off%blockSize:], data)
	return nil
}

// merge applies COMPARE AND WRITE or ORWRITE (C1).
func (o *oldContent) merge(h *hold, blocks []byte, r *Request) error {
	if err := o.fetch(uint64(h.start)*blockSize, blocks); err != nil {
		return err
	}
	// If the other copies accept the write, the data was current. But a miscompare is an answer from this copy alone.
	if err := change(r, blocks[r.Off%blockSize:][:r.span()]); err != nil {
		return cmp.Or(o.vouched(h.term), err)
	}
	return nil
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
