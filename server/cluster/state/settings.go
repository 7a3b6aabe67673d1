package state

import (
	"time"

	"github.com/twinsan/twinsan/replication"
)

// QuorumMode says which nodes vote. Part of the raft log and snapshot formats, do
// not change.
type QuorumMode uint8

const (
	// QuorumAuto: the number of data nodes and witnesses decides (see wantVoters).
	QuorumAuto QuorumMode = 0
	// QuorumWitness: like QuorumAuto, but the cluster must have a witness.
	QuorumWitness QuorumMode = 1
	// QuorumPreferred: one data node alone (Q3). The cluster survives the loss of all others; if this node is lost, an
	// administrator decides.
	QuorumPreferred QuorumMode = 2
	// QuorumMajority: the data nodes alone, an odd number of at least three.
	QuorumMajority QuorumMode = 3
)

// Settings are what an administrator may set for the cluster as a whole. Zero
// values are the defaults.
type Settings struct {
	// BalanceOff: volumes do not move by themselves, for example back to a node that has returned.
	BalanceOff bool
	// BalanceAfter is how long nodes and replicas must have been unchanged before volumes move, in seconds; 0: the
	// default.
	BalanceAfter uint32
	Quorum       QuorumMode
	Preferred    replication.NodeID // QuorumPreferred only
	// ResyncRate limits what all resyncs from one node may send together, in MiB per second; 0: only the latency of the
	// initiators limits them.
	ResyncRate uint32
	// RebuildOff: replicas of a lost node are not rebuilt on other nodes.
	RebuildOff bool
	// RebuildAfter is how long a node must be away before its replicas are rebuilt, in seconds; 0: the default.
	RebuildAfter uint32
	// TrashOff: the data of a deleted volume is destroyed at once.
	TrashOff bool
	// TrashFor is how long a deleted volume can be restored, in seconds; 0: the default.
	TrashFor uint32
	// ResyncLatency is how long reads and writes of hosts may take because of a resync while a volume has only one good
	// copy, in milliseconds; 0: the default.
	ResyncLatency uint32
}

// ResyncWait returns ResyncLatency, or the default.
func (s *Settings) ResyncWait() time.Duration {
	if s.ResyncLatency == 0 {
		return replication.BearableLatency
	}
	return time.Duration(s.ResyncLatency) * time.Millisecond
}

func (s *Settings) walk(c *codec) {
	c.flag(&s.BalanceOff)
	c.u32(&s.BalanceAfter)
	c.u8(&s.Quorum)
	c.u32(&s.Preferred)
	if c.version >= 4 {
		c.u32(&s.ResyncRate)
	}
	if c.version >= 6 {
		c.flag(&s.RebuildOff)
		c.u32(&s.RebuildAfter)
	}
	if c.version >= 10 {
		c.flag(&s.TrashOff)
		c.u32(&s.TrashFor)
	}
	if c.version >= 11 {
		c.u32(&s.ResyncLatency)
	}
}

// MaxBalanceAfter bounds Settings.BalanceAfter.
const MaxBalanceAfter = 24 * time.Hour

// MaxRebuildAfter bounds Settings.RebuildAfter.
const MaxRebuildAfter = 30 * 24 * time.Hour

// MaxResyncWait bounds Settings.ResyncLatency.
const MaxResyncWait = time.Second

// The bounds of Settings.ResyncRate in MiB a second. Less than the floor that resyncs
// keep under load (replication.ResyncFloor) would leave replicas behind for ever.
const (
	minResyncRate = replication.ResyncFloor >> 20
	maxResyncRate = 1 << 20
)
