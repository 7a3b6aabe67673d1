package cluster

import (
	"errors"
	"time"

	"github.com/twinsan/twinsan/server/cluster/state"
)

// The values of the replicated state under the names by which callers of this package know them. Package state has
// their meaning.
type (
	State          = state.State
	ClusterInfo    = state.ClusterInfo
	Node           = state.Node
	Addresses      = state.Addresses
	NodeMode       = state.NodeMode
	Volume         = state.Volume
	Left           = state.Left
	Host           = state.Host
	DiscoveryMode  = state.DiscoveryMode
	Snapshot       = state.Snapshot
	Schedule       = state.Schedule
	Trashed        = state.Trashed
	Operation      = state.Operation
	OperationState = state.OperationState
	Settings       = state.Settings
	QuorumMode     = state.QuorumMode
	Event          = state.Event
	Severity       = state.Severity
	Account        = state.Account
	AccountRole    = state.AccountRole
	AlertKind      = state.AlertKind
	AlertSeverity  = state.AlertSeverity
	AlertReceiver  = state.AlertReceiver
	AlertKey       = state.AlertKey
	ToldAlert      = state.ToldAlert
	AlertReport    = state.AlertReport
	KeyRotation    = state.KeyRotation
	SnapshotSpec   = state.TakeSnapshots
	BackupTarget   = state.BackupTarget
	BackupSchedule = state.BackupSchedule
	BackupKeep     = state.BackupKeep
	BackupJob      = state.BackupJob
	BackupProgress = state.BackupProgress
	BackupOutcome  = state.EndBackupJob
	SavedVolume    = state.SavedVolume
	Pong           = state.Pong
	Remote         = state.Remote
	RateWindow     = state.RateWindow
	Relation       = state.Relation
	RelationRole   = state.RelationRole
	RelationMember = state.Member
	Point          = state.Point
	// RelationChange is a change of a relation; see Changes.ChangeRelation.
	RelationChange  = state.ChangeRelation
	ArrivedSnapshot = state.ArrivedSnapshot
)

// The constants of these values.
const (
	FeatureLevel  = state.FeatureLevel
	LevelGroups   = state.LevelGroups
	LevelLost     = state.LevelLost
	LevelMissed   = state.LevelMissed
	LevelSparse   = state.LevelSparse
	LevelHoles    = state.LevelHoles
	LevelReclone  = state.LevelReclone
	LevelDoors    = state.LevelDoors
	LevelFamilies = state.LevelFamilies
	LevelDoubles  = state.LevelDoubles
	LevelAmends   = state.LevelAmends
	LevelFilling  = state.LevelFilling

	RoleData    = state.RoleData
	RoleWitness = state.RoleWitness

	ModeServing     = state.ModeServing
	ModeMaintenance = state.ModeMaintenance
	ModeEvacuating  = state.ModeEvacuating

	MaxVolumeSnapshots = state.MaxVolumeSnapshots

	DiscoveryAsHost = state.DiscoveryAsHost
	DiscoveryOpen   = state.DiscoveryOpen
	DiscoveryCHAP   = state.DiscoveryCHAP

	SnapshotPending = state.SnapshotPending
	SnapshotReady   = state.SnapshotReady

	OperationAdd  = state.OperationAdd
	OperationMove = state.OperationMove

	OperationBackup  = state.OperationBackup
	OperationRestore = state.OperationRestore

	OperationRunning   = state.OperationRunning
	OperationDone      = state.OperationDone
	OperationCancelled = state.OperationCancelled
	OperationFailed    = state.OperationFailed

	QuorumAuto      = state.QuorumAuto
	QuorumWitness   = state.QuorumWitness
	QuorumPreferred = state.QuorumPreferred
	QuorumMajority  = state.QuorumMajority

	Info            = state.Info
	Warning         = state.Warning
	Error           = state.Error
	EventNodeFailed = state.EventNodeFailed

	Viewer      = state.Viewer
	Operator    = state.Operator
	Administers = state.Administers

	AlertMail    = state.AlertMail
	AlertWebhook = state.AlertWebhook
	AlertSlack   = state.AlertSlack
	AlertTeams   = state.AlertTeams
	AlertNtfy    = state.AlertNtfy
	AlertSyslog  = state.AlertSyslog

	AlertAdvice      = state.AlertAdvice
	AlertDegraded    = state.AlertDegraded
	AlertUnavailable = state.AlertUnavailable

	MaxTold     = state.MaxTold
	MaxToldText = state.MaxToldText

	KeysRest = state.KeysRest

	RelationSends    = state.RelationSends
	RelationYields   = state.RelationYields
	RelationReceives = state.RelationReceives
	RelationTakes    = state.RelationTakes
)

// The kinds of errors of mutations, for errors.Is. The text of the error itself
// says what happened, what is at risk and what to do.
var (
	ErrExists    = state.ErrExists
	ErrNotFound  = state.ErrNotFound
	ErrInvalid   = state.ErrInvalid
	ErrRefused   = state.ErrRefused
	ErrToken     = state.ErrToken
	ErrNotMember = state.ErrNotMember

	// ErrNoQuorum: no leader could be reached in time. Unless the error is also replication.ErrOutcomeUnknown, the
	// mutation has not taken effect and will not.
	ErrNoQuorum = errors.New("the cluster has no quorum")
	// ErrClosed: the Cluster is closed.
	ErrClosed = errors.New("the cluster member is closed")
	// ErrHistory is given to Config.Fatal when this node has to start anew: the others have gone on from an earlier
	// state.
	ErrHistory = errors.New("the cluster's log is not the one that this node followed")
	// ErrRemoved is given to Config.Fatal when this node was removed from the cluster.
	ErrRemoved = errors.New("this node was removed from the cluster")
)

func errorf(kind error, format string, args ...any) error { return state.Errorf(kind, format, args...) }

// Moment formats a time for a message, in UTC.
func Moment(t time.Time) string { return state.Moment(t) }
