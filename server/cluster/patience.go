package cluster

import (
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// raft pauses after each message that a member could not be sent, up to 10 s, while its heartbeats go on at their pace.
// A node that comes back would learn only after such a pause what was decided, and serve nothing until then. So while
// heartbeats fail, messages to that member wait in the transport instead of failing. The first heartbeat that reaches
// the member lets them go on.

// AppendEntries implements raft.Transport.
func (t *promptTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, m *raft.AppendEntriesRequest,
	answer *raft.AppendEntriesResponse) error {
	t.awaitDisk()
	if !isHeartbeat(m) {
		t.awaitMember(id)
		_, removed := t.standing(id, m.Term)
		if m.PrevLogEntry+uint64(len(m.Entries)) < removed {
			return errRemoved // raft sends a last message, which tells the member of its removal
		}
		err := t.NetworkTransport.AppendEntries(id, to, m, answer)
		if err != nil && removed != 0 {
			t.beat(id, false, true, time.Now())
			t.awaitMember(id)
			err = t.NetworkTransport.AppendEntries(id, to, m, answer)
		}
		return err
	}
	err := t.NetworkTransport.AppendEntries(id, to, m, answer)
	leads, removed := t.standing(id, m.Term)
	t.beat(id, err == nil || !leads, removed != 0, time.Now())
	return err
}

var errRemoved = errors.New("the member was removed meanwhile")

// standing says whether this node leads in a term, and where in the log a server was removed; 0: it is a member. Later
// changes of the configuration do not count, so the first answer is kept.
func (t *promptTransport) standing(id raft.ServerID, term uint64) (leads bool, removed uint64) {
	f := t.leads.Load()
	if f == nil {
		return false, 0
	}
	leads, removed = (*f)(id, term)
	t.mu.Lock()
	defer t.mu.Unlock()
	if removed == 0 || !leads {
		delete(t.removed, id)
		return leads, 0
	}
	if first := t.removed[id]; first != 0 {
		return true, first
	}
	t.removed[id] = removed
	return true, removed
}

// InstallSnapshot implements raft.Transport.
func (t *promptTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, m *raft.InstallSnapshotRequest,
	answer *raft.InstallSnapshotResponse, data io.Reader) error {
	t.awaitMember(id)
	return t.NetworkTransport.InstallSnapshot(id, to, m, answer, data)
}

// isHeartbeat returns true for the messages of raft's heartbeats: they name no place in the log.
func isHeartbeat(m *raft.AppendEntriesRequest) bool {
	return len(m.Entries) == 0 && m.PrevLogEntry == 0 && m.LeaderCommitIndex == 0
}

// farewellFor is how long the last message to a removed member waits for it. That message tells it of its removal.
const farewellFor = 10 * time.Second

// beat records the outcome of a heartbeat. goOn lets the messages to the member go on. They do so too when this node
// does not lead any more: raft ends its goroutines for the member only between two messages. When the member was
// removed, the waiting message fails, and raft sends a last one.
func (t *promptTransport) beat(id raft.ServerID, goOn, removed bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.absent[id]
	farewell := removed && a != nil && a.removed.IsZero()
	if a != nil && (goOn || farewell || removed && now.Sub(a.removed) > farewellFor) {
		close(a.back)
		delete(t.absent, id)
	}
	if !t.over && (farewell || !goOn && a == nil) {
		a = &absent{back: make(chan struct{})}
		if removed {
			a.removed = now
		}
		t.absent[id] = a
	}
}

// awaitMember waits while heartbeats to a member fail.
func (t *promptTransport) awaitMember(id raft.ServerID) {
	t.mu.Lock()
	a := t.absent[id]
	t.mu.Unlock()
	if a != nil {
		<-a.back
	}
}
