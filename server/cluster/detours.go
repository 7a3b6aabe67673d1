package cluster

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// links holds the connections for requests to other nodes, and what this node knows about the ways to them.
type links struct {
	pool    rpcPool
	detours detours
	probes  probes
}

func newLinks() links {
	return links{pool: rpcPool{idle: map[replication.NodeID][]net.Conn{}},
		probes: probes{again: make(chan struct{}, 1), failed: map[replication.NodeID]failedProbe{},
			good: map[replication.NodeID]time.Time{}}}
}

// detours holds the nodes that are reached over the sync network because their management address does not answer.
type detours struct {
	mu    sync.Mutex
	nodes map[replication.NodeID]bool
}

// take records a detour and says whether it is new.
func (d *detours) take(n replication.NodeID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.nodes == nil {
		d.nodes = make(map[replication.NodeID]bool)
	}
	news := !d.nodes[n]
	d.nodes[n] = true
	return news
}

// over ends a detour and says whether there was one.
func (d *detours) over(n replication.NodeID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	was := d.nodes[n]
	delete(d.nodes, n)
	return was
}

func (d *detours) list() []replication.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []replication.NodeID
	for n := range d.nodes {
		list = append(list, n)
	}
	slices.Sort(list)
	return list
}
