package iscsi

import (
	"time"
)

// cutLocked ends the connection from any goroutine; the reader notices and cleans up.
func (c *connection) cutLocked(cause error) {
	if c.phase.cause == nil {
		c.phase.cause = cause
	}
	c.dropped.Store(true)
	_ = c.conn.Close()
	c.changed.Broadcast()
}

// cut is cutLocked. With reset, the peer gets an RST and unsent output is thrown away, after the
// reader has aborted the tasks. If the initiator learned of the end earlier, its retry on another
// path could be faster than a task that still takes effect.
func (c *connection) cut(cause error, reset bool) {
	c.mu.Lock()
	if c.phase.answered && reset {
		c.leaveLocked(cause)
		c.mu.Unlock()
		return
	}
	c.dropped.Store(true)
	if reset && c.conn.SetLinger(0) == nil && c.phase.full {
		c.reset.Store(true)
		c.wakeLocked(cause, c.conn.SetDeadline)
	} else {
		c.cutLocked(cause)
	}
	c.mu.Unlock()
}

// leaveLocked lets the reader end the connection: its next read fails, then it sends the remaining
// output and closes.
func (c *connection) leaveLocked(cause error) {
	c.leaving.Store(true)
	c.wakeLocked(cause, c.conn.SetReadDeadline)
}

// wakeLocked tells the reader that the connection ends, and why: it sets a deadline that has passed
// for the operation on which the reader waits.
func (c *connection) wakeLocked(cause error, deadline func(time.Time) error) {
	if c.phase.cause == nil {
		c.phase.cause = cause
	}
	c.changed.Broadcast()
	if deadline(time.Now()) != nil {
		c.cutLocked(cause)
	}
}
