package api

import (
	"context"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/status"
)

// Backend is a node, as the services need it. All methods may be called concurrently and end with ctx. A uuid may stand
// in the place of a name. The caller owns what the methods return.
type Backend interface {
	TrustBackend
	ClusterBackend
	LoadBackend
	NodeBackend
	VolumeBackend
	SnapshotBackend
	HostBackend
	ReplicaBackend
	MaintenanceBackend
	SettingsBackend
	AccountBackend
	TransferBackend
	AlertBackend
	BackupBackend
	RemoteBackend
	ReplicationBackend
	Settler
}

// BackendOf puts the rooms of a node together.
func BackendOf(n *server.Node) Backend {
	return struct {
		TrustBackend
		ClusterBackend
		LoadBackend
		NodeBackend
		VolumeBackend
		SnapshotBackend
		HostBackend
		ReplicaBackend
		MaintenanceBackend
		SettingsBackend
		AccountBackend
		TransferBackend
		AlertBackend
		BackupBackend
		RemoteBackend
		ReplicationBackend
		Settler
	}{n.Trust, n.Observer, n, n, n.Volumes, n.Snapshots, n.Hosts, n.Replicas, n.Maintenance, n.Settings, n.Accounts,
		n.Transfers, n.Alerts, n.Backups, n.Remotes, n.Replications, n}
}

// ClusterBackend answers for the cluster as a whole.
type ClusterBackend interface {
	// Status also answers without a quorum. It asks every node, and waits for a silent one no longer than a second or
	// two.
	Status(ctx context.Context) (*status.Status, error)
	// Dated says why the node's picture of the cluster may be old, and which nodes to ask instead; empty: it is
	// current. No other node is asked.
	Dated() string
	// Info returns the identity of the cluster from local state.
	Info(ctx context.Context) (*status.Info, error)
	// Events calls send for the events after number after, in order. With follow
	// it goes on until ctx ends or send fails.
	Events(ctx context.Context, after uint64, follow bool, send func(status.Event) error) error
	// Member returns the role of a node; false: it does not belong to the cluster.
	Member(id replication.NodeID) (status.Role, bool)
}

// NodeBackend shows and changes nodes, their devices and their pools.
type NodeBackend interface {
	// Devices lists the devices of one node, or of all when node is empty, and
	// the nodes that did not answer.
	Devices(ctx context.Context, node string) ([]status.Device, []status.Unreachable, error)
	// ChangeDevice changes the devices of a node's pool; see server.DeviceChange. On another node than the named one it
	// returns a *server.Elsewhere, or with nodeOnly an error.
	ChangeDevice(ctx context.Context, c server.DeviceChange, nodeOnly bool) (*status.Device, error)
	// Sessions lists the sessions of all nodes, and the nodes that did not answer.
	Sessions(ctx context.Context) ([]status.Session, []status.Unreachable, error)
	// Listening records that the node cannot listen at an address, and why; with nil, that it listens there again.
	Listening(service, address string, err error)
	// Report returns what only this node knows. No other node is asked.
	Report(ctx context.Context) (*status.Report, error)
	// ScrubNode shows, starts or stops the scrub of a data node's pool; it does not wait for the end of a pass. On
	// another node it returns a *server.Elsewhere, or with here an error.
	ScrubNode(ctx context.Context, name string, action server.ScrubAction, fullSpeed, here bool) (*status.Scrub, error)
	// MergeNode shows, starts or stops the merging of duplicates in a data node's pool; it does not wait for the end of
	// a pass. On another node it returns a *server.Elsewhere, or with here an error.
	MergeNode(ctx context.Context, name string, action server.MergeAction, here bool) (*server.Merge, error)
	// ExplainPool walks the maps of a node's pool. progress gets the finished part, from 0 to 1; an error from progress
	// ends the walk. On another node it returns a *server.Elsewhere, or with here an error.
	ExplainPool(ctx context.Context, name string, exact, here bool,
		progress func(done float64) error) (*server.PoolExplained, error)
}

