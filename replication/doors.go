package replication

import (
	"bytes"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// Every data node serves the hosts of every volume, with or without a copy of it. A node without a copy
// that counts is a door: it forwards each request to the owner (forward.go) and executes none. It
// promises nothing, no owner needs its grants, and it never takes over. Before the owner executes a
// forwarded request that changes something, it checks that the door's process is still there
// (stray.go).
//
// A replica gets the ordered state (C2) by the stream. Doors get it from the owner by messages: each
// new value after it has committed, before the change is answered. A door asks for the value in force
// whenever it may have missed one: in each reign, and after each new link from the owner.
//
// The owner waits for a door that it cannot reach until a request of the door's hosts would be too old
// (Z3). After that, other hosts may learn of a changed reservation while the cut-off door's hosts do
// not know it. Their requests still cannot violate the new value on the medium: the owner compares the
// names.

// OpenDoors lets this node serve hosts of volumes of which it has no good copy, and send other nodes
// the messages that they need for that. It is called once all nodes of the cluster know wire.TellState.
func (n *Node) OpenDoors() { n.doors.Store(true) }

// isDoor returns true if this node gets the ordered state by messages of the owner and not by the
// stream. Called with mu.
func (s *orderedState) isDoor() bool {
	return s.member.g.Role() == Stale && s.member.gone == nil && s.doors.Load()
}

// attend handles a beacon of the owner that came on l: values that commit from now on are sent on that
// link, and the node asks for the value in force if it may have missed one. l is nil when the owner has
// refused a request because of a newer value: then the node asks again, after the question that may be under way.
func (s *orderedState) attend(l *link.Link, epoch vol.Epoch) {
	s.member.mu.Lock()
	h := &s.hearsay
	if l == nil {
		l, epoch, h.behind = h.by, h.epoch, true
	}
	asks := (h.by != l || h.epoch != epoch || h.behind) && l != nil && s.isDoor() && !h.learning
	if asks {
		h.learning, h.behind = true, false
	}
	s.member.mu.Unlock()
	if asks {
		s.spawn(func() { s.learn(l, epoch) })
	}
}

// learn asks the owner for the ordered state in force. If that fails, the next beacon repeats it.
func (s *orderedState) learn(l *link.Link, epoch vol.Epoch) {
	done := make(chan struct{})
	r := &Request{Op: OpReadState, Done: func(*Request) { close(done) }}
	s.of.Submit(r)
	s.send()
	select {
	case <-done:
	case <-s.ctx.Done():
		return
	}
	if r.Err == nil {
		s.awaitWord(r.State)
		s.take(epoch, nil, r.State, r.Value)
	}
	s.member.mu.Lock()
	s.hearsay.learning = false
	if r.Err == nil {
		s.hearsay.by, s.hearsay.epoch = l, epoch
	} else {
		s.hearsay.behind = true
	}
	s.member.mu.Unlock()
}

// awaitWord waits for the owner's message about a change, as long as the owner waits for the answer to
// it. The message comes on another link than the answer to learn. Only the message names the value that
// the change has replaced; without that name this node has to drop its hosts' sessions.
func (s *orderedState) awaitWord(id StateID) {
	end := s.now().After(s.timing.Fresh)
	for s.now() < end {
		s.member.mu.Lock()
		waits := s.newest.Before(id) && s.hearsay.informed(s.member.g)
		s.member.mu.Unlock()
		if !waits || !pause(s.ctx, s.timing.Beacon/8) {
			return
		}
	}
}

// take handles a value of the ordered state that the owner sent in an epoch. from names the value
// that it replaced; nil: unknown.
func (s *orderedState) take(epoch vol.Epoch, from *StateID, id StateID, value []byte) {
	s.member.mu.Lock()
	accepts := s.isDoor()
	if s.member.g.Role() == Standby && s.member.gone == nil && epoch > s.member.g.Record().Epoch {
		accepts = s.doors.Load() // struck, and not aware of it yet: the stream ends
	}
	// Only a later epoch can take a value back. The stream may have brought it: that goes on until the owner, too,
	// knows that this node is a door.
	outdated := epoch < s.hearsay.told || id.Before(s.newest) && epoch <= max(s.hearsay.told, s.newest.Epoch)
	if !accepts || id == s.newest || outdated {
		if accepts {
			if id == s.newest && s.hearsay.told <= epoch {
				s.hearsay.id = id
			}
			s.hearsay.told = max(s.hearsay.told, epoch)
		}
		s.member.mu.Unlock()
		return
	}
	follows := from != nil && *from == s.newest
	missed := !follows && s.hearsay.informed(s.member.g) // hosts have to be told of each change
	s.hearsay.told, s.hearsay.id = epoch, id
	s.note(storedState(id, value), follows)
	s.member.mu.Unlock()
	s.announce()
	if missed {
		s.spawn(func() { s.sessions.dropAll("reservations have changed while this node did not hear the owner") })
	}
}

// takeStream handles the value after which the stream of an epoch continues, when the copy begins
// to be filled. Until now this node has served hosts as a door. The owner may have sent it a newer
// value, which the stream will bring as well. If the value is new here, no message will bring it: it
// was sequenced before the stream began.
func (s *orderedState) takeStream(epoch vol.Epoch, state []byte) {
	id := parseState(state).id
	s.member.mu.Lock()
	door, told := s.isDoor(), s.hearsay.told
	ahead := door && (epoch < told || epoch == told && s.newest == s.hearsay.id && id.Before(s.newest))
	missed := door && !ahead && id != s.newest && s.hearsay.informed(s.member.g)
	if door && !ahead {
		s.hearsay.told, s.hearsay.id = epoch, id
	}
	if !ahead {
		s.note(state, false)
	}
	s.member.mu.Unlock()
	s.announce()
	if missed {
		s.spawn(func() { s.sessions.dropAll("reservations have changed while this node got a copy") })
	}
}

// serveTellState handles a TellState message, in the order of the link.
func (n *Node) serveTellState(l *link.Link, h wire.Header, meta []byte) error {
	from, id, value, err := wire.DecodeStateChange(meta)
	if err != nil {
		return err
	}
	if v := n.Volume(vol.ID(h.Volume)); v != nil { // else the volume is new, and this node will ask for the value
		v.state.take(vol.Epoch(h.Epoch), &from, id, bytes.Clone(value))
	}
	l.Reply(h, nil, nil)
	return nil
}
