package replication

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// wholeMax bounds the data of one operation that must not be divided: AtomicBytesMax in any pool of at
// least 512 MiB. It is less in the tiny pools of demonstrations, whose segments are small and stay
// small when the pool grows.
func (n *Node) wholeMax() int {
	r := n.pool.Room()
	return max(partBytes, int(min(r.Usable/400, r.Whole, AtomicBytesMax+2*blockSize)))
}

// writer turns data from hosts into operations and has them sequenced.
type writer struct {
	node   workshop
	works  *workPool
	policy *policy
	space  *space
	of     sequencing

	stored oldContent
	inRAM  oldContent // fails with errWouldBlock in place of waiting
}

// workshop is what a writer needs of the node.
type workshop interface {
	spawn(f func())
	reduce(w *work, start vol.BlockNo, data []byte, dup, compress bool)
	unpin(w *work)
	wholeMax() int
	freeRoom() uint64
	Kick()
	// answer completes a request that got no number, or passes it on to the owner.
	answer(r *Request, err error)
	// sendAnswers sends the answers of a batch of completed requests.
	sendAnswers()
}

// sequencing is what a writer needs of the volume.
type sequencing interface {
	lock(h *hold, r *Request, done <-chan struct{}) error
	tryLock(h *hold, r *Request) bool
	unlockRange(h *hold)
	letGo(h *hold)
	fillEdges(h *hold, blocks []byte) (stored edges)
	sequenceHeld(w *work, blocks []byte) error
	// enqueue sequences an operation when its range is free. It returns false, without effect, if this node may not
	// execute the operation.
	enqueue(w *work) bool
	// execute sequences an operation inside a locked range and returns when it has committed.
	execute(w *work, h *hold) (vol.OpID, error)
}

// submit is the write path: reduce, lock, sequence. It does not block, and a write of one part
// allocates nothing. It also takes a COMPARE AND WRITE or ORWRITE of one part.
func (x *writer) submit(r *Request) {
	switch {
	case r.blockBytes() <= partBytes:
		x.part(r.Off, r.Data, r, r, nil)
		return
	case r.Atomic && r.blockBytes() > x.node.wholeMax():
		endRequest(r, ErrNoSpace)
		return
	case r.Atomic: // one operation of the log, so it takes effect as a whole or not at all
		ownData(r)
		x.node.spawn(func() { // reduction takes some 5 ms of CPU time per MiB
			x.part(r.Off, r.Data, r, r, nil)
			x.node.Kick()
			x.node.sendAnswers()
		})
		return
	}
	ownData(r) // another attempt may begin after Submit has returned
	list := divide(r.Off, r.Data)
	whole := &parts{r: r, node: x.node}
	whole.left.Store(int32(len(list)))
	// Reduction takes some 5 ms of CPU time per MiB, so the parts are spread over the cores, and the
	// caller continues to receive.
	n, off := x.node, r.Off
	for _, part := range list {
		at := off
		n.spawn(func() {
			x.part(at, part, r, nil, whole.done)
			n.Kick()
			n.sendAnswers()
		})
		off += uint64(len(part))
	}
}

// divide cuts a long write into parts of about the same length. An edge is a part of its own, so that the others need
// no old content.
func divide(off uint64, data []byte) [][]byte {
	head, tail := int(-off%blockSize), int((off+uint64(len(data)))%blockSize)
	body := data[head : len(data)-tail]
	count := (len(body) + partBytes - 1) / partBytes
	list := make([][]byte, 0, count+2)
	if head > 0 {
		list = append(list, data[:head])
	}
	list = slices.AppendSeq(list, slices.Chunk(body, (len(body)/count+blockSize-1)&^(blockSize-1)))
	if tail > 0 {
		list = append(list, data[len(data)-tail:])
	}
	return list
}

// parts collects the results of the parts of one long write. If some parts took effect here, the whole
// write may still be repeated on another node, as the initiator would do: every 4 KiB block gets only
// the request's own data.
type parts struct {
	r    *Request
	node workshop
	left atomic.Int32
	good atomic.Bool // a part has taken effect
	err  atomic.Pointer[error]
}

func (p *parts) done(err error) {
	if err != nil {
		p.err.CompareAndSwap(nil, &err)
	} else {
		p.good.Store(true)
	}
	if p.left.Add(-1) > 0 {
		return
	}
	p.r.begun = p.r.begun || p.good.Load()
	switch e := p.err.Load(); {
	case e == nil:
		endRequest(p.r, nil)
	case p.r.refusal != nil && p.r.refusal != errMoved && p.r.begun:
		endRequest(p.r, ErrUnavailable) // a refusal would mean that nothing took effect, but a part did
	default:
		p.node.answer(p.r, *e)
	}
}

// part writes data that fits one operation, and completes r or calls then. ask is the request that the data is part of.
func (x *writer) part(off uint64, data []byte, ask, r *Request, then func(error)) {
	n := min(uint64(len(data)), ask.span()) // half of the data of COMPARE AND WRITE is compared
	h := hold{exclusive: true}
	if h.start, h.end = blockRange(off, n); ask.Op == OpWrite {
		h.edges = edgesOf(off, n)
	}
	w := x.works.get(h.bytes() + blockSize)
	if w == nil {
		x.endPart(r, then, ErrBusy)
		return
	}
	w.ask, w.req, w.then = ask, r, then
	if h.edges.count > 0 || ask.Op != OpWrite {
		w.hold = h
		x.rewrite(w, off, data)
		return
	}
	if !ask.Borrowed {
		w.plain = data
	}
	if err := x.makeWrite(w, h.start, data); err != nil {
		x.refuse(w, err)
	} else if !x.of.enqueue(w) {
		x.refuse(w, errElsewhere)
	}
}

