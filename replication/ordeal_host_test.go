//go:build simruntime

package replication

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// host is an initiator of an ordeal, with one request at a time and a path to each node.
type host struct {
	*ordeal
	r *rand.Rand
}

var errNoAnswer = errors.New("the process has died")

// run sends requests in bursts. The bursts of all hosts begin together, so that they meet in the nodes.
func (h *host) run() {
	const beat = 500 * time.Millisecond
	for !h.calm.Load() && pause(h.ctx, beat-time.Since(h.began)%beat) {
		for range h.r.IntN(1 + 24/h.hosts) {
			h.step()
			h.steps.Add(1)
		}
	}
}

// fill writes new data in order, which keeps the pools full.
func (h *host) fill() {
	for at := 0; !h.calm.Load() && h.sleep(h.r, time.Second); at += chunkBytes {
		for range 2 {
			all := h.someArea(false)
			h.write(claim{all.area, at % all.n, chunkBytes})
		}
	}
}

func (h *host) step() {
	switch k := h.r.IntN(20); {
	case k < 11:
		h.write(h.someSectors())
	case k < 13:
		h.unmap(h.someSectors())
	case k < 16:
		h.clone()
	case k < 18:
		h.compare(h.someSectors())
	case k < 19:
		h.compareExtents(h.someSectors())
	default:
		h.compare(h.someBlocks(h.someArea(true)))
	}
}

// someArea returns all of a volume, or of its annex.
func (h *host) someArea(annex bool) claim {
	var list []claim
	for a, c := range h.model.images() {
		if a.vol == c.of && a.annex == annex {
			list = append(list, claim{a, 0, len(c.data)})
		}
	}
	return list[h.r.IntN(len(list))]
}

// someBlocks returns a range of whole blocks in an area. The longest are a page of the map, which clones then share.
func (h *host) someBlocks(all claim) claim {
	const leaf = leafBlocks * blockSize
	a, size := all.area, all.n
	if h.r.IntN(12) == 0 {
		return claim{a, h.r.IntN(size/leaf) * leaf, leaf}
	}
	off := h.r.IntN(size/blockSize) * blockSize
	return claim{a, off, min((1+h.r.IntN(2<<h.r.IntN(8)))*blockSize, size-off)}
}

// someSectors returns a range of a volume. Short ones are close together, so that hosts share blocks.
func (h *host) someSectors() claim {
	c := h.someBlocks(h.someArea(false))
	switch h.r.IntN(6) {
	case 0:
		c.off, c.n = h.r.IntN(64)*sectorSize, (1+h.r.IntN(12))*sectorSize
	case 1:
		skip := h.r.IntN(4) * sectorSize
		c.off, c.n = c.off+skip, c.n-skip-h.r.IntN(4)*sectorSize
	}
	return c
}

// with calls f while no other actor uses the ranges, unless a volume is deleted before.
func (h *host) with(f func(), list ...claim) {
	free, release := h.model.claim(list...)
	defer release()
	for !free() {
		if !pause(h.ctx, 20*time.Millisecond) {
			return
		}
	}
	if !slices.ContainsFunc(list, func(c claim) bool { return h.model.at(c.area) == nil }) {
		f()
	}
}

// fresh returns content for n bytes: blocks that are new, that other ranges have too, that compress, and zeros.
func (h *host) fresh(n int) *content {
	c := newContent(0, n)
	lab.Fill(h.r, c.data)
	kind := h.r.IntN(8)
	for block := range slices.Chunk(c.data, blockSize) {
		switch {
		case kind == 0 || kind == 1 && h.r.IntN(2) == 0:
			copy(block, sharedBlocks[h.r.IntN(len(sharedBlocks)/blockSize)*blockSize:])
		case kind == 2:
			copy(block[len(block)/2:], block[:len(block)/2])
		case kind == 3 && h.r.IntN(4) == 0:
			clear(block)
		}
	}
	return c
}

var sharedBlocks = pattern(1, 200*blockSize)

func (h *host) write(c claim) {
	c.n = min(c.n, chunkBytes)
	h.with(func() { h.bring(c) }, c)
}

