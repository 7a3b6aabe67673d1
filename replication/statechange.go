package replication

import (
	"cmp"
	"context"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
)

// change replaces the ordered state (C2). It holds the whole volume: operations sequenced before
// have committed, and later ones wait and are checked against the new value, which the watcher knows by
// then.
func (s *orderedState) change(r *Request) error {
	h := &hold{end: lsfs.AnnexStart + lsfs.AnnexBlocks, exclusive: true}
	if err := s.of.lock(h, r, nil); err != nil {
		return err
	}
	told := func() {}
	defer func() { told() }() // only the request that changes the state waits for the doors
	defer s.of.unlockRange(h)
	if s.known.Load().id != r.State {
		return cmp.Or(s.member.vouched(h.term), error(ErrStateMoved)) // the value known here may be old
	}
	if !s.space.mayChangeState() {
		return ErrNoSpace
	}
	w := s.works.get(stateName + len(r.Data))
	if w == nil {
		return ErrBusy
	}
	w.buf = append(append(w.buf[:0], make([]byte, stateName)...), r.Data...)
	w.op.Kind, w.op.Start, w.op.Count, w.op.State = lsfs.OpState, 0, 0, w.buf
	id, err := s.of.execute(w, h)
	if err == nil {
		s.announce() // retireLocked has noted it
		told = s.tellDoors(r.State, id, r.Data)
		r.State = id
	}
	return err
}

// tellDoors queues messages with a newly committed value of the ordered state to every node that does
// not get it by the stream. The caller holds the whole volume, so values leave in their order. wait
// returns when the doors have told their initiators, or when the time for that is over.
func (s *orderedState) tellDoors(from, id StateID, value []byte) (wait func()) {
	if !s.doors.Load() {
		return func() {}
	}
	peers := *s.peers.Load()
	var doors []NodeID
	s.member.mu.Lock()
	epoch := s.member.g.Record().Epoch
	for peer := range peers {
		if !s.member.g.NeedsAck(peer) {
			doors = append(doors, peer)
		}
	}
	s.member.mu.Unlock()
	slices.Sort(doors)
	type told struct {
		l *link.Link
		c link.Pending
	}
	var calls []told
	for _, peer := range doors {
		if l := peers[peer].link.Load(); l != nil {
			h := wire.Header{Volume: uint64(s.id), Epoch: uint64(epoch)}
			calls = append(calls, told{l, l.Start(h, wire.TellState, wire.AppendStateChange(nil, from, id, value),
				nil)})
		}
	}
	return func() {
		if len(calls) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(s.ctx, s.timing.Fresh)
		defer cancel()
		for _, t := range calls {
			t.l.Send()
		}
		for _, t := range calls {
			if _, err := t.l.Wait(t.c, ctx.Done()); err != nil {
				s.log.Warn("a node did not receive a change of reservations, it will ask", "peer", t.l.Peer, "err", err)
			}
		}
	}
}

// read answers r with the ordered state. The read is linearizable: a value is in force only once it has
// committed, and the node confirms after taking the value that it still owned the volume (R1, R3).
func (s *orderedState) read(r *Request) {
	term := s.member.reignNow()
	x := s.known.Load()
	r.State, r.Value = x.id, x.value
	s.member.vouch(term, r)
}
