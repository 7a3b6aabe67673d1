package replication

import (
	"encoding/binary"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// A chunk that is a hole at the owner is neither compared nor sent: the replica clears it (Y13). This file has both
// sides.

// clearChunks bounds the chunks of one call. The stream waits behind it, so it is less than a host may unmap at once.
const clearChunks = 256

// ClearHoles lets resyncs have holes cleared. It is called once all nodes know that call, and its record in the log.
func (n *Node) ClearHoles() { n.clearHoles.Store(true) }

// takeHoles removes the chunks that the replica can clear from a difference, and returns them: the holes in our copy.
// If the map cannot be read all chunks stay, and comparing these meets the cause.
func (s *resync) takeHoles(d *difference, c Copy) []uint32 {
	if !s.v.node.clearHoles.Load() {
		return nil
	}
	listed := make([]uint32, len(d.listed))
	for i := range d.listed {
		listed[i] = d.listed[i].chunk
	}
	holes, _ := c.EmptyChunks(s.ctx, union(d.chunks, listed, c.Blocks()))
	if len(holes) > 0 {
		d.chunks = slices.DeleteFunc(slices.Clone(d.chunks), func(c uint32) bool { return among(holes, c) })
		d.listed = slices.DeleteFunc(d.listed, func(x chunkBlocks) bool { return among(holes, x.chunk) })
	}
	return holes
}

// clear has the replica make holes of chunks, with this version. It returns the chunks that have to be compared
// instead. After an error these are all the rest, and comparing them meets the cause.
func (s *resync) clear(holes []uint32, version vol.Seq) (left []uint32) {
	head := binary.LittleEndian.AppendUint64(wire.Begin(nil), uint64(version))
	for len(holes) > 0 {
		some := holes[:min(len(holes), clearChunks)]
		rep, err := s.callBulk(wire.Clear, head, appendChunks(some, wire.MaxData))
		if err != nil {
			break
		}
		cleared, _ := parseChunks(rep.Data, 0)
		for _, chunk := range some {
			if !among(cleared, chunk) {
				left = append(left, chunk)
			} else if s.rest != nil {
				s.rest.done(chunk)
			}
		}
		s.advance(int64(len(some)) * blockSize)
		holes = holes[len(some):]
	}
	s.advance(int64(len(holes)) * blockSize)
	return append(left, holes...)
}

// clear makes holes of chunks, and returns the list of them. The owner has seen the holes without a lock, so a chunk
// that the live stream has changed is left out (Y13). In M3 there is no stream.
func (f *filling) clear(c Copy, meta, data []byte) (cleared []byte, err error) {
	chunks, err := parseChunks(data, 0)
	if err != nil || len(meta) != 8 || len(chunks) > clearChunks {
		return nil, wire.ErrFrame
	}
	version, live, blocks := vol.Seq(binary.LittleEndian.Uint64(meta)), c.Meta().Inconsistent, c.Blocks()
	chunks = union(chunks, nil, blocks)
	for {
		asked := len(chunks)
		err := f.aside.store(f.ctx, f.clearWorks(chunks, blocks, version), func() bool {
			if live {
				chunks = f.missed.untouched(chunks)
			}
			return len(chunks) == asked
		})
		if len(chunks) == asked {
			return appendChunks(chunks, wire.MaxData), err
		}
	}
}

// clearWorks builds an operation for each run of chunks, in a copy of so many blocks.
func (f *filling) clearWorks(chunks []uint32, blocks uint64, version vol.Seq) (works []*work) {
	for _, chunk := range chunks {
		start, end := chunkRange(chunk, blocks)
		if n := len(works); n > 0 && start != lsfs.AnnexStart {
			if op := &works[n-1].op; op.Start+vol.BlockNo(op.Count) == start {
				op.Count += uint32(end - start)
				continue
			}
		}
		w := f.aside.work(f.id, version, start, int(end-start))
		w.op.Kind = lsfs.OpClear
		works = append(works, w)
	}
	return works
}
