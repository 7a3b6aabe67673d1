package replication

import "time"

// SetResyncRate bounds what all resyncs from this node send together, in bytes a second; 0: only the
// latency of the initiators limits them.
func (n *Node) SetResyncRate(bytes int64) { n.throttle.ceiling.Store(bytes) }

// BearableLatency is how long reads and writes of hosts may take because of a resync, while a volume has only one
// good copy, unless SetResyncLatency says otherwise.
const BearableLatency = 20 * time.Millisecond

// SetResyncLatency sets how long reads and writes of hosts may take because of a resync while a volume has only one
// good copy.
func (n *Node) SetResyncLatency(d time.Duration) { n.throttle.bearable.Store(int64(d)) }

// ResyncState is the state of the resyncs that this node runs.
type ResyncState struct {
	Running, Waiting int
	SentBytes        int64 // contents that they sent since the node started
	LimitBytes       int64 // limit for all of them together, in bytes a second; 0: no limit
}

// Resyncs returns the state of the resyncs. It may be called at any time.
func (n *Node) Resyncs() ResyncState {
	n.throttle.mu.Lock()
	limit := n.throttle.limit()
	n.throttle.mu.Unlock()
	n.resyncs.mu.Lock()
	waiting := len(n.resyncs.waiting)
	n.resyncs.mu.Unlock()
	return ResyncState{int(n.resyncs.active.Load()), waiting, n.throttle.total.Load(), int64(limit)}
}

// adjustResyncs adjusts the rate of resyncs and fetches. It is called with each tick.
func (n *Node) adjustResyncs(now Instant) {
	fetching := n.fetches.active(now)
	if n.resyncs.active.Load() == 0 && !fetching {
		n.throttle.rest(now)
		return
	}
	n.throttle.judge(now, fetching || n.resyncs.lone.Load() > 0)
}

// sampled records the latency of a command that was chosen to be measured. f is the throttle's read or write.
func (n *Node) sampled(f *foreground, began Instant, when occasion) {
	t, now := &n.throttle, n.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if n.resyncs.active.Load() > 0 || t.yielded(now) { // exports are no resyncs
		when = copying
	}
	f.observe(now, time.Duration(now-began), when)
}
