package cluster

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
)

const (
	// goneAfter is how long a node must be silent before an event reports it: a restart takes less.
	goneAfter = 10 * time.Second
	// gonePerHour bounds the events about one node whose link comes and goes.
	gonePerHour = 6
	// presenceEvery is how often the leader checks.
	presenceEvery = time.Second
)

// presence tracks, at the leader, the nodes that do not answer heartbeats. It has no clock and no goroutine. It finds
// earlier reports in the recorded events, so that a new leader does not repeat them.
type presence struct {
	leads  time.Time // since when this node leads; zero: it does not lead
	silent map[replication.NodeID]time.Time
}

// news is an event that the leader records.
type news struct {
	severity   Severity
	code, text string
}

// heard records the outcome of a heartbeat.
func (p *presence) heard(node replication.NodeID, ok bool, now time.Time) {
	if ok {
		delete(p.silent, node)
	} else if _, known := p.silent[node]; !known {
		if p.silent == nil {
			p.silent = map[replication.NodeID]time.Time{}
		}
		p.silent[node] = now
	}
}

// reached ends the silence of nodes that have answered a later probe. If a heartbeat of an earlier
// term fails late, raft never reports that heartbeats work again.
func (p *presence) reached(last map[replication.NodeID]time.Time) {
	maps.DeleteFunc(p.silent, func(n replication.NodeID, since time.Time) bool { return last[n].After(since) })
}

// look compares the heartbeats with the recorded events and returns the events that are missing.
func (p *presence) look(s *State, self replication.NodeID, leads bool, now time.Time) []news {
	if !leads {
		*p = presence{}
		return nil
	}
	if p.leads.IsZero() {
		p.leads = now
	}
	var out []news
	for _, n := range s.Nodes {
		if n.ID == self || n.Lost || n.Mode == ModeMaintenance {
			continue
		}
		since, silent := p.silent[n.ID]
		gone, lately := toldGone(s, n, now)
		switch {
		case silent && !gone && now.Sub(since) >= goneAfter && lately < gonePerHour:
			out = append(out, news{Warning, state.EventNodeGone, fmt.Sprintf("node %s has not answered for %s", n.Name,
				now.Sub(since).Round(time.Second))})
		case !silent && gone && now.Sub(p.leads) >= goneAfter:
			out = append(out, news{Info, state.EventNodeBack, fmt.Sprintf("node %s answers again", n.Name)})
		}
	}
	return out
}

// toldGone says whether the last event about a node's presence is that it is gone, and how many such events there were
// in the last hour.
func toldGone(s *State, n *Node, now time.Time) (gone bool, lately int) {
	newest := true
	for i := len(s.Events) - 1; i >= 0; i-- {
		e := &s.Events[i]
		if now.Sub(e.Time) > time.Hour && !newest {
			break
		}
		if (e.Code != state.EventNodeGone && e.Code != state.EventNodeBack && e.Code != state.EventNodeStarted) ||
			!strings.HasPrefix(e.Text, "node "+n.Name+" ") {
			continue
		}
		if newest {
			gone, newest = e.Code == state.EventNodeGone, false
		}
		if e.Code == state.EventNodeGone && now.Sub(e.Time) <= time.Hour {
			lately++
		}
	}
	return gone, lately
}

// watchPresence records events about raft's heartbeats while this node leads.
func (c *Cluster) watchPresence() {
	beats := make(chan raft.Observation, 64)
	observer := raft.NewObserver(beats, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	c.raft.RegisterObserver(observer)
	defer c.raft.DeregisterObserver(observer)
	tick := time.NewTicker(presenceEvery)
	defer tick.Stop()
	var p presence
	for {
		select {
		case o := <-beats:
			switch o := o.Data.(type) {
			case raft.FailedHeartbeatObservation:
				p.heard(nodeOf(o.PeerID), false, c.now())
			case raft.ResumedHeartbeatObservation:
				p.heard(nodeOf(o.PeerID), true, c.now())
			}
		case <-tick.C:
			p.reached(c.probes.lastGood())
			for _, x := range p.look(c.State(), c.id.Node, c.raft.State() == raft.Leader, c.now()) {
				ctx, cancel := context.WithTimeout(c.ctx, proposeMax)
				if err := c.AddEvent(ctx, x.severity, x.code, x.text); err != nil {
					c.log.Warn("event was not recorded in the cluster", "code", x.code, "text", x.text, "err", err)
				}
				cancel()
			}
		case <-c.ctx.Done():
			return
		}
	}
}
