package replication

import (
	"encoding/binary"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// A chunk that is a hole at the owner is neither compared nor sent: the replica clears it (Y13). This file has both
// sides.

const (
	// clearChunks bounds the chunks of one call if the replica may have data there. The stream waits behind the call,
	// so it is less than a host may unmap at once.
	clearChunks = 256
	// clearEmptyChunks is that bound for chunks that are holes at the replica too: they only get a version.
	clearEmptyChunks = 4096
)

// ClearHoles lets resyncs have holes cleared. It is called once all nodes know that call, and its record in the log.
func (n *Node) ClearHoles() { n.clearHoles.Store(true) }

// takeHoles removes the chunks that the replica can clear from a difference, and returns them: the holes in our copy.
// If the map cannot be read all chunks stay, and comparing these meets the cause.
func (s *resync) takeHoles(d *difference, c Copy) vol.Chunks {
	if !s.v.node.clearHoles.Load() {
		return nil
	}
	holes := holesOf(s.ctx, c, d.all())
	d.remove(holes)
	return holes
}

// clear has the replica make holes of chunks, with this version. It returns the chunks that have to be compared
// instead. After an error these are all the rest, and comparing them meets the cause.
func (s *resync) clear(holes vol.Chunks, version vol.Seq) (left vol.Chunks) {
	var empty vol.Chunks
	if holes.Count() > clearChunks {
		empty = holesAt(s.ctx, s.link, s.v.id, holes)
	}
	return s.clearBy(clearChunks, holes.Without(empty), version).Union(s.clearBy(clearEmptyChunks, empty, version))
}

// clearBy is clear with so many chunks in a call.
func (s *resync) clearBy(each uint32, holes vol.Chunks, version vol.Seq) (left vol.Chunks) {
	head := binary.LittleEndian.AppendUint64(wire.Begin(nil), uint64(version))
	var equal vol.Chunks
	unasked := holes.Count()
	for some := range holes.Parts(each) {
		rep, err := s.callBulk(wire.Clear, head, appendChunks(some, wire.MaxData))
		if err != nil {
			break
		}
		cleared, _ := parseChunks(rep.Data, 0)
		for chunk := range cleared.Within(some).All() {
			equal.Add(chunk, chunk+1)
			if s.rest != nil {
				s.rest.done(chunk)
			}
		}
		unasked -= some.Count()
		s.advance(int64(some.Count()) * blockSize)
	}
	s.advance(int64(unasked) * blockSize)
	return holes.Without(equal)
}

// clear makes holes of chunks, and returns the list of them. The owner has seen the holes without a lock, so a chunk
// that the live stream has changed is left out (Y13). In M3 there is no stream.
func (f *filling) clear(c Copy, meta, data []byte) (cleared []byte, err error) {
	chunks, err := parseChunks(data, 0)
	if err != nil || len(meta) != 8 || chunks.Count() > clearEmptyChunks {
		return nil, wire.ErrFrame
	}
	version, live, blocks := vol.Seq(binary.LittleEndian.Uint64(meta)), c.Meta().Inconsistent, c.Blocks()
	chunks, err = f.replace(existing(chunks, blocks), live, func(chunks vol.Chunks) []*work {
		return f.clearWorks(chunks, blocks, version)
	})
	return appendChunks(chunks, wire.MaxData), err
}

// clearWorks builds an operation for each run of chunks, in a copy of so many blocks.
func (f *filling) clearWorks(chunks vol.Chunks, blocks uint64, version vol.Seq) (works []*work) {
	for chunk := range chunks.All() {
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
