package replication

import (
	"bytes"
	"crypto/sha256"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// A replica repeats the clones that it has missed, from its own copies of their sources (Y17). A source may have
// changed since, so a cloned chunk counts only if its digest matches the owner's. This file has both sides.

const (
	// recloneChunks bounds the chunks of one call.
	recloneChunks = lsfs.ClonedBlocksMax / wire.ChunkBlocks
	// recloneWork is the progress for a chunk that is cloned: it takes a small part of the time of a comparison.
	recloneWork = chunkBytes / 16
	// reclonesAtOnce calls let both nodes read the metadata for their digests at the same time. The stream may wait
	// behind each of them.
	reclonesAtOnce = 4
)

// Reclone lets resyncs have clones repeated. It is called once all nodes know that call, and its record in the log.
func (n *Node) Reclone() { n.reclone.Store(true) }

// takeClones removes the chunks that the replica can clone from a difference, and returns their clones. from is the
// common point. The chunks that the replica has changed since then, theirs, stay: they may be right already.
func (s *resync) takeClones(d *difference, from vol.Seq, theirs vol.Chunks) (clones cloneList) {
	v := s.v
	if !v.node.reclone.Load() {
		return nil
	}
	var missed cloneList
	v.mu.Lock()
	if a := v.missed.away[s.peer]; a != nil {
		missed = slices.Clone(a.clones)
	}
	v.mu.Unlock()
	if p := v.parent(); p != nil && from == 0 {
		clones.add(*p)
	}
	for _, r := range missed {
		clones.add(r)
	}
	if len(clones) == 0 {
		return nil
	}
	clones = clones.within(d.all().Without(theirs))
	d.remove(clones.chunks())
	return clones
}

// reclone has the replica repeat clones of whole chunks. It returns the chunks that have to be compared instead. If a
// call fails, these include its chunks, and comparing them meets the cause.
func (s *resync) reclone(c Copy, clones cloneList) (left vol.Chunks) {
	var calls errgroup.Group
	calls.SetLimit(reclonesAtOnce)
	for _, r := range clones {
		for at := r.start; at < r.end; {
			// Calls end at multiples of their length, so that none divides a leaf of the map.
			length := vol.BlockNo(s.step(recloneChunks)) * wire.ChunkBlocks
			call := r.part(at, at-at%length+length)
			at = call.end
			calls.Go(func() error {
				s.recloneRun(c, call)
				s.advance(int64((call.end-call.start)/wire.ChunkBlocks) * recloneWork)
				return nil
			})
		}
	}
	_ = calls.Wait()
	return clones.chunks().Without(s.rest.equal)
}

// recloneRun makes one call, and marks the chunks with the right digest as done. Neither side needs a lock for its
// digests: a block that changes meanwhile comes by the stream, behind the clone (Y17).
func (s *resync) recloneRun(c Copy, r cloneRun) {
	leave, err := s.lane.enter(s.ctx, 0)
	if err != nil {
		return
	}
	defer leave()
	asked := r.chunks()
	b := wire.RecloneBody{Version: s.mirrored, First: asked.First, Count: asked.End - asked.First, Source: r.source,
		SourceStart: r.from}
	ours, err := digestsOf(s.ctx, c, c.Blocks(), b.First, b.Count)
	if err != nil || len(ours) != int(b.Count)*sha256.Size {
		return
	}
	rep, err := s.callBulk(wire.Reclone, wire.AppendReclone(wire.Begin(nil), &b), nil)
	if err != nil || len(rep.Meta) != len(ours) {
		return
	}
	cloned, _ := parseChunks(rep.Data, 0)
	for chunk := range cloned.Within(vol.Chunks{asked}).All() {
		at := (chunk - b.First) * sha256.Size
		if bytes.Equal(rep.Meta[at:][:sha256.Size], ours[at:][:sha256.Size]) {
			s.rest.done(chunk)
		}
	}
}

// reclone serves the owner's call. It skips the chunks that the live stream has changed (Y17). It returns the digests
// of all requested chunks and the list of the cloned ones, or nothing if this node lacks the source or the room.
func (f *filling) reclone(c Copy, meta []byte) (digests, cloned []byte, err error) {
	b, err := wire.DecodeReclone(meta)
	if err != nil {
		return nil, nil, err
	}
	all := cloneRun{vol.BlockNo(b.First) * wire.ChunkBlocks, vol.BlockNo(b.First+b.Count) * wire.ChunkBlocks, b.Source,
		b.SourceStart}
	lacks := f.pool.Copy(b.Source) == nil && f.pool.Snapshot(b.Source) == nil
	if lacks || !c.AdmitClone(all.start, all.source, all.from, uint32(all.end-all.start)) {
		return nil, nil, nil
	}
	chunks, err := f.replace(vol.Chunks{all.chunks()}, true, func(chunks vol.Chunks) (works []*work) {
		for _, r := range (cloneList{all}).within(chunks) {
			w := f.aside.work(f.id, b.Version, r.start, int(r.end-r.start))
			w.op.Kind, w.op.Source, w.op.SourceStart = lsfs.OpReclone, r.source, r.from
			works = append(works, w)
		}
		return works
	})
	if err == nil {
		digests, err = digestsOf(f.ctx, c, c.Blocks(), b.First, b.Count)
	}
	return digests, appendChunks(chunks, wire.MaxData), err
}
