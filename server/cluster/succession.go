package cluster

import (
	"errors"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/replication"
)

// succeed stands for election if n was the leader and its listener has just refused a connection. A listener lives as
// long as its process (L5), so there is nothing to wait for. An election is safe at any time. Only one of the survivors
// begins it, or they would split the votes.
func (c *Cluster) succeed(n replication.NodeID, err error) {
	if !errors.Is(err, syscall.ECONNREFUSED) || c.raft.State() != raft.Follower || c.trans.abstains.Load() {
		return
	}
	if _, id := c.raft.LeaderWithID(); nodeOf(id) != n {
		return
	}
	f := c.raft.GetConfiguration()
	if f.Error() != nil {
		return
	}
	voter, state := false, c.State()
	for _, s := range f.Configuration().Servers {
		id := nodeOf(s.ID)
		switch {
		case s.Suffrage != raft.Voter || id == n:
		case id == c.id.Node:
			voter = true
		case id < c.id.Node && state.Node(id) != nil && state.Node(id).Role == RoleData:
			return // the data node with the lowest id begins it
		}
	}
	if !voter {
		return
	}
	rpc := raft.RPC{
		Command:  &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}},
		RespChan: make(chan raft.RPCResponse, 1),
	}
	select {
	case c.trans.rpcs <- rpc:
		c.log.Info("the leader's process is gone, this node stands for election", "leader", n)
	case <-c.ctx.Done():
	}
}
