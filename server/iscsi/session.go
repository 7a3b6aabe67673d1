package iscsi

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twinsan/twinsan/server/scsi"
)

// errReinstated ends a session whose initiator port logs in again.
var errReinstated = errors.New("session reinstatement")

// sessionKey names a session: the initiator port, on this portal group (RFC
// 7143 section 4.4.3). All six ISID bytes count, whichever portal is used.
type sessionKey struct {
	initiator string
	isid      [6]byte
	discovery bool
}

// session is one initiator port's relation to the target. It outlives its
// connection by Time2Retain. Target.mu guards the fields below key.
//
//	active --connection lost--> lost --Time2Retain over, or new login--> ended
//	   ^                          |
//	   +----same TSIH and CID-----+
//	active --logout, reinstatement, end of a discovery session--> ended
type session struct {
	initiator string
	isid      [6]byte
	tsih      uint16
	cid       uint16
	discovery bool
	nexus     *scsi.Nexus // nil in a discovery session
	auth      string
	done      chan struct{} // closed when it has ended and the device server gave the nexus up

	key         sessionKey
	conn        *connection // nil: lost
	gone        chan struct{}
	ending      bool // its connection is cut, or about to be; it will not be retained
	detaching   bool // a goroutine ends it
	retainUntil time.Duration
	window      window // while there is no connection
	shown       credentials
}

// admit creates the session of a completed login, or lets the connection replace a lost one. It
// waits until an older session of the same initiator port has ended, but not beyond expired.
func (t *Target) admit(l *login, c *connection, expired <-chan time.Time) (status uint16) {
	if l.first.TSIH != 0 {
		return t.reinstateConnection(l, c, expired)
	}
	key := sessionKey{l.initiator, l.first.ISID, l.discovery}
	for {
		t.mu.Lock()
		if t.refusesLocked(l) {
			t.mu.Unlock()
			return statusUnavailable
		}
		if !t.currentLocked(l.initiator, l.discovery, l.access.credentials()) {
			t.mu.Unlock()
			return statusAuthentication // its credentials became invalid during the login
		}
		old := t.sessions[key]
		if old == nil {
			break
		}
		rival := ""
		if old.conn != nil && old.conn.address != c.address {
			rival = old.conn.peer
		}
		t.endSessionLocked(old) // unlocks
		if rival != "" {
			t.event(Event{
				Kind: SessionTaken, Initiator: l.initiator, Peer: c.peer, Portal: c.portal, Discovery: l.discovery,
				Reason: rival,
			})
		}
		select {
		case <-old.done:
		case <-expired:
			return statusUnavailable
		case <-t.stop:
			return statusUnavailable
		}
	}
	for {
		if l.refusal = t.fullLocked(l.initiator, c); l.refusal == "" {
			break
		}
		lost := t.oldestLostLocked(l.initiator)
		if lost == nil {
			t.mu.Unlock()
			return statusOutOfResources
		}
		t.endSessionLocked(lost) // unlocks
		select {
		case <-lost.done:
		case <-expired:
			return statusUnavailable
		}
		t.mu.Lock()
		current := t.currentLocked(l.initiator, l.discovery, l.access.credentials())
		if t.refusesLocked(l) || t.sessions[key] != nil || !current {
			t.mu.Unlock()
			return statusUnavailable
		}
	}
	s := &session{
		initiator: l.initiator, isid: l.first.ISID, cid: l.first.CID, discovery: l.discovery,
		tsih: t.newTSIHLocked(), auth: l.authName, key: key,
		done: make(chan struct{}), gone: make(chan struct{}), conn: c, shown: l.access.credentials(),
	}
	t.sessions[key] = s
	t.byTSIH[s.tsih] = s
	c.session = s
	t.mu.Unlock()
	c.window, c.held.lostBefore = newWindow(l.first.CmdSN, t.limits.Window), l.first.CmdSN
	if s.discovery {
		return statusSuccess
	}
	nexus, err := t.device.Attach(s.initiator, s.isid)
	if err != nil {
		l.refusal = err.Error()
		t.connectionEnded(c, errLogout)
		return statusOutOfResources
	}
	s.nexus = nexus
	return statusSuccess
}

// reinstateConnection lets a connection take over a session whose TSIH and CID
// it names. The session's tasks have ended before; its nexus goes on.
func (t *Target) reinstateConnection(l *login, c *connection, expired <-chan time.Time) (status uint16) {
	for {
		t.mu.Lock()
		s := t.byTSIH[l.first.TSIH]
		if s == nil || s.ending || s.detaching || t.closing || s.initiator != l.initiator || s.isid != l.first.ISID ||
			s.discovery != l.discovery {
			t.mu.Unlock()
			return statusNoSession
		}
		if !t.currentLocked(l.initiator, l.discovery, l.access.credentials()) {
			t.mu.Unlock()
			return statusAuthentication
		}
		if s.cid != l.first.CID {
			t.mu.Unlock()
			return statusTooManyConns
		}
		if s.conn == nil {
			s.conn, s.shown = c, l.access.credentials()
			s.gone = make(chan struct{})
			c.session = s
			c.window, c.held.lostBefore = s.window, l.first.CmdSN
			t.mu.Unlock()
			return statusSuccess
		}
		old, gone := s.conn, s.gone
		t.mu.Unlock()
		old.cut(errReinstated, false)
		select {
		case <-gone:
		case <-expired:
			return statusUnavailable
		case <-t.stop:
			return statusUnavailable
		}
	}
}

