package replication

import (
	"bytes"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// edit changes a locked range by several operations, one after the other. It reads the blocks that it changes only in
// part, and writes whole blocks.
type edit struct {
	of  edited
	old *oldContent
	h   *hold
}

// edited is what an edit needs of the volume.
type edited interface {
	// write commits whole blocks inside a held range; whole asks for one operation.
	write(h *hold, start vol.BlockNo, data []byte, whole bool) error
	// clear unmaps whole blocks inside a held range, by one operation. It returns how many: up to count.
	clear(h *hold, start vol.BlockNo, count uint32) (uint32, error)
	// holes returns the known holes among the chunks of a held range.
	holes(h *hold) vol.Chunks
}

// overlay writes data at a byte offset inside the range.
func (e edit) overlay(off uint64, data []byte) error {
	start, end := blockRange(off, uint64(len(data)))
	buf := takeBuffer(int(end-start) * blockSize)
	defer putBuffer(buf)
	if err := e.old.overlay(*buf, edgesOf(off, uint64(len(data))), off, data); err != nil {
		return err
	}
	return e.of.write(e.h, start, *buf, false)
}

// unmapPart bounds the blocks of one logged unmap, so that no single one keeps a replica busy for long.
const unmapPart = 16 << 10 // 64 MiB

// unmap drops whole blocks and writes zeros over the edges.
func (e edit) unmap(off, n uint64) error {
	end := off + n
	first, last := (off+blockSize-1)/blockSize, end/blockSize
	if first > last { // inside one block
		return e.overlay(off, make([]byte, n))
	}
	if head := first*blockSize - off; head > 0 {
		if err := e.overlay(off, make([]byte, head)); err != nil {
			return err
		}
	}
	if err := e.unmapBlocks(vol.BlockNo(first), vol.BlockNo(last)); err != nil {
		return err
	}
	if tail := end - last*blockSize; tail > 0 {
		return e.overlay(last*blockSize, make([]byte, tail))
	}
	return nil
}

// unmapBlocks drops the blocks [start, end). It skips holes, except in its first operation. That commit proves that
// the holes are current, and makes them durable (W8).
func (e edit) unmapBlocks(start, end vol.BlockNo) error {
	var holes vol.Chunks
	if end-start > unmapPart {
		holes = e.of.holes(e.h)
	}
	for start < end {
		part, err := e.of.clear(e.h, start, uint32(min(end-start, unmapPart)))
		if err != nil {
			return err
		}
		start += vol.BlockNo(part)
		start = max(start, vol.BlockNo(holes.NextAbsent(uint32(start/wire.ChunkBlocks)))*wire.ChunkBlocks)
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
		if err := e.overlay(off, buf[:n]); err != nil {
			return err
		}
		off += n
	}
	return nil
}

// merge executes COMPARE AND WRITE or ORWRITE (C1). whole asks for one operation.
func (e edit) merge(r *Request, whole bool) error {
	buf := takeBuffer(e.h.bytes())
	defer putBuffer(buf)
	if err := e.old.merge(e.h, *buf, r); err != nil {
		return err
	}
	return e.of.write(e.h, e.h.start, *buf, whole)
}