// VolumeBackend manages volumes. Changes are committed in the cluster on return.
type VolumeBackend interface {
	// CreateVolume is idempotent by VolumeSpec.RequestID.
	CreateVolume(ctx context.Context, spec server.VolumeSpec) (*status.Volume, error)
	// DeleteVolume refuses a volume in use, and one with snapshots, unless d allows it.
	DeleteVolume(ctx context.Context, d server.Deletion) (*status.Volume, []status.Session, error)
	// DeletedVolumes lists the deleted volumes that can be restored, in the order of their deletion.
	DeletedVolumes(ctx context.Context) ([]server.DeletedVolume, error)
	// RestoreVolume brings a deleted volume back, under another name if that is not empty.
	RestoreVolume(ctx context.Context, name, as string) (*status.Volume, error)
	// SetWritePolicy changes when writes to a volume are answered.
	SetWritePolicy(ctx context.Context, name string, p status.WritePolicy) (*status.Volume, error)
	// SetStrictReads changes whether reads of a volume are confirmed by all copies in sync.
	SetStrictReads(ctx context.Context, name string, strict bool) (*status.Volume, error)
	// SetReserved changes whether every pool with a copy keeps room for all of a volume.
	SetReserved(ctx context.Context, name string, reserve bool) (*status.Volume, error)
	// ResizeVolume grows a volume to size bytes.
	ResizeVolume(ctx context.Context, name string, size uint64) (*status.Volume, error)
	// CheckVolume compares every replica with the owner's; it takes as long as reading the maps. On another node than
	// the owner it returns a *server.Elsewhere, or with ownerOnly an error.
	CheckVolume(ctx context.Context, name string, ownerOnly bool) (digests []status.Digest, equal bool, err error)
	// MoveVolume makes another node the owner. If this node is not the owner, it asks the owner, unless ownerOnly.
	MoveVolume(ctx context.Context, name, to string, ownerOnly bool) (*status.Volume, error)
	// ClearReservations drops the reservations of a volume and returns them; with dryRun nothing changes. On another
	// node than the owner it returns a *server.Elsewhere, or with ownerOnly an error.
	ClearReservations(ctx context.Context, name string, dryRun,
		ownerOnly bool) (*status.Volume, *status.Reservations, error)
	// MapVolume lets more hosts see a volume; with readOnly their writes are refused.
	MapVolume(ctx context.Context, volume string, hosts []string, readOnly bool) (*status.Volume, error)
	// UnmapVolume takes a volume away from hosts.
	UnmapVolume(ctx context.Context, volume string, hosts []string) (*status.Volume, error)
	// SetVolumeHosts lets exactly these hosts, or with any every initiator, see a volume.
	SetVolumeHosts(ctx context.Context, volume string, hosts []string, any bool) (*status.Volume, error)
}

// SnapshotBackend manages snapshots. Changes are committed in the cluster on return.
type SnapshotBackend interface {
	// Snapshots lists the snapshots of a volume, or of all volumes when the name is empty, oldest first. If this node
	// has no copy of a snapshot, the owner is asked how much the snapshot maps, unless nodeOnly.
	Snapshots(ctx context.Context, volume string, nodeOnly bool) ([]server.Snapshot, error)
	// CreateSnapshots takes a snapshot of each volume at one moment; it is idempotent by request.
	CreateSnapshots(ctx context.Context, name string, volumes []string, request string) ([]server.Snapshot, error)
	// TakeTemporary is like CreateSnapshots. The cluster deletes the snapshots a day after they were last read.
	TakeTemporary(ctx context.Context, name string, volumes []string, request string) ([]server.Snapshot, error)
	// LockSnapshots locks snapshots, given as Volume and Name, for a time from now on.
	LockSnapshots(ctx context.Context, list []server.Snapshot, keep time.Duration) ([]server.Snapshot, error)
	// DeleteSnapshot deletes a snapshot. With dryRun nothing changes.
	DeleteSnapshot(ctx context.Context, ref server.SnapshotRef, dryRun bool) (*server.Snapshot, error)
	// Changes calls send for the ranges in which two snapshots differ, in order; next is the offset at which to go on.
	// ranges is valid until send returns.
	Changes(ctx context.Context, spec server.ChangesSpec,
		send func(ranges []server.ChangedRange, next uint64) error) error
	// CloneSnapshot makes a volume from a snapshot; it is idempotent by CloneSpec.RequestID.
	CloneSnapshot(ctx context.Context, spec server.CloneSpec) (*status.Volume, error)
	// RollBackVolume refuses a volume in use unless inUse. With dryRun nothing changes.
	RollBackVolume(ctx context.Context, ref server.SnapshotRef, dryRun,
		inUse bool) (*status.Volume, *server.Snapshot, []status.Session, error)
	// Schedules lists all schedules.
	Schedules(ctx context.Context) ([]server.Schedule, error)
	// SetSchedule sets or replaces the schedule of a volume.
	SetSchedule(ctx context.Context, volume string, every time.Duration, keep, keepDaily int) (*server.Schedule, error)
	// RemoveSchedule removes the schedule of a volume; its snapshots stay.
	RemoveSchedule(ctx context.Context, volume string) error
	// SnapshotStep does one step on this node, the owner of the volume.
	SnapshotStep(ctx context.Context, step server.SnapshotStep) (found bool, err error)
}

