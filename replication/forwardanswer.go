package replication

import (
	"bytes"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// forwardDone completes a forwarded request with the owner's answer.
func (n *Node) forwardDone(h wire.Header, meta, data []byte) error {
	res, err := wire.DecodeForwardResult(meta)
	if err != nil {
		return err
	}
	f := &n.forwards
	f.mu.Lock()
	x, ok := f.removeLocked(h.Seq)
	f.mu.Unlock()
	if !ok {
		return nil
	}
	r := x.r
	if res.Sum != dedup.Sum(data) { // CHECKED
		endRequest(r, ErrUnavailable)
		return fmt.Errorf("%w: data of an answer does not match its sum", wire.ErrFrame)
	}
	switch res.Code {
	case fwdGood:
		if p := (*n.peers.Load())[x.l.Peer]; p != nil {
			p.served.Store(int64(n.now()))
		}
		from := r.State
		if err := takeResult(r, &res, data); err != nil {
			endRequest(r, ErrUnavailable)
			return err
		}
		if r.Op == OpState { // known here before the answer, even if the owner's TellState was lost
			x.v.state.take(vol.Epoch(h.Epoch), &from, r.State, r.Data)
		}
		endRequest(r, nil)
	case fwdMiscompare:
		r.Miscompare = res.At
		endRequest(r, ErrMiscompare)
	case fwdMedium:
		r.Bad = res.At
		endRequest(r, ErrMedium)
	case fwdNoSpace, fwdReadOnly, fwdDeleted, fwdStateMoved, fwdNoClone:
		endRequest(r, fwdErrors[res.Code])
	case fwdBusy, fwdMoved, fwdBegun:
		r.begun = r.begun || res.Code == fwdBegun
		n.holdAgain(&x, res.Code == fwdMoved)
		if res.Code == fwdMoved {
			x.v.state.attend(nil, 0)
			x.v.retryHeld() // the newer state may have come meanwhile
		}
	default:
		endRequest(r, ErrUnavailable)
	}
	return nil
}

// takeResult copies the owner's answer into r. data lies in the read buffer.
func takeResult(r *Request, res *wire.ForwardResult, data []byte) error {
	want := 0
	switch r.Op {
	case OpRead:
		want = len(r.Data)
		copy(r.Data, data)
	case OpState:
		r.State = res.State
	case OpReadState:
		if want = len(data); want > StateBytesMax {
			want = StateBytesMax
		}
		r.State, r.Value = res.State, bytes.Clone(data)
	case OpExtents:
		r.Extents = r.Extents[:0]
		for len(data)-want >= wire.ExtentLen && len(r.Extents) < cap(r.Extents) {
			size, mapped := wire.DecodeExtent(data[want:])
			r.Extents = append(r.Extents, Extent{Bytes: size, Mapped: mapped})
			want += wire.ExtentLen
		}
		if len(r.Extents) == 0 {
			return fmt.Errorf("%w: an answer without extents", wire.ErrFrame)
		}
	}
	if len(data) != want {
		return fmt.Errorf("%w: %d bytes of data in the answer to operation %d, expected %d", wire.ErrFrame, len(data),
			r.Op, want)
	}
	return nil
}
