package iscsi

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"time"
)

// accept takes connections of one portal. When the process is out of file descriptors it waits a
// moment, so that disks and peers get theirs.
func (t *Target) accept(l net.Listener) {
	var pause time.Duration
	for {
		conn, err := l.Accept()
		if err != nil {
			select {
			case <-t.stop:
				return
			default:
			}
			if errors.Is(err, net.ErrClosed) {
				return
			}
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			t.log.Warn("accept failed", "target", t.name, "err", err)
			timer := time.NewTimer(pause)
			select {
			case <-timer.C:
			case <-t.stop:
				timer.Stop()
				return
			}
			continue
		}
		pause = 0
		c, err := newConnection(t, conn.(*net.TCPConn))
		if err != nil {
			_ = conn.Close()
			continue
		}
		if !t.enterLogin(c) {
			_ = conn.Close()
			return
		}
	}
}

// enterLogin starts the goroutine of a new connection. At a bound it closes the oldest connection
// in login phase, first one of the same address.
func (t *Target) enterLogin(c *connection) bool {
	t.mu.Lock()
	if t.closing {
		t.mu.Unlock()
		return false
	}
	var victim *connection
	if t.halfOpenLocked(c.address) >= t.limits.HalfOpenPerAddress {
		victim = t.oldestHalfOpenLocked(func(o *connection) bool { return o.address == c.address })
	} else if len(t.halfOpen) >= t.limits.HalfOpen {
		victim = t.oldestHalfOpenLocked(func(*connection) bool { return true })
	}
	if victim != nil {
		t.removeHalfOpenLocked(victim)
	}
	t.halfOpen = append(t.halfOpen, c)
	t.running.Go(func() { t.handle(c) })
	t.mu.Unlock()
	if victim != nil {
		t.count(&t.counters.evicted)
		victim.cut(errDropped, true)
	}
	return true
}

func (t *Target) halfOpenLocked(address netip.Addr) int {
	n := 0
	for _, o := range t.halfOpen {
		if o.address == address {
			n++
		}
	}
	return n
}

// oldestHalfOpenLocked finds the connection to close. It prefers a connection that has sent no login request, and
// otherwise takes the oldest.
func (t *Target) oldestHalfOpenLocked(match func(*connection) bool) *connection {
	var oldest *connection
	for _, o := range t.halfOpen {
		switch {
		case !match(o):
		case !o.progress.spoke.Load():
			return o
		case oldest == nil:
			oldest = o
		}
	}
	return oldest
}

func (t *Target) removeHalfOpenLocked(c *connection) {
	for i, o := range t.halfOpen {
		if o == c {
			t.halfOpen = append(t.halfOpen[:i], t.halfOpen[i+1:]...)
			return
		}
	}
}

// handle is the goroutine of one connection.
func (t *Target) handle(c *connection) {
	rest, ok := t.logIn(c)
	t.mu.Lock()
	t.removeHalfOpenLocked(c)
	t.mu.Unlock()
	if !ok {
		_ = c.conn.Close()
		return
	}
	c.in.take()
	c.in.w = copy(c.in.buf, rest)
	err := c.serve()
	gracefully := !c.dropped.Load() && !errors.Is(err, io.EOF)
	if gracefully {
		c.finish()
	}
	c.shut(gracefully)
	s := c.session
	t.log.Info("connection ended", "nexus", s.initiator, "peer", c.peer, "err", err)
	t.event(Event{Kind: ConnectionEnded, Initiator: s.initiator, Peer: c.peer, Portal: c.portal, Discovery: s.discovery,
		Reason: err.Error()})
	t.connectionEnded(c, err)
}