// HostBackend manages hosts. Changes are committed in the cluster on return.
type HostBackend interface {
	// Hosts lists the hosts and where they are logged in.
	Hosts(ctx context.Context) ([]status.Host, error)
	// AddHost makes a host.
	AddHost(ctx context.Context, spec server.HostSpec) (*status.Host, error)
	// SetHost changes a host; it refuses to remove initiators that are logged in, unless HostChange.InUse.
	SetHost(ctx context.Context, name string, change server.HostChange) (*status.Host, error)
	// RemoveHost refuses a host that is logged in unless inUse. With dryRun nothing changes.
	RemoveHost(ctx context.Context, name string, dryRun, inUse bool) (*status.Host, error)
	// SetDiscovery sets how initiators prove themselves for discovery.
	SetDiscovery(ctx context.Context, spec server.DiscoverySpec) error
}

// ReplicaBackend manages the copies of volumes. Changes are recorded on return; long work goes on as an operation.
type ReplicaBackend interface {
	// AddReplica gives a volume a copy on a node. replaces names the node whose copy is removed afterwards, or is
	// empty.
	AddReplica(ctx context.Context, volume, node, replaces string) (*status.Operation, error)
	// RemoveReplica never removes the last good copy; force allows that only one is left.
	RemoveReplica(ctx context.Context, volume, node string, force, dryRun bool) (*status.Volume, error)
	// Promote makes a copy the only good one.
	Promote(ctx context.Context, spec server.PromoteSpec) (*server.Promotion, error)
	// Operations lists the running operations and the last ones that have ended.
	Operations(ctx context.Context) ([]status.Operation, error)
	// CancelOperation takes back what the operation has made.
	CancelOperation(ctx context.Context, id uint64) (*status.Operation, error)
}

// MaintenanceBackend takes nodes out of service, for a while or for good. Changes are recorded on return.
type MaintenanceBackend interface {
	// SetMaintenance also returns the harm that a stop of the node would do.
	SetMaintenance(ctx context.Context, node string, enter, force, dryRun bool) (*status.Member, []string, error)
	// DrainNode records that initiators and volumes leave a node, or may come back;
	// it does not wait for them.
	DrainNode(ctx context.Context, name string, drain bool) (*status.Member, error)
	// CheckReplacement lists the side effects of replacing a node by another one, or returns why that is refused.
	CheckReplacement(ctx context.Context, node, by string, inUse bool) ([]string, error)
	// EvacuateNode begins to move the replicas of a node away, or with stop ends that. inUse: also if hosts are logged
	// in to no other node.
	EvacuateNode(ctx context.Context, node, to string, stop, inUse bool) (*status.Member, error)
	// RemoveNode returns the side effects in words.
	RemoveNode(ctx context.Context, node string, lost, inUse, dryRun bool) ([]string, error)
}

// SettingsBackend changes the cluster's settings and its feature level. Changes are recorded on return.
type SettingsBackend interface {
	// SetRebuild sets whether the copies of a lost node are rebuilt on others.
	SetRebuild(ctx context.Context, on bool, after time.Duration) error
	// SetResyncRate limits what all resyncs from one node send together, in MiB a second; 0: no limit.
	SetResyncRate(ctx context.Context, rate uint32) error
	// SetResyncLatency sets how long reads and writes may take because of a resync while a volume has one good copy; 0:
	// the default.
	SetResyncLatency(ctx context.Context, d time.Duration) error
	// SetTrash sets for how long volumes that are deleted from now on can be restored; 0: not at all.
	SetTrash(ctx context.Context, keep time.Duration) error
	// SetBalance sets whether, and after what time, volumes go back to their nodes.
	SetBalance(ctx context.Context, on bool, after time.Duration) error
	// SetQuorum sets which nodes vote.
	SetQuorum(ctx context.Context, mode status.QuorumMode, preferred string) error
	// UpgradePlan asks all nodes which feature level they know.
	UpgradePlan(ctx context.Context) (*server.UpgradePlan, error)
	// RaiseLevel raises the feature level for good.
	RaiseLevel(ctx context.Context, level int) error
}

// TransferBackend moves the content of volumes.
type TransferBackend interface {
	// ReadSnapshot sends the content of a snapshot, or its differences from an older one, in the order of offsets. Data
	// is valid until send returns.
	ReadSnapshot(ctx context.Context, spec server.ChangesSpec, head func(*server.ContentHead) error,
		send func(server.ContentPart) error) error
	// WriteVolume fills a volume that no host sees with the parts of next, until that returns io.EOF. done gets the
	// offset before which everything is on stable storage, first of all where to begin: at 0, or with resume where an
	// earlier call with the same content has stopped.
	WriteVolume(ctx context.Context, spec server.FillSpec, next func() (server.ContentPart, error),
		done func(offset uint64) error) error
}
