package replication

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/vol"
)

// The ordered state as it is stored and sent: its name, then the value. A new volume has the empty one.
// Part of the disk and wire formats, do not change.
//
//	0  u64 epoch   8  u64 seq   16  value
//
// all numbers little-endian.
const stateName = 16

// stated is one value of the ordered state with its name. It is never modified.
type stated struct {
	id    StateID
	value []byte
}

// parseState decodes the stored form. Anything too short for a name is the empty state.
func parseState(b []byte) stated {
	if len(b) < stateName {
		return stated{}
	}
	return stated{
		id: StateID{Epoch: vol.Epoch(binary.LittleEndian.Uint64(b)),
			Seq: vol.Seq(binary.LittleEndian.Uint64(b[8:]))},
		value: b[stateName:len(b):len(b)],
	}
}

// nameState writes the operation's id into the state that it carries, as the state's name.
func nameState(op *lsfs.Op) {
	binary.LittleEndian.PutUint64(op.State, uint64(op.ID.Epoch))
	binary.LittleEndian.PutUint64(op.State[8:], uint64(op.ID.Seq))
}

// orderedState is the ordered state of a volume as this node knows it (C2). note takes each new value, and
// announce tells the device server of it. On the owner, change replaces the value and tells the doors
// (statechange.go); on a door, attend and take keep it up to date (doors.go).
type orderedState struct {
	site
	of       stateful
	member   *membership
	sessions *sessions
	space    *space
	works    *workPool
	peers    *atomic.Pointer[map[NodeID]*peer]
	doors    *atomic.Bool // see Node.OpenDoors
	send     func()       // sends what Submit has queued

	known   atomic.Pointer[stated] // the value that the watcher has been told
	watcher watcher

	// The mutex of member guards the rest.
	newest  StateID // name of the newest value passed to note
	news    []news  // values that the watcher has not been told yet
	hearsay hearsay
}

// stateful is what the ordered state needs of its volume.
type stateful interface {
	Submit(r *Request)
	// retryHeld continues held requests if they can go on under the newest value.
	retryHeld()
	lock(h *hold, r *Request, done <-chan struct{}) error
	unlockRange(h *hold)
	// execute sequences an operation inside a locked range and returns when it has committed.
	execute(w *work, h *hold) (vol.OpID, error)
}

// watcher is the device server's function that is told of each new ordered state. Its mutex is held
// while the function runs and is taken before that of the volume.
type watcher struct {
	mu sync.Mutex
	f  func(id StateID, value []byte, live bool)
}

// news is a value that the watcher has not been told yet.
type news struct {
	*stated
	live bool
}

// note records the value in force; announce passes it to the watcher. live is false when the value does
// not follow from the one before by an operation of the stream. note keeps b. Called with mu.
func (o *orderedState) note(b []byte, live bool) {
	s := parseState(b)
	if s.id == o.newest || live && s.id.Before(o.newest) { // the owner's message (tellDoors) came before the stream
		return
	}
	o.newest = s.id
	o.news = append(o.news, news{&s, live})
}

// storedState encodes a value as it is stored.
func storedState(id StateID, value []byte) []byte {
	b := make([]byte, stateName, stateName+len(value))
	binary.LittleEndian.PutUint64(b, uint64(id.Epoch))
	binary.LittleEndian.PutUint64(b[8:], uint64(id.Seq))
	return append(b, value...)
}

// reopened records the ordered state of a copy that was opened, unless the owner has sent a newer one.
// Called with mu.
func (o *orderedState) reopened(state []byte) {
	if !parseState(state).id.Before(o.newest) {
		o.note(state, false)
	}
}

// StateID names one value of a volume's ordered state (C2): the operation that
// wrote it. Zero names the empty value of a new volume.
type StateID = vol.OpID

// StateBytesMax bounds the ordered state of a volume.
const StateBytesMax = 60 << 10

// hearsay is what a door knows from the volume's owner. The mutex of
// the volume guards it.
type hearsay struct {
	by       *link.Link // the owner's link when learn last succeeded; changes come on it
	epoch    vol.Epoch  // the owner's reign when learn last succeeded
	told     vol.Epoch  // reign in which the owner sent the newest value; 0: none yet
	id       StateID    // name of that value. The copy, or a deposed owner's stream, may have brought another since.
	learning bool       // the owner is being asked
	behind   bool       // the owner may have a newer value, and has not been asked since
}

// informed returns true if hosts may have been served under the newest value known here. Called with
// mu.
func (h *hearsay) informed(g *reign.Machine) bool { return h.told != 0 || g.Proved() }
