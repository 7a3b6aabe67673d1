package replication

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// servedRequest is a forwarded request at the owner.
type servedRequest struct {
	req  Request
	node *Node
	l    *link.Link
	h    wire.Header
	buf  []byte
}

func newServed() any {
	s := &servedRequest{}
	s.req.Done = s.done
	return s
}

// serveForward executes a request that another node's initiator made.
func (n *Node) serveForward(l *link.Link, h wire.Header, meta, data []byte) error {
	b, err := wire.DecodeForward(meta)
	if err != nil {
		return err
	}
	if dedup.Sum(data) != b.Sum { // CHECKED
		return fmt.Errorf("%w: data of a forwarded request does not match its sum", wire.ErrFrame)
	}
	done := n.forwards.pool.Get().(*servedRequest)
	fn := done.req.Done
	*done = servedRequest{node: n, l: l, h: h, buf: done.buf[:0]}
	r := &done.req
	*r = Request{
		Op: RequestOp(b.Op), FUA: b.FUA, Atomic: b.Atomic, Off: b.Off, Len: b.Len, Data: data, Done: fn,
		State: b.State, Source: vol.ID(b.Source), SourceOff: b.SourceOff, elsewhere: refuseServed,
		Abandoned: l.Over(), // once there is another link its initiator may be told to repeat it (Z1)
	}
	if b.Stated {
		r.Recheck = refuseMoved
	}
	v := n.Volume(vol.ID(h.Volume))
	if v == nil {
		// Either the volume was deleted, and the sender will learn of it as well, or it is new and
		// unknown here; then ErrDeleted would be wrong.
		r.Err = ErrBusy
		done.done(r)
		return nil
	}
	ok := done.prepare(v, &b, data)
	if end := r.Off + r.span(); !ok && r.Off < AnnexOff && v.size.Load() < end {
		r.Err = ErrBusy // the sender learned before this node that the volume has grown
		done.done(r)
		return nil
	}
	if !ok {
		return fmt.Errorf("%w: forwarded request %d at %d for %d with %d bytes of data", wire.ErrFrame, b.Op, b.Off,
			b.Len, len(data))
	}
	v.mu.Lock()
	current := v.serves() && vol.Epoch(h.Epoch) == v.g.Record().Epoch
	r.served, r.by, r.term, r.until = true, l, v.term, Instant(b.Stamp).After(n.timing.Fresh)
	v.mu.Unlock()
	current = current && !r.tooOld(v.node.now)
	if !current { // Z2: accepted in another reign
		refuseServed(r)
		return nil
	}
	if r.Op == OpRead && v.TryRead(r.Off, r.Data) {
		v.mu.Lock()
		err := v.recheck(r)
		v.mu.Unlock()
		if err == nil {
			done.done(r)
			return nil
		}
	}
	v.submitHere(r)
	return nil
}

// refuseServed is Request.elsewhere of a forwarded request: the sender has to decide again.
func refuseServed(r *Request) { endRequest(r, ErrBusy) }

// prepare gives a request from the wire its own memory, because data is valid only until serveForward
// returns. It returns false for an invalid request.
func (s *servedRequest) prepare(v *Volume, b *wire.ForwardBody, data []byte) bool {
	r := &s.req
	switch r.Op {
	case OpRead:
		if len(data) != 0 || b.Len > wire.MaxData {
			return false
		}
		if uint64(cap(s.buf)) < b.Len {
			s.buf = make([]byte, b.Len)
		}
		r.Data = s.buf[:b.Len]
	case OpWrite:
		r.Borrowed = true
	case OpExtents:
		if b.Limit == 0 || b.Limit > extentsMax {
			return false
		}
		r.Extents = make([]Extent, 0, b.Limit)
	default:
		s.buf = append(s.buf[:0], data...)
		r.Data = s.buf
	}
	return r.valid(v.size.Load())
}

// done queues the answer. The caller sends it after its batch.
func (s *servedRequest) done(r *Request) {
	if r.Err == ErrUnavailable && s.node.failed.Load() {
		return // no answer: the sender continues at the next owner, and no session is lost (M10)
	}
	res := wire.ForwardResult{Code: fwdLost, At: r.Miscompare, State: r.State}
	if r.Err == nil {
		res.Code = fwdGood
	} else if i := slices.Index(fwdErrors[1:], r.Err); i >= 0 && fwdErrors[1+i] != nil {
		res.Code = uint8(1 + i)
	}
	if r.begun && (res.Code == fwdBusy || res.Code == fwdMoved) {
		res.Code = fwdBegun
	}
	var data []byte
	switch {
	case r.Err == ErrMedium:
		res.At = r.Bad
	case r.Err != nil:
	case r.Op == OpRead:
		data = r.Data
	case r.Op == OpReadState:
		data = r.Value
	case r.Op == OpExtents:
		s.buf = s.buf[:0]
		for _, x := range r.Extents {
			s.buf = wire.AppendExtent(s.buf, x.Bytes, x.Mapped)
		}
		data = s.buf
	}
	res.Sum = dedup.Sum(data)
	if len(data) >= longBytes && s.l.Backlogged() {
		s.postpone(res, data)
	} else {
		s.answer(res, data)
	}
}

// postpone has a long answer wait for its turn on a full link, so that short ones and acknowledgements pass it (L7).
// BOUNDED: by the buffers of the sender's sessions.
func (s *servedRequest) postpone(res wire.ForwardResult, data []byte) {
	l := s.l
	s.node.spawn(func() {
		l.AfterBacklog(func() int { s.answer(res, data); return len(data) })
		l.Send()
	})
}

// answer queues the answer, and returns s to its pool.
func (s *servedRequest) answer(res wire.ForwardResult, data []byte) {
	h := s.h
	h.Type = wire.ForwardReply
	l := s.l
	out := l.Begin()
	at := len(out)
	out = wire.AppendForwardResult(wire.Begin(out), &res)
	metaLen := len(out) - at - wire.HeaderLen
	l.Queue(wire.End(append(out, data...), at, h, metaLen))
	if cap(s.buf) > 1<<20 {
		s.buf = nil
	}
	s.req.Data, s.req.Value, s.req.Extents = nil, nil, nil
	s.node.forwards.pool.Put(s)
}

// refuseMoved is the Recheck of a forwarded request: only the node that accepted the request can check
// it again.
func refuseMoved(*Request) error { return errMoved }