// bring changes a claimed range by one of the requests that bring data.
func (h *host) bring(c claim) {
	old, next := h.model.at(c.area).part(c.off, c.n), h.fresh(c.n)
	r := Request{Op: OpWrite, Data: bytes.Clone(next.data), FUA: h.r.IntN(4) == 0}
	switch k := h.r.IntN(12); {
	case k == 0:
		r.Op, r.Data = OpWriteSame, r.Data[:sectorSize]
		next.data = bytes.Repeat(r.Data, c.n/sectorSize)
	case c.n > 128<<10 || slices.Contains(old.unknown, true):
	case k == 1:
		r.Atomic = true
	case k == 2:
		r.Op, r.Data = OpCompareAndWrite, slices.Concat(old.data, next.data)
	case k == 3:
		r.Op = OpOrWrite
		for i, b := range old.data {
			next.data[i] |= b
		}
	}
	h.change(c, r, next)
}

func (h *host) unmap(c claim) {
	if h.lead > 0 && h.r.IntN(8) == 0 {
		c.off = 0
	}
	h.with(func() { h.change(c, Request{Op: OpUnmap}, newContent(0, c.n)) }, c)
}

// clone copies blocks between volumes and annexes.
func (h *host) clone() {
	from, all := h.someBlocks(h.someArea(h.r.IntN(4) == 0)), h.someArea(h.r.IntN(3) == 0)
	to := h.someBlocks(all)
	if to.n = from.n; to.n == leafBlocks*blockSize {
		to.off -= to.off % to.n
	}
	to.off = min(to.off, all.n-to.n)
	r := Request{Op: OpClone, Source: from.vol, SourceOff: h.base(from.area) + uint64(from.off)}
	h.with(func() { h.change(to, r, h.model.at(from.area).part(from.off, from.n)) }, from, to)
}

// change sends a request that gives a claimed range the content next. If it has no clear outcome, the host repeats it
// or looks at the range.
func (h *host) change(c claim, r Request, next *content) {
	r.Off, r.Len = h.base(c.area)+uint64(c.off), uint64(c.n)
	if r.Op == OpUnmap && r.Off == h.lead { // with the holes before it, as fstrim does (W8)
		r.Off, r.Len = 0, h.lead+r.Len
	}
	err := h.send(c, &r)
	if err == ErrNoClone {
		return
	}
	again := h.r.IntN(2) == 0 && r.Op != OpCompareAndWrite && r.Op != OpClone
	for tries := 0; again && passing(err) && tries < 100 && h.sleep(h.r, 200*time.Millisecond); tries++ {
		err = h.send(c, &r)
	}
	switch {
	case err == nil:
		h.model.at(c.area).set(c.off, next)
	case passing(err), err == ErrNoSpace && h.mayLackRoom(c.area), err == ErrMedium && h.mayLose():
		h.look(c, next)
	default:
		h.failf("operation %d of %v: %v", r.Op, c, err)
	}
}

// passing returns true if an initiator repeats a request after this error.
func passing(err error) bool { return err == ErrBusy || err == ErrUnavailable || err == errNoAnswer }

// send sends a request through some node. If it succeeds, r has its results.
func (h *host) send(c claim, r *Request) error {
	running := h.running()
	if len(running) == 0 || h.ctx.Err() != nil {
		return ErrUnavailable
	}
	p := running[h.r.IntN(len(running))]
	v := p.Volume(c.vol)
	if v == nil || v.SizeBytes() < h.lead+uint64(len(h.model.at(area{vol: c.vol}).data)) {
		return ErrBusy
	}
	sent := *r // a process that has died may still use it
	sent.Data, sent.Extents = bytes.Clone(r.Data), make([]Extent, 0, cap(r.Extents))
	done := make(chan error, 1)
	sent.Done = func(*Request) {
		if p.alive() {
			done <- sent.Err
		}
	}
	h.logf("operation %d of %v (source %d at %#x) through node %d", r.Op, c, r.Source, r.SourceOff, p.self)
	v.Submit(&sent)
	p.Kick()
	err := errNoAnswer
	select {
	case err = <-done:
		if err == nil {
			r.Data, r.Extents, r.State, r.Value = sent.Data, sent.Extents, sent.State, sent.Value
		}
	case <-p.dead:
		pause(h.ctx, 2*time.Second) // until requests that it has forwarded have expired (Z1, Z3)
	case <-time.After(2 * time.Minute):
		h.failf("operation %d of %v through node %d has no answer", r.Op, c, p.self)
	case <-h.ctx.Done():
	}
	h.logf("operation %d of %v: %v", r.Op, c, err)
	return err
}

