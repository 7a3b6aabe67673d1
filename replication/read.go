package replication

import (
	"context"

	"github.com/twinsan/twinsan/lsfs"
)

// TryRead serves a read from memory (see the device server's Volume). If a write is in flight on the
// range it returns false, and the caller uses Submit: uncommitted data is never shown (R2). So the
// filter is checked before and after the copy, and the lease last (R1). Strict reads need a
// confirmation instead (R3), so TryRead returns false for them.
func (v *Volume) TryRead(off uint64, dst []byte) bool {
	if !v.active.Load() || v.policy.asks(v.lease.Load()) {
		return false
	}
	return v.fetchWarm(off, dst) && v.mayServe()
}

// fetchWarm reads from memory, unless a write is in flight on the range (R2).
func (v *Volume) fetchWarm(off uint64, dst []byte) bool {
	start, end := blockRange(off, uint64(len(dst)))
	c := v.copy.replica.Load()
	return c != nil && v.locks.clear(start, end) && c.TryRead(off, dst) && v.locks.clear(start, end)
}

// readWarm is TryRead for reads that other nodes have to confirm. On false nothing has happened.
func (v *Volume) readWarm(r *Request) bool {
	term := v.reignNow()
	if !v.fetchWarm(r.Off, r.Data) {
		return false
	}
	v.mu.Lock()
	err := v.recheck(r)
	v.mu.Unlock()
	if err != nil {
		return false
	}
	v.vouch(term, r)
	return true
}

// readSlow reads with I/O, under a shared lock: writes in flight on the range commit first, later ones
// wait (R2).
func (v *Volume) readSlow(r *Request) {
	start, end := r.blocks()
	h := &hold{start: start, end: end}
	if v.owner.sample.read.Load() && v.owner.sample.read.CompareAndSwap(true, false) {
		defer v.node.sampled(&v.node.throttle.read, v.node.now(), ordinary)
	}
	err := v.lock(h, r, nil)
	if err == nil {
		if r.Op == OpExtents {
			err = extents(v.node.ctx, v.localCopy(), h, r)
		} else {
			err = v.owner.mender.fetch(r.Off, r.Data)
		}
		v.unlockRange(h)
	}
	if err == nil {
		v.vouch(h.term, r) // R1, R3
		v.node.sendQueued()
	} else {
		v.node.answer(r, err)
	}
	v.node.sendAnswers()
}

// extents lists the mapped and unmapped runs of h's range, cut to r's ends.
func extents(ctx context.Context, c Copy, h *hold, r *Request) error {
	if c == nil {
		return errElsewhere
	}
	runs, err := c.Extents(ctx, h.start, h.end, make([]lsfs.Extent, 0, cap(r.Extents)))
	if err != nil {
		return orElsewhere(err)
	}
	r.Extents = r.Extents[:0]
	off, end, at := r.Off, r.Off+r.Len, uint64(h.start)
	for _, x := range runs {
		at += x.Blocks
		n := min(at*blockSize, end) - off
		r.Extents = append(r.Extents, Extent{Bytes: n, Mapped: x.Mapped})
		off += n
	}
	return nil
}
