package replication

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// serveCall answers a control request. Requests that wait run on their own goroutine; the owner bounds
// how many it has open.
func (n *Node) serveCall(l *link.Link, h wire.Header, meta, data []byte) error {
	method := wire.Method(h.Flags)
	switch method {
	case wire.Fetch:
		return n.takeFetch(l, h, meta, data)
	case wire.Spots:
		return n.takeSpots(l, h, meta)
	case wire.Filled:
		return n.takeFilled(l, h, meta, data)
	case wire.Forgotten:
		return n.takeForgotten(l, h, meta)
	case wire.TellState:
		return n.serveTellState(l, h, meta)
	}
	v := n.Volume(vol.ID(h.Volume))
	if v == nil {
		l.ReplyError(h, link.ErrAbsent)
		return nil
	}
	epoch := vol.Epoch(h.Epoch)
	meta = append([]byte(nil), meta...)
	b := l.TakeBody()
	if b == nil {
		data = append([]byte(nil), data...)
	}
	switch method {
	case wire.Lend, wire.Return:
		b, err := wire.DecodeLoan(meta)
		if err != nil {
			return err
		}
		if method == wire.Return {
			v.mu.Lock()
			v.owner.loans.takeBack(l, b)
			v.mu.Unlock()
		} else {
			n.spawn(func() { v.lend(l, h, b) })
		}
	case wire.Promise:
		n.spawn(func() {
			pos, err := v.promise(n.ctx, l, epoch)
			if err != nil {
				l.ReplyError(h, err)
				return
			}
			l.Reply(h, wire.AppendPosition(nil, &pos), nil)
		})
	case wire.SyncMirror:
		// Operations that follow in the stream wait until the new position is durable.
		pos, err := wire.DecodePosition(meta)
		if err != nil {
			return err
		}
		return v.takeMirror(l, h, pos)
	case wire.SyncWhole:
		v.takeWhole(l, h)
		return nil
	case wire.SyncStart, wire.SyncCompare, wire.SyncApply, wire.SyncEnd, wire.Digests, wire.Changed, wire.StateSum,
		wire.SnapList, wire.SnapDrop, wire.SnapForge, wire.SnapCompare, wire.SnapApply, wire.SnapSeal, wire.SnapDigests,
		wire.MissedCompare, wire.MissedApply, wire.SnapMissedCompare, wire.SnapMissedApply, wire.Clear, wire.Reclone:
		v.copy.filling.serve(l, h, meta, data, b)
	case wire.Mapped:
		l.ReplyError(h, errors.ErrUnsupported)
	default:
		return fmt.Errorf("%w: method %d", wire.ErrFrame, method)
	}
	return nil
}

// allows returns an error for a call of an epoch that is over (W2), or one that this node cannot serve
// in its role.
func (v *Volume) allows(epoch vol.Epoch, m wire.Method) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case epoch < v.g.Promised():
		return link.ErrStale
	case v.localCopy() == nil || v.gone != nil:
		return link.ErrAbsent
	case m != wire.Digests && m != wire.Changed && m != wire.StateSum && m != wire.SnapList && m != wire.SnapDigests &&
		(v.g.Role() == Active || v.g.Role() == Activating || v.g.Role() == Candidate):
		return fmt.Errorf("this node is %s itself", v.g.Role())
	}
	return nil
}

// takeMirror sets the position after which the live stream continues.
func (v *Volume) takeMirror(l *link.Link, h wire.Header, pos wire.Position) error {
	v.mu.Lock()
	refuse := vol.Epoch(h.Epoch) < v.g.Promised() || v.copy.replica.Load() == nil || v.gone != nil
	if !refuse {
		v.copy.ackTo, v.copy.refused = l, nil
		v.dropBlocked()
		for v.copy.frozen && v.gone == nil { // a short wait: another call of the same owner is at work
			v.still.Wait()
		}
		v.copy.frozen = true
		v.next = pos.Durable.Seq + 1
		v.missed.mirror(pos.Durable.Seq)
	}
	v.mu.Unlock()
	if refuse {
		l.ReplyError(h, link.ErrStale)
		return nil
	}
	v.node.spawn(func() {
		v.mu.Lock()
		err := v.awaitStore()
		v.mu.Unlock()
		if c := v.localCopy(); err == nil && c != nil {
			m := c.Meta()
			m.Durable, m.EpochLog, m.State = pos.Durable, pos.EpochLog, pos.State
			m.Promised = max(m.Promised, vol.Epoch(h.Epoch))
			err = c.SetMeta(v.node.ctx, m)
		}
		if err == nil {
			v.state.takeStream(vol.Epoch(h.Epoch), pos.State)
		}
		v.mu.Lock()
		v.copy.frozen = false
		if err == nil {
			v.local = pos.Durable.Seq
			v.unblock()
		}
		v.still.Broadcast()
		v.mu.Unlock()
		v.node.pool.Kick()
		if err != nil {
			l.ReplyError(h, err)
			return
		}
		l.Reply(h, nil, nil)
	})
	return nil
}

// takeWhole notes that the replica's content is whole for all operations that follow in the stream.
func (v *Volume) takeWhole(l *link.Link, h wire.Header) {
	v.mu.Lock()
	refuse := vol.Epoch(h.Epoch) < v.g.Promised() || v.copy.replica.Load() == nil || v.gone != nil || v.copy.ackTo != l
	if !refuse {
		v.copy.partial = false
	}
	v.mu.Unlock()
	if refuse {
		l.ReplyError(h, link.ErrStale)
		return
	}
	l.Reply(h, nil, nil)
}

// mixed marks this node's copy as a mixture of old and new (Y2).
func (v *Volume) mixed() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.g.SetFit(false)
	v.copy.partial = true
}

// whole marks this node's copy as complete again. After M3 it also takes over the owner's position.
func (v *Volume) whole(pos *wire.Position) {
	v.mu.Lock()
	v.g.SetFit(true)
	v.g.Prove()
	v.copy.partial = false
	v.missed.reset()
	if pos != nil {
		v.local = pos.Durable.Seq
		v.next = v.local + 1
		v.state.note(pos.State, false)
	}
	v.mu.Unlock()
	v.state.announce()
}
