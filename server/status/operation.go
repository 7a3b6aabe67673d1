package status

import (
	"cmp"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// OperationState is how far a background operation is.
type OperationState string

const (
	OperationRunning   OperationState = "running"
	OperationDone      OperationState = "done"
	OperationCancelled OperationState = "cancelled"
	OperationFailed    OperationState = "failed"
)

// OperationKind is what a background operation does.
type OperationKind string

const (
	OperationAddReplica  OperationKind = "replica_add"
	OperationMoveReplica OperationKind = "replica_move"
	OperationBackup      OperationKind = "backup"
	OperationRestore     OperationKind = "restore"
)

// Operation is a change that takes time and goes on in the background, even if nodes stop and start meanwhile.
type Operation struct {
	ID       uint64
	Kind     OperationKind
	State    OperationState
	Volume   string
	From, To string // nodes; From is empty if no replica leaves one
	Target   string // of a backup
	Started  time.Time
	Ended    time.Time // zero while it runs
	Text     string    // why it failed, or what it waits for
	// Done of Total bytes of the new replica have been compared, while it is filled.
	Done, Total uint64
	Left        time.Duration // to go, by the rate so far; 0: not known
}

var operationStates = map[cluster.OperationState]OperationState{
	cluster.OperationRunning: OperationRunning, cluster.OperationDone: OperationDone,
	cluster.OperationCancelled: OperationCancelled, cluster.OperationFailed: OperationFailed,
}

func OperationOf(state *cluster.State, o *cluster.Operation) Operation {
	x := Operation{ID: o.ID, Kind: OperationAddReplica, State: operationStates[o.State], To: state.NodeName(o.To),
		Started: o.Started, Ended: o.Ended, Text: o.Text, Volume: state.VolumeName(o.Volume)}
	if o.Kind == cluster.OperationMove {
		x.Kind, x.From = OperationMoveReplica, state.NodeName(o.From)
	}
	if o.Kind == cluster.OperationBackup || o.Kind == cluster.OperationRestore {
		backupOperation(state, o, &x)
	}
	return x
}

// backupOperation describes a backup that is being made, or restored.
func backupOperation(state *cluster.State, o *cluster.Operation, x *Operation) {
	x.Kind, x.To, x.Target = OperationBackup, "", o.Target
	if o.Kind == cluster.OperationRestore {
		x.Kind = OperationRestore
	}
	j := state.BackupJob(o.ID)
	if j == nil {
		return
	}
	x.Done, x.Total = j.Done, j.Total
	switch {
	case j.Node == 0 && j.Failures > 0:
		x.Text = fmt.Sprintf("%s; the next attempt begins at %s", j.Trouble, cluster.Moment(j.Retry))
	case j.Node == 0:
		x.Text = "waits for a node"
	default:
		x.Text = fmt.Sprintf("by node %s, %s/s", state.NodeName(j.Node), vol.Size(j.Rate))
	}
}

// mergeOperations adds to the running operations the progress that the owners report.
func mergeOperations(s *Status) {
	for i := range s.Operations {
		o := &s.Operations[i]
		v := s.Volume(o.Volume)
		if o.State != OperationRunning || v == nil || o.Target != "" {
			continue
		}
		for _, r := range v.Replicas {
			if r.Node != o.To {
				continue
			}
			switch o.Done, o.Total, o.Left = r.ResyncDone, r.ResyncTotal, r.ResyncLeft; r.State {
			case ReplicaDown:
				o.Text = "node " + o.To + " does not answer"
			case ReplicaStale:
				if o.Text = cmp.Or(r.Obstacle, "waits for its turn"); !HasGood(v) {
					o.Text = "waits for a node with a good copy of the volume: none answers"
				}
			case ReplicaInSync:
				o.Text = "in sync; the replica on node " + o.From + " is about to go"
			}
		}
	}
}
