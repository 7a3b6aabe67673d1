package iscsi

// Send sends the responses that were completed since the last call. The goroutine that completed a
// batch of tasks calls it after the batch. It does not wait for an initiator.
func (t *Target) Send() {
	for {
		t.pending.mu.Lock()
		n := len(t.pending.connections)
		if n == 0 {
			t.pending.mu.Unlock()
			return
		}
		c := t.pending.connections[n-1]
		t.pending.connections[n-1] = nil
		t.pending.connections = t.pending.connections[:n-1]
		c.pended = false
		t.pending.mu.Unlock()
		c.send()
	}
}

// addPending notes that a connection has output to send.
func (t *Target) addPending(c *connection) {
	t.pending.mu.Lock()
	if !c.pended {
		c.pended = true
		t.pending.connections = append(t.pending.connections, c)
	}
	t.pending.mu.Unlock()
}