// fullLocked returns the limit that another session would exceed; "": none.
func (t *Target) fullLocked(initiator string, c *connection) string {
	ofName, ofAddress := 0, 0
	for _, s := range t.sessions {
		if s.initiator == initiator {
			ofName++
		}
		if s.conn != nil && s.conn.address == c.address {
			ofAddress++
		}
	}
	most := t.limits.Sessions
	switch free := most - len(t.sessions); {
	case free <= 0:
		return fmt.Sprintf("the node has %d sessions, the most that it takes", len(t.sessions))
	case ofName >= free:
		return fmt.Sprintf("this initiator has %d sessions, and %d of %d are left for all others", ofName, free, most)
	case ofAddress >= 3*free:
		return fmt.Sprintf("this address has %d sessions, and %d of %d are left for all others", ofAddress, free, most)
	}
	return ""
}

// oldestLostLocked finds a session without connection that may make room: first one of the same
// name, else any.
func (t *Target) oldestLostLocked(initiator string) *session {
	var found *session
	for _, s := range t.sessions {
		if s.conn != nil || s.detaching {
			continue
		}
		better := found == nil || s.initiator == initiator && found.initiator != initiator ||
			(s.initiator == initiator) == (found.initiator == initiator) && s.retainUntil < found.retainUntil
		if better {
			found = s
		}
	}
	return found
}

// newTSIHLocked returns a free session handle that cannot be guessed.
func (t *Target) newTSIHLocked() uint16 {
	for {
		var b [2]byte
		_, _ = rand.Read(b[:]) // never fails
		h := binary.BigEndian.Uint16(b[:])
		if h != 0 && t.byTSIH[h] == nil {
			return h
		}
	}
}

// endSessionLocked ends a session as after a loss of the nexus: its connection's goroutine does it,
// or this one when there is none. It unlocks t.mu; s.done is closed when the session has ended.
func (t *Target) endSessionLocked(s *session) {
	s.ending = true
	conn := s.conn
	mine := conn == nil && !s.detaching
	if mine {
		s.detaching = true
	}
	t.mu.Unlock()
	switch {
	case conn != nil:
		conn.cut(errReinstated, false)
	case mine:
		t.detach(s, true)
	}
}

// connectionEnded is called once for each admitted connection, after its tasks
// have ended. The session ends too, or is retained for a while.
func (t *Target) connectionEnded(c *connection, cause error) {
	s := c.session
	logout := errors.Is(cause, errLogout)
	t.mu.Lock()
	s.conn = nil
	t.retireLocked(c)
	close(s.gone)
	end := logout || s.ending || s.discovery || t.closing || c.params.time2Retain == 0
	if !end {
		s.window = c.window
		s.window.forget()
		s.retainUntil = t.elapsed() + time.Duration(c.params.time2Retain)*time.Second
	} else if s.detaching {
		end = false
	} else {
		s.detaching = true
	}
	t.mu.Unlock()
	if end {
		t.detach(s, !logout)
	}
}

// detach gives a session's nexus up and removes the session. The caller has set s.detaching.
func (t *Target) detach(s *session, lost bool) {
	if s.nexus != nil {
		t.device.Detach(s.nexus, lost)
	}
	t.mu.Lock()
	delete(t.sessions, s.key)
	delete(t.byTSIH, s.tsih)
	t.mu.Unlock()
	close(s.done)
}

// expireSessions ends the lost sessions whose Time2Retain is over.
func (t *Target) expireSessions(now time.Duration) {
	t.mu.Lock()
	var due []*session
	for _, s := range t.sessions {
		if s.conn == nil && !s.detaching && (now >= s.retainUntil || t.closing) {
			s.detaching = true
			s.ending = true
			due = append(due, s)
		}
	}
	t.mu.Unlock()
	for _, s := range due {
		t.detach(s, true)
	}
}

// refusesLocked reports whether a session may not begin now. Under Target.mu.
func (t *Target) refusesLocked(l *login) bool {
	if t.closing || l.discovery {
		return t.closing
	}
	_, leaves := t.login.directory.Redirect(l.initiator)
	return leaves
}

// connectionsLocked returns the logged-in connections of an initiator, or all
// for "".
func (t *Target) connectionsLocked(initiator string) []*connection {
	var conns []*connection
	for _, s := range t.sessions {
		if s.conn != nil && (initiator == "" || s.initiator == initiator) {
			conns = append(conns, s.conn)
		}
	}
	return conns
}

func (t *Target) connections(initiator string) []*connection {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.connectionsLocked(strings.ToLower(initiator))
}
