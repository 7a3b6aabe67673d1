package iscsi

import (
	"net"
	"time"
)

// finish sends the remaining output, as far as the peer takes it in time.
func (c *connection) finish() {
	c.send()
	expired := false
	timer := time.AfterFunc(lingerTime, func() {
		c.mu.Lock()
		expired = true
		c.changed.Broadcast()
		c.mu.Unlock()
	})
	defer timer.Stop()
	c.mu.Lock()
	for c.out.writing && !expired {
		c.changed.Wait()
	}
	c.mu.Unlock()
}

// linger closes a connection for writing and reads on for a moment: closing a socket with unread
// input would reset it, and the peer might lose our last PDU.
func linger(conn *net.TCPConn, scratch []byte) {
	if conn.CloseWrite() != nil {
		return
	}
	if conn.SetReadDeadline(time.Now().Add(lingerTime)) != nil {
		return
	}
	for total := 0; total < lingerBytes; {
		n, err := conn.Read(scratch)
		if err != nil {
			return
		}
		total += n
	}
}

// shut ends all tasks and waits until the device server has none of them, no write is in progress
// and all memory is given back. Gracefully, the peer gets all sent output.
func (c *connection) shut(gracefully bool) {
	c.mu.Lock()
	c.phase.closed = true
	c.endParkedLocked(func(*task) bool { return true })
	c.mu.Unlock()
	if gracefully {
		c.in.take()
		linger(c.conn, c.in.buf)
	}
	c.in.leave()
	c.dropped.Store(true)
	reset := c.reset.Load()
	if !reset {
		_ = c.conn.Close()
	}
	if c.session != nil && c.session.nexus != nil {
		c.target.device.AbortNexus(c.session.nexus)
	}
	if reset {
		c.target.awaitAborted()
		_ = c.conn.Close()
	}
	c.mu.Lock()
	for c.tasks.active > 0 || len(c.tasks.managements) > 0 || c.out.writing {
		c.changed.Wait()
	}
	c.dropOutputLocked()
	c.held.pdus, c.held.bytes = nil, 0
	c.mu.Unlock()
	c.out.writers.Wait()
}

// dropOutputLocked frees output that will not be sent any more.
func (c *connection) dropOutputLocked() {
	for _, i := range c.out.inserts {
		i.lease.release()
	}
	c.out.empty()
}
