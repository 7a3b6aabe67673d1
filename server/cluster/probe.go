package cluster

import (
	"context"
	"fmt"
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
	// jumboFrame is the largest MTU of usual switches.
	jumboFrame = 9216
)

// probes holds the outcomes of probes.
type probes struct {
	again chan struct{} // has a value if the next probes should not wait

	mu     sync.Mutex
	failed map[replication.NodeID]failedProbe // members whose last probe failed
	good   map[replication.NodeID]time.Time   // when the last probe began that a member answered, at any address
}

// Unreached says why a member takes no new connection.
type Unreached struct {
	Err      error
	SyncOnly bool // it does at its management address, which carries votes but no data
}

type failedProbe struct {
	Unreached
	since time.Time // the end of the first one in a row
}

// note records the outcome of a probe.
func (p *probes) note(n replication.NodeID, began time.Time, outcome Unreached) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if outcome.Err == nil || outcome.SyncOnly {
		p.good[n] = began
	}
	f, known := p.failed[n]
	switch {
	case outcome.Err == nil:
		delete(p.failed, n)
	case known && f.SyncOnly == outcome.SyncOnly:
		p.failed[n] = failedProbe{outcome, f.since}
	default:
		p.failed[n] = failedProbe{outcome, time.Now()}
	}
}

func (p *probes) lastGood() map[replication.NodeID]time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.good)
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
	maps.DeleteFunc(p.good, func(n replication.NodeID, _ time.Time) bool { return s.Node(n) == nil })
	if len(p.failed) > 0 {
		return probeAgain
	}
	return probeEvery
}

// Unreached returns the members that have taken no new connection from this one for some seconds.
func (c *Cluster) Unreached() map[replication.NodeID]Unreached {
	c.probes.mu.Lock()
	defer c.probes.mu.Unlock()
	all := map[replication.NodeID]Unreached{}
	for n, f := range c.probes.failed {
		if time.Since(f.since) >= unreachedAfter {
			all[n] = f.Unreached
		}
	}
	return all
}

// probeMembers probes all other members until this one closes.
func (c *Cluster) probeMembers() {
	for {
		s, began := c.LastState(), c.now()
		var group sync.WaitGroup
		for _, n := range s.Nodes {
			if n.ID != c.id.Node && !c.isLost(n.ID) {
				group.Go(func() { c.probes.note(n.ID, began, c.probe(n)) })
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

// probe tries the address at which this member needs another one: that for data between data nodes, else that for
// raft. raft can use either.
func (c *Cluster) probe(n *Node) Unreached {
	needed, other := n.Control(), n.Sync
	data := c.id.Role == RoleData && n.Role == RoleData
	if data {
		needed, other = other, needed
	}
	err := c.probeAt(n.ID, needed)
	switch {
	case err == nil || other == needed || c.probeAt(n.ID, other) != nil:
		return Unreached{Err: err}
	case data:
		return Unreached{Err: err, SyncOnly: true}
	}
	return Unreached{}
}

// probeAt opens a connection, and sends a ping that needs a packet of full size. With a wrong MTU raft's heartbeats
// pass, and its next long entry never does.
func (c *Cluster) probeAt(n replication.NodeID, addr string) error {
	ctx, cancel := context.WithTimeout(c.ctx, raftIOTimeout)
	defer cancel()
	t, err := c.dialAt(ctx, n, addr, protoRPC)
	if err != nil {
		return err
	}
	defer t.NetConn().Close()
	if _, _, err := roundTrip(ctx, t, rpcPing, make([]byte, jumboFrame)); err != nil {
		return fmt.Errorf("connections to %s open, but long messages get no answer", addr)
	}
	return nil
}
