package iscsi

import (
	"context"
	"errors"
	"slices"
	"time"
)

// ErrDraining is returned by Drain while the target is drained already.
var ErrDraining = errors.New("iSCSI target is drained already")

// Drain empties this node's portals before planned work: it asks every initiator to log out for
// which Directory.Redirect names another node. The others stay, since no other node serves them.
// Discovery goes on.
//
// Sessions are asked to log out (RFC 7143 section 11.9.1, event 1) within a time of at most 65535
// s. Sessions that do not are told that they end (event 3) and closed when their commands have
// ended. Drain returns when all of them have ended. When ctx ends before, the drain is cancelled:
// the remaining sessions stay, and the error is ctx's.
func (t *Target) Drain(ctx context.Context, within time.Duration) error {
	t.mu.Lock()
	switch {
	case t.closing:
		t.mu.Unlock()
		return ErrClosed
	case t.draining:
		t.mu.Unlock()
		return ErrDraining
	}
	t.draining = true
	defer func() {
		t.mu.Lock()
		t.draining = false
		t.mu.Unlock()
	}()
	var asked, lost, ending []*session
	var conns []*connection
	for _, s := range t.sessions {
		_, leaves := t.login.directory.Redirect(s.initiator)
		switch {
		case s.discovery || !leaves:
		case s.ending || s.detaching: // already
			ending = append(ending, s)
		case s.conn == nil:
			s.ending, s.detaching = true, true
			lost = append(lost, s)
		default:
			s.ending = true
			asked = append(asked, s)
			conns = append(conns, s.conn)
		}
	}
	t.mu.Unlock()
	for _, c := range conns {
		c.requestLogout(within)
	}
	t.log.Info("drain began", "target", t.name, "sessions", len(asked))
	for _, s := range lost {
		t.detach(s, true)
	}
	for _, s := range slices.Concat(asked, ending) {
		select {
		case <-s.done:
		case <-ctx.Done():
			t.callOff(asked)
			return ctx.Err()
		case <-t.stop:
			return ErrClosed
		}
	}
	return nil
}

// callOff cancels a drain. Sessions that have not begun to end stay.
func (t *Target) callOff(asked []*session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range asked {
		if s.conn != nil && !s.detaching && s.conn.stay() {
			s.ending = false
		}
	}
	t.log.Info("drain called off", "target", t.name)
}

// stay takes a logout request back, as far as that is possible: the initiator may still follow it.
// It returns false when the connection is ending.
func (c *connection) stay() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.watch.closeAt = 0
	return !c.phase.closed && !c.leaving.Load() && !c.dropped.Load()
}

// SendBack asks the sessions to log out that began at or after since: their initiators then look
// for their own portals again. One session of each initiator stays, the oldest, so that none loses
// all its paths at once. It returns the number of sessions asked, and does not wait for them.
// Sessions that do not log out within a time of at most 65535 s are closed.
func (t *Target) SendBack(since time.Time, within time.Duration) int {
	conns := t.connections("")
	slices.SortFunc(conns, func(a, b *connection) int { return a.since.Compare(b.since) })
	stays := map[string]bool{}
	asked := 0
	for _, c := range conns {
		name := c.session.initiator
		if c.session.discovery {
			continue
		}
		if stays[name] && !c.since.Before(since) {
			c.requestLogout(within)
			asked++
		}
		stays[name] = true
	}
	return asked
}