// persist calls f until it returns an error that does not pass.
func (h *host) persist(what any, f func() error) error {
	err := f()
	for end := time.Now().Add(10 * time.Minute); passing(err) && h.sleep(h.r, time.Second); err = f() {
		if time.Now().After(end) {
			h.giveUp(fmt.Sprintf("%v: %v, for ten minutes", what, err))
		}
	}
	return err
}

// read yields the parts of a claimed range with their content, or with nil if that is lost.
func (h *host) read(c claim, yield func(off, n int, got []byte)) {
	for off := c.off; off < c.off+c.n; off += chunkBytes {
		part := claim{c.area, off, min(chunkBytes, c.off+c.n-off)}
		r := Request{Op: OpRead, Off: h.base(c.area) + uint64(off), Len: uint64(part.n), Data: make([]byte, part.n)}
		switch err := h.persist(part, func() error { return h.send(part, &r) }); {
		case err == nil:
			yield(off, part.n, r.Data)
		case err == ErrMedium && h.mayLose():
			yield(off, part.n, nil)
		default:
			h.failf("read of %v: %v", part, err)
		}
	}
}

func (h *host) compare(c claim) { h.with(func() { h.look(c, nil) }, c) }

// compareExtents asks which parts of a range are mapped. A host that copies a volume leaves the others out.
func (h *host) compareExtents(c claim) {
	h.with(func() {
		r := Request{Op: OpExtents, Off: h.lead + uint64(c.off), Len: uint64(c.n),
			Extents: make([]Extent, 0, 1+h.r.IntN(8))}
		err := h.persist(c, func() error { return h.send(c, &r) })
		if err != nil && !(err == ErrMedium && (h.rot || h.mayLose())) {
			h.failf("extents of %v: %v", c, err)
		}
		at := c.off
		for _, x := range r.Extents {
			if !x.Mapped && h.model.at(c.area).differs(at, make([]byte, x.Bytes)) >= 0 {
				h.failf("%v has data in the unmapped extent %#x+%#x", c, at, x.Bytes)
			}
			at += int(x.Bytes)
		}
	}, c)
}

// reserve changes the ordered state of the first two volumes (C2), also where pools are full. A change without a clear
// outcome may have taken effect or not.
func (h *host) reserve() {
	var values [2][][]byte // that may be in force
	for !h.calm.Load() && h.sleep(h.r, 2*time.Second) {
		i := h.r.IntN(len(values))
		c, r := claim{area: area{vol: vol.ID(1 + i)}}, Request{Op: OpReadState}
		if err := h.persist(c, func() error { return h.send(c, &r) }); err != nil {
			h.failf("ordered state of %v: %v", c, err)
		}
		if values[i] != nil && !slices.ContainsFunc(values[i], func(v []byte) bool { return bytes.Equal(v, r.Value) }) {
			h.failf("%v has the ordered state %v, which is not the newest", c, r.State)
		}
		next := pattern(h.r.Uint64(), StateBytesMax>>h.r.IntN(13))
		switch err := h.send(c, &Request{Op: OpState, State: r.State, Data: next}); {
		case err == nil:
			values[i] = [][]byte{next}
		case passing(err), err == ErrStateMoved && len(values[i]) > 1:
			values[i] = append(values[i], r.Value, next)
		case err == ErrNoSpace && h.mayLackRoom(c.area):
		default:
			h.failf("change of the ordered state of %v: %v", c, err)
		}
	}
}

// look reads a claimed range. Each sector must have the content of the model, or that of next, which a request without
// an answer has brought. It keeps that content from then on.
func (h *host) look(c claim, next *content) {
	m := h.model.at(c.area)
	h.read(c, func(off, n int, got []byte) {
		for at := 0; at < n; at += sectorSize {
			unknown := &m.unknown[(off+at)/sectorSize]
			if got == nil {
				*unknown = *unknown || next != nil
				continue
			}
			sector := got[at:][:sectorSize]
			if m.differs(off+at, sector) >= 0 && (next == nil || next.differs(off+at-c.off, sector) >= 0) {
				h.failf("%v differs at %#x: it begins with %x, not %x", c, off+at, sector[:8], m.data[off+at:][:8])
				return
			}
			*unknown = false
			copy(m.data[off+at:], sector)
		}
	})
}