// makeWrite makes w a write of whole blocks. It returns ErrNoSpace if the pools have no room for them.
func (x *writer) makeWrite(w *work, start vol.BlockNo, data []byte) error {
	x.node.reduce(w, start, data, x.policy.shares(), x.policy.compress.Load())
	if !x.space.hasRoom(w) {
		return ErrNoSpace
	}
	return nil
}

// refuse frees the work of a part that gets no number, and ends the part.
func (x *writer) refuse(w *work, err error) {
	r, then := w.req, w.then
	x.node.unpin(w)
	x.works.put(w)
	x.endPart(r, then, err)
}

func (x *writer) endPart(r *Request, then func(error), err error) {
	if r == nil {
		then(err)
	} else {
		x.node.answer(r, err)
	}
}

// modify reads, changes and writes one range under one lock (C1).
func (x *writer) modify(r *Request) error {
	first, last := r.blocks()
	h := &hold{start: first, end: last, exclusive: true}
	if err := x.of.lock(h, r, nil); err != nil {
		return err
	}
	defer x.of.unlockRange(h)
	e := edit{x, &x.stored, h}
	switch r.Op {
	case OpUnmap:
		return e.unmap(r.Off, r.Len)
	case OpWriteSame:
		return e.writeSame(r)
	case OpCompareAndWrite, OpOrWrite:
		return e.merge(r, r.Op == OpCompareAndWrite && h.bytes() <= x.node.wholeMax())
	}
	panic("REQUEST: no such operation") // valid has checked the operation
}

// write commits whole blocks inside a locked range; whole asks for one operation.
func (x *writer) write(h *hold, start vol.BlockNo, data []byte, whole bool) error {
	size := partBytes
	if whole {
		if size = len(data); size > x.node.wholeMax() {
			return ErrNoSpace
		}
	}
	for len(data) > 0 {
		part := data[:min(len(data), size)]
		w := x.works.get(len(part) + blockSize)
		if w == nil {
			return ErrBusy
		}
		w.op.Warm = len(part) <= warmBytes
		if err := x.makeWrite(w, start, part); err != nil {
			x.node.unpin(w)
			x.works.put(w)
			return err
		}
		if _, err := x.of.execute(w, h); err != nil {
			return err
		}
		start += vol.BlockNo(len(part) / blockSize)
		data = data[len(part):]
	}
	return nil
}

// clear commits an unmap of up to count whole blocks inside a locked range, and returns their number.
func (x *writer) clear(h *hold, start vol.BlockNo, count uint32) (uint32, error) {
	if count = x.space.unmapPart(start, count); !x.space.mayUnmap(start, count) {
		return 0, ErrNoSpace
	}
	w := x.works.get(0)
	if w == nil {
		return 0, ErrBusy
	}
	w.op.Kind, w.op.Start, w.op.Count = lsfs.OpUnmap, start, count
	_, err := x.of.execute(w, h)
	return count, err
}

// holes returns the known holes among the chunks of a locked range.
func (x *writer) holes(h *hold) vol.Chunks { return x.space.holes(h.start, h.end) }

// reduce turns data, whole blocks, into w's operation. Zero blocks need no data, blocks that the pool
// has become references (pinned), and the others are compressed into w.buf. That has room for data and one
// more block. After that w does not refer to data, except by w.plain.
func (n *Node) reduce(w *work, start vol.BlockNo, data []byte, dup, compress bool) {
	d := n.reducers.get()
	defer n.reducers.put(d)
	w.op.Kind, w.op.Start, w.op.Count = lsfs.OpWrite, start, uint32(len(data)/dedup.BlockSize)
	for references := 0; len(data) > 0; {
		group := data[:min(len(data), dedup.GroupBlocks*dedup.BlockSize)]
		data = data[len(group):]
		d.Fingerprints(&w.fps, group)
		if dup && len(group) > dedup.BlockSize {
			n.pool.ForeseePins(w.fps[:len(group)/dedup.BlockSize])
		}
		for i := 0; len(group) > 0; i, group = i+1, group[dedup.BlockSize:] {
			block := group[:dedup.BlockSize]
			b := dedup.Block{Fingerprint: w.fps[i]}
			var pinned lsfs.BID
			if b.Fingerprint != (dedup.Fingerprint{}) { // the zero fingerprint means a block of zeros
				held := false
				if dup {
					pinned, held = n.pool.Pin(&w.fps[i])
				}
				if held {
					b.Encoding = dedup.Raw // by reference: the entry of the block identity has the real encoding
					w.keepReferred(references, block)
					references++
				} else {
					from := len(w.buf)
					b.Encoding, w.buf = d.Encode(w.buf, block, compress)
					b.Data = w.buf[from:len(w.buf):len(w.buf)]
					b.Sum = dedup.Sum(b.Data)
				}
			}
			w.op.Blocks = append(w.op.Blocks, b)
			w.op.Pinned = append(w.op.Pinned, pinned)
		}
	}
}

func (n *Node) unpin(w *work) { w.unpin(n.pool) }

// reducers has the Reducers for goroutines that reduce data.
type reducers struct {
	key  dedup.Key
	pool sync.Pool
}

func (r *reducers) get() *dedup.Reducer {
	if d, ok := r.pool.Get().(*dedup.Reducer); ok {
		return d
	}
	return dedup.NewReducer(r.key)
}

// fingerprint returns the fingerprint of a block's content.
func (r *reducers) fingerprint(plain []byte) dedup.Fingerprint {
	d := r.get()
	defer r.put(d)
	return d.Fingerprint(plain)
}

func (r *reducers) put(d *dedup.Reducer) { r.pool.Put(d) }
