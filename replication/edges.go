package replication

import (
	"slices"
	"sync"

	"github.com/twinsan/twinsan/vol"
)

// edges are the blocks at the ends of a range of bytes that the range covers only in part: none, one or two.
type edges struct {
	blocks [2]vol.BlockNo // ascending
	count  int
}

func edgesOf(off, n uint64) (e edges) {
	start, end := blockRange(off, n)
	if off%blockSize != 0 {
		e.add(start)
	}
	if (off+n)%blockSize != 0 && !e.has(end-1) {
		e.add(end - 1)
	}
	return e
}

// blockRange returns the blocks that n bytes at off touch, half open.
func blockRange(off, n uint64) (start, end vol.BlockNo) {
	return vol.BlockNo(off / blockSize), vol.BlockNo((off + n + blockSize - 1) / blockSize)
}

func (e *edges) add(b vol.BlockNo) {
	e.blocks[e.count] = b
	e.count++
}

func (e *edges) list() []vol.BlockNo { return e.blocks[:e.count] }

func (e *edges) has(b vol.BlockNo) bool { return slices.Contains(e.list(), b) }

// read reads the edges into their places in buf, which begins with the block start. Neighbours take one read.
func (e *edges) read(start vol.BlockNo, buf []byte, fetch func(off uint64, dst []byte) error) error {
	if first := e.blocks[0]; e.count == 2 && e.blocks[1] == first+1 {
		return fetch(uint64(first)*blockSize, buf[(first-start)*blockSize:][:2*blockSize])
	}
	for _, b := range e.list() {
		if err := fetch(uint64(b)*blockSize, buf[(b-start)*blockSize:][:blockSize]); err != nil {
			return err
		}
	}
	return nil
}

// passedEdges has the newest content of the edges of writes in flight, for the next writes to these blocks (W7).
// BOUNDED: each write has two edges at most.
type passedEdges map[vol.BlockNo]*passedEdge

type passedEdge struct {
	content [blockSize]byte
	writes  int // in flight
}

var sparePassedEdges = sync.Pool{New: func() any { return new(passedEdge) }}

// add records the edges of a write. blocks is the new content of its range.
func (p passedEdges) add(h *hold, blocks []byte) {
	for _, b := range h.edges.list() {
		e := p[b]
		if e == nil {
			e = sparePassedEdges.Get().(*passedEdge)
			p[b] = e
		}
		e.writes++
		copy(e.content[:], blocks[(b-h.start)*blockSize:])
	}
}

// remove undoes add. The content of a block stays until its last write has left: writes leave in their order.
func (p passedEdges) remove(h *hold) {
	for _, b := range h.edges.list() {
		e := p[b]
		if e.writes--; e.writes == 0 {
			delete(p, b)
			sparePassedEdges.Put(e)
		}
	}
}

// fill copies the passed edges of h into blocks, the buffer for its range (W7). It returns the other edges.
func (p passedEdges) fill(h *hold, blocks []byte) (stored edges) {
	for _, b := range h.edges.list() {
		if e := p[b]; e != nil {
			copy(blocks[(b-h.start)*blockSize:], e.content[:])
		} else {
			stored.add(b)
		}
	}
	return stored
}
