package state

import (
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// OperationKind is what a long change does. Part of the raft log and snapshot
// formats, do not change.
type OperationKind uint8

const (
	// OperationAdd brings a new replica into sync.
	OperationAdd OperationKind = 1
	// OperationMove brings a new replica into sync, then drops the replica that it replaces.
	OperationMove OperationKind = 2
	// OperationBackup saves a volume at a target.
	OperationBackup OperationKind = 3
	// OperationRestore fills a volume with a backup.
	OperationRestore OperationKind = 4
)

// OperationState is how far a long change is. Part of the raft log and snapshot
// formats, do not change.
type OperationState uint8

const (
	// OperationRunning: it goes on, also when nodes stop and start.
	OperationRunning OperationState = 1
	// OperationDone: it has succeeded.
	OperationDone OperationState = 2
	// OperationCancelled: an administrator has cancelled it; the replica that it made was removed.
	OperationCancelled OperationState = 3
	// OperationFailed: it cannot succeed any more.
	OperationFailed OperationState = 4
)

// Operation is a change that takes long. It is recorded before it begins, and every node does its part as the record
// says, so it survives any restart.
type Operation struct {
	ID     uint64 // 1, 2, ...
	Kind   OperationKind
	State  OperationState
	Volume vol.ID
	// From is the replica that is dropped at the end (OperationMove), To is the new replica.
	From, To replication.NodeID
	Started  time.Time
	Ended    time.Time // zero while it runs
	Text     string    // why it failed
	Target   string    // of a backup
}

func (o *Operation) walk(c *codec) {
	c.u64(&o.ID)
	c.u8(&o.Kind)
	c.u8(&o.State)
	c.u64(&o.Volume)
	c.u32(&o.From)
	c.u32(&o.To)
	c.time(&o.Started)
	c.time(&o.Ended)
	c.text(&o.Text)
	if c.version >= 11 {
		c.text(&o.Target)
	}
}

// Running says whether the operation has not ended yet.
func (o *Operation) Running() bool { return o.State == OperationRunning }

// keepOperations is how many ended operations are remembered.
const keepOperations = 100
