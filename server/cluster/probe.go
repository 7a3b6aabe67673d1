package cluster

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Members that follow one leader do not talk to each other, and a firewall may spare the connections that are open.
// Either fault would show only when a node fails, and the others have to elect a leader. So each member opens a new
// connection to each other one from time to time.

const (
	probeEvery = 5 * time.Second
	// probeAgain is the pause while a member is not reached.
	probeAgain = time.Second
	// unreachedAfter is how long probes must fail before that is told.
	unreachedAfter = 5 * time.Second
)

// probes holds the members whose last probe failed.
type probes struct {
	again chan struct{} // has a value if the next probes should not wait

	mu     sync.Mutex
	failed map[replication.NodeID]failedProbe
}

type failedProbe struct {
	since time.Time // the end of the first one in a row
	err   error
}

// note records the outcome of a probe.
func (p *probes) note(n replication.NodeID, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, known := p.failed[n]
	switch {
	case err == nil:
		delete(p.failed, n)
	case known:
		p.failed[n] = failedProbe{f.since, err}
	default:
		p.failed[n] = failedProbe{time.Now(), err}
	}
}

// called notes that a member has connected to this one. If it was not reached, it may have just come back.
func (p *probes) called(n replication.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, failed := p.failed[n]; failed {
		select {
		case p.again <- struct{}{}:
		default:
		}
	}
}

// pause forgets nodes that have left, and returns the time until the next probes.
func (p *probes) pause(s *State) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.failed, func(n replication.NodeID, _ failedProbe) bool { return s.Node(n) == nil })
	if len(p.failed) > 0 {
		return probeAgain
	}
	return probeEvery
}

// Unreached returns the members that have taken no new connection from this one for some seconds, with the reason.
func (c *Cluster) Unreached() map[replication.NodeID]error {
	c.probes.mu.Lock()
	defer c.probes.mu.Unlock()
	all := map[replication.NodeID]error{}
	for n, f := range c.probes.failed {
		if time.Since(f.since) >= unreachedAfter {
			all[n] = f.err
		}
	}
	return all
}

// probeMembers probes all other members until this one closes.
func (c *Cluster) probeMembers() {
	for {
		s := c.LastState()
		var group sync.WaitGroup
		for _, n := range s.Nodes {
			if n.ID != c.id.Node && !c.isLost(n.ID) {
				group.Go(func() { c.probes.note(n.ID, c.probe(n)) })
			}
		}
		group.Wait()
		select {
		case <-time.After(c.probes.pause(s)):
		case <-c.probes.again:
		case <-c.ctx.Done():
			return
		}
	}
}

// probe opens a connection to a member by any way that raft would take, and closes it.
func (c *Cluster) probe(n *Node) (first error) {
	for _, addr := range c.route(n.ID, n.Control(), protoRPC) {
		ctx, cancel := context.WithTimeout(c.ctx, raftIOTimeout)
		t, err := c.dialAt(ctx, n.ID, addr, protoRPC)
		cancel()
		if err == nil {
			t.NetConn().Close()
			return nil
		}
		if first == nil {
			first = err
		}
	}
	return first
}
