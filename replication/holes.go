package replication

import (
	"encoding/binary"
	"iter"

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
// instead. After an error these are all the rest, and comparing them meets the cause. live: hosts are served, so the
// calls give way to them.
func (s *resync) clear(holes vol.Chunks, version vol.Seq, live bool) (left vol.Chunks) {
	var empty vol.Chunks
	if holes.Count() > clearChunks {
		empty = holesAt(s.ctx, s.link, s.v.id, holes)
	}
	filled := holes.Without(empty)
	calls := filled.Parts(clearChunks)
	if live {
		calls = s.inSteps(calls)
	}
	left = s.clearBy(calls, filled, version, live)
	return left.Union(s.clearBy(empty.Parts(clearEmptyChunks), empty, version, live))
}

// inSteps divides calls of clearChunks further while hosts write (Y6).
func (s *resync) inSteps(calls iter.Seq[vol.Chunks]) iter.Seq[vol.Chunks] {
	return func(yield func(vol.Chunks) bool) {
		for call := range calls {
			for step := range call.Parts(s.step(clearChunks)) {
				if !yield(step) {
					return
				}
			}
		}
	}
}

// clearBy is clear for holes that are divided into calls.
func (s *resync) clearBy(calls iter.Seq[vol.Chunks], holes vol.Chunks, version vol.Seq, live bool) (left vol.Chunks) {
	var equal vol.Chunks
	unasked := holes.Count()
	for some := range calls {
		cleared, err := s.clearSome(some, version, live)
		if err != nil {
			break
		}
		for chunk := range cleared.All() {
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

// clearSome makes one call, and returns the chunks that the replica has cleared.
func (s *resync) clearSome(chunks vol.Chunks, version vol.Seq, live bool) (vol.Chunks, error) {
	if live {
		leave, err := s.lane.enter(s.ctx, 0)
		if err != nil {
			return nil, err
		}
		defer leave()
	}
	head := binary.LittleEndian.AppendUint64(wire.Begin(nil), uint64(version))
	rep, err := s.callBulk(wire.Clear, head, appendChunks(chunks, wire.MaxData))
	if err != nil {
		return nil, err
	}
	cleared, _ := parseChunks(rep.Data, 0)
	return cleared.Within(chunks), nil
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
