package state

import (
	"slices"

	"github.com/twinsan/twinsan/replication"
)

// At each start a node records EventDeviceLost for every device that it has given up. When it has fetched all blocks of
// such a device again, it records EventDeviceRepaired.
const EventDeviceLost, EventDeviceRepaired = "device-lost", "device-repaired"

// LastGoodCopies lists the volumes of which a node has a copy, while no other copy is both in sync and whole. The
// node's copy may be stale: it still has the old blocks that the others lack. The answer comes from the record alone,
// so a stopped node can ask too.
func (s *State) LastGoodCopies(node replication.NodeID) (list []*Volume) {
	whole := make(map[replication.NodeID]bool, len(s.Nodes))
	for _, n := range s.Nodes {
		whole[n.ID] = n.ID != node && !s.lacksBlocks(n)
	}
	for _, v := range s.Volumes {
		r := &v.Record
		if !r.Deleted && slices.ContainsFunc(r.Replicas, func(p replication.Replica) bool { return p.Node == node }) &&
			!slices.ContainsFunc(r.InSync, func(id replication.NodeID) bool { return whole[id] }) {
			list = append(list, v)
		}
	}
	return list
}

// tellsOfDevices says whether lacksBlocks needs an event.
func (s *State) tellsOfDevices(e *Event) bool {
	if e.Code != EventDeviceLost && e.Code != EventDeviceRepaired {
		return false
	}
	node := s.Node(e.Node)
	return node != nil && !e.Time.Before(node.Started)
}

// lacksBlocks says whether a node still fetches the blocks of a lost device, by its events since it has started.
func (s *State) lacksBlocks(node *Node) bool {
	lost := 0
	for i := len(s.Events) - 1; i >= 0 && !s.Events[i].Time.Before(node.Started); i-- {
		switch e := &s.Events[i]; {
		case e.Node != node.ID:
		case e.Code == EventDeviceLost:
			lost++
		case e.Code == EventDeviceRepaired:
			lost--
		}
	}
	return lost > 0
}
