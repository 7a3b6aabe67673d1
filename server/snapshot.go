package server

import (
	"fmt"
	"time"

	"github.com/twinsan/twinsan/server/transfer"
	"github.com/twinsan/twinsan/vol"
)

// SnapshotState says whether a snapshot can be used.
type SnapshotState string

const (
	SnapshotPending SnapshotState = "pending" // being taken
	SnapshotReady   SnapshotState = "ready"
)

// Snapshot is the content of a volume at one moment.
type Snapshot struct {
	ID        vol.ID
	Name      string
	Volume    string
	State     SnapshotState
	Created   time.Time
	Size      uint64   // bytes
	Mapped    uint64   // bytes; 0 when this node does not hold it
	Group     []string // volumes with a snapshot of the same moment
	Scheduled bool
	// Replicated: taken for a copy in another cluster.
	Replicated bool
	ForBackup  bool      // the next backup deletes it
	Temporary  bool      // the cluster deletes it a day after it was last read
	Clones     []string  // volumes that were cloned from it
	Locked     time.Time // until then nobody can delete it; zero: it was never locked
}

// Schedule says when snapshots of a volume are taken, and how many stay.
type Schedule struct {
	Volume    string
	Every     time.Duration
	Keep      int // how many of the newest snapshots stay
	KeepDaily int // for how many older days the newest snapshot stays
	Last      time.Time
	Next      time.Time
	Snapshots int // taken by it and not deleted yet
}

// SnapshotRef names a snapshot. Names are used again, so a caller that has looked at the snapshot also gives its ID.
type SnapshotRef struct {
	Volume, Name string
	ID           vol.ID // 0: any snapshot of that name
}

// Check refuses the snapshot that has the name now, unless the reference means that snapshot.
func (r SnapshotRef) Check(now vol.ID) error {
	if r.ID == 0 || r.ID == now {
		return nil
	}
	return fmt.Errorf("%w: snapshot %s was replaced by another one of that name\n  see: twinsan snapshot list",
		ErrRefused, r.Name)
}

// CloneSpec describes a volume to make from a snapshot.
type CloneSpec struct {
	Volume, Snapshot string
	Name             string
	Size             uint64 // bytes; 0: that of the snapshot
	Hosts            []string
	AnyHost          bool
	RequestID        string
}

// ChangesSpec asks for the differences between two snapshots of a volume.
type ChangesSpec struct {
	Volume    string
	From      string // empty: all that To holds
	To        string
	Offset    uint64 // bytes: where to begin
	OwnerOnly bool   // do not ask another node
}

// ChangedRange is a run of bytes in which two snapshots differ.
type ChangedRange = transfer.Range

// SnapshotAct is one step of a snapshot or a rollback on the owner of a volume.
type SnapshotAct string

const (
	ActTake       SnapshotAct = "take"        // take it
	ActFreeze     SnapshotAct = "freeze"      // hold writes for a group
	ActTakeFrozen SnapshotAct = "take_frozen" // take it and let writes go on
	ActThaw       SnapshotAct = "thaw"        // let writes go on
	ActFind       SnapshotAct = "find"        // look whether it is there
	ActRollBack   SnapshotAct = "roll_back"
	ActReturn     SnapshotAct = "return" // roll a copy of another cluster's volume back, as a step of a turn
)

// SnapshotStep is a request to the owner of a volume.
type SnapshotStep struct {
	Act      SnapshotAct
	Volume   vol.ID
	Snapshot vol.ID
	Group    vol.ID
	Turn     uint64 // ActReturn: see cluster.Relation
}
