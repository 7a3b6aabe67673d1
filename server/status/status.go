package status

import (
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/load"
	"github.com/twinsan/twinsan/vol"
)

// Health is how well the cluster does its work.
type Health string

const (
	Healthy     Health = "healthy"     // everything recorded is up and in sync
	Degraded    Health = "degraded"    // all volumes are served, with less protection than configured
	Unavailable Health = "unavailable" // some volume is not served, or there is no quorum
)

// Status is the whole picture of a cluster as one node sees it.
type Status struct {
	Cluster    string
	Health     Health
	Problems   []Problem // worst first
	AnsweredBy string
	Quorum     bool
	Leader     string // name of the raft leader; empty: none known
	Voters     int
	VotersUp   int
	Nodes      []Member
	Volumes    []Volume
	Operations []Operation // the running ones, and the newest that have ended
	Cuts       []Cut
	Outlook    Outlook // how much of the cluster the answering node knows
	// Risk says what the next failure of a node would do.
	Risk Risk
}

// Volume finds a volume by its name or UUID, or returns nil. A deleted volume stays until all nodes have freed it; if
// another one has the same name by then, that one is returned.
func (s *Status) Volume(name string) *Volume {
	var gone *Volume
	for i := range s.Volumes {
		switch v := &s.Volumes[i]; {
		case v.Name != name && v.UUID != name:
		case v.State != VolumeDeleting:
			return v
		default:
			gone = v
		}
	}
	return gone
}

// VolumeByID is the volume with an ID, or nil.
func (s *Status) VolumeByID(id vol.ID) *Volume {
	for i := range s.Volumes {
		if s.Volumes[i].ID == id {
			return &s.Volumes[i]
		}
	}
	return nil
}

// Problem is one thing that is wrong, or (severity Healthy) an advice.
type Problem struct {
	Severity Health
	Code     string // stable, for scripts
	// About names the part of the cluster that has the problem: "node b", "volume vm", "device /dev/sdb of node b".
	// Empty: the cluster as a whole. Code and About together name a problem for as long as it lasts.
	About  string
	Cause  string
	Risk   string
	Remedy string // the next command to type
}

// Info is the identity of a cluster and how initiators reach it.
type Info struct {
	Name         string
	UUID         string
	Created      time.Time
	Target       string // iSCSI qualified name
	Portals      []Portal
	FeatureLevel int // of the cluster
	LevelKnown   int // the highest that this node's program knows
	QuorumMode   QuorumMode
	Preferred    string // QuorumPreferred: the node that decides alone
	Balance      bool   // volumes go back to their nodes
	BalanceAfter time.Duration
	Rebuild      bool // copies of a node that has been away for RebuildAfter are rebuilt on others
	RebuildAfter time.Duration
	Trash        time.Duration // for how long a deleted volume can be restored; 0: not at all
	ResyncRate   uint32        // MiB a second that resyncs from one node may send together; 0: no limit
	// ResyncLatency is how long reads and writes may take because of a resync while a volume has one good copy.
	ResyncLatency time.Duration
	Leader        string
	Quorum        bool
	Voters        int
	// Discovery is the policy for discovery sessions, with its users.
	Discovery       DiscoveryMode
	DiscoveryUser   string
	DiscoveryMutual string
}

// Portal is an address where initiators log in.
type Portal struct {
	Address string // ip:port
	Node    string
	Group   uint16 // target portal group tag
}

// Role is what a node does in the cluster.
type Role string

const (
	Data    Role = "data"
	Witness Role = "witness"
)

// NodeState is how a node looks from the node that was asked.
type NodeState string

const (
	NodeUp       NodeState = "up"
	NodeDown     NodeState = "down"     // it does not answer
	NodeStarting NodeState = "starting" // it answers and does not serve yet
)

// Member is a node of the cluster, as Status shows it.
type Member struct {
	ID          replication.NodeID
	Name        string
	Role        Role
	State       NodeState
	Sync        string
	Management  string // the address of Sync if there is no other
	Portals     []string
	API         string
	Metrics     string
	Failure     string // why it stopped by itself since its last start; empty: it did not
	FailedDisk  bool   // the reason was a disk of its pool, which Failure names
	Detour      bool   // it does not answer at Management, and is asked at Sync
	Leader      bool
	Voter       bool
	Incarnation uint64
	Version     string
	Started     time.Time
	Owns        int
	InSync      int
	Replicas    int
	Pool        *Pool // nil: a witness, or no answer
	Traffic     Traffic
	Sessions    int
	Service
	Scrub   *Scrub // nil: a witness, or no answer
	Error   string // why it is not up, when known
	DataDir *Room  // nil: no answer
	Missing uint64 // bytes of blocks that lost devices held, and that are not fetched again yet
	Silent  bool   // it runs, and does not report; its State is NodeDown
	Stalled bool   // a write to its data directory hangs
}

// Votes says whether the member counts for a quorum now.
func (m *Member) Votes() bool { return m.Voter && m.State != NodeDown && !m.Stalled }

// Service says whether a node is in service, or leaves it.
type Service struct {
	Draining   bool // volumes and initiators leave it
	Mode       Mode
	EvacuateTo string    // empty: any node
	ModeSince  time.Time // when it was set to Mode
}

// Pool is the fill of one node's store, in bytes.
type Pool struct {
	Size      uint64
	Live      uint64 // live data and metadata
	Garbage   uint64
	Free      uint64
	Usable    uint64 // what Live may grow to before writes are refused
	Kept      uint64 // the part of Usable for reserved volumes, beyond what they use
	Mapped    uint64 // blocks that volumes map, before reduction
	Stored    uint64 // what these blocks take on the devices
	Caches    []Cache
	Reclaim   uint64 // the part of Mapped that belongs to deleted volumes and becomes free space
	Salvaged  uint64 // blocks that a salvage kept, counted as in Mapped; held until the node's replicas are filled
	Reduction Reduction
	// WriteAmplification is bytes written to the devices for each byte of new blocks, since the start.
	WriteAmplification float64
	// Refused counts the operations refused for want of space since the node started. RefusedAt is when the count was
	// last seen to rise; zero: never.
	Refused   uint64
	RefusedAt time.Time
	// Overdrawn: the node has come back with too little room for its copies, and sets no limit for writes.
	Overdrawn bool
}

// PurgeAt is the fill of a pool, in percent, from which deleted volumes make room.
const PurgeAt = 90

// Tight returns whether deleted volumes make room in the pool: nothing is kept that is deleted now.
func (p *Pool) Tight() bool { return (p.Live+p.Kept)*100 >= p.Usable*PurgeAt }

// Room is the size of a file system and what is free there, in bytes.
type Room struct{ Size, Free uint64 }

// Reduction describes what a node reduces in the background; counts are since it started.
type Reduction struct {
	Merge         bool // duplicates are looked for
	Merging       bool
	MergeDone     float64   // of the pass that runs
	MergeFinished time.Time // of the last pass
	MergeError    string    // why it ended early
	// MergedBlocks were stored twice and are not any more.
	MergedBlocks, MergedBytes uint64
	CatalogueBytes            uint64
	// RecompressedBlocks were compressed once more when the cleaner moved them.
	RecompressedBlocks, RecompressedWon uint64
}

// Cache is one level of the cache; counts are of blocks since the node started.
type Cache struct {
	Tier         string // "ram", "flash"
	Path         string // of flash
	Bytes        uint64
	Capacity     uint64
	Hits, Misses uint64
	Written      uint64 // of flash: bytes
	Failure      string // why it is off
	Warming      bool   // of flash
}

// Traffic counts what initiators moved since the node started.
type Traffic struct {
	ReadOps, WriteOps     uint64
	ReadBytes, WriteBytes uint64
}

func (t *Traffic) add(u Traffic) {
	t.ReadOps += u.ReadOps
	t.WriteOps += u.WriteOps
	t.ReadBytes += u.ReadBytes
	t.WriteBytes += u.WriteBytes
}

// Device is one disk of a node's pool.
type Device struct {
	Node     string
	Path     string
	UUID     string
	Size     uint64 // bytes
	State    string // in the words of disks.State
	DirectIO bool
	Errors   uint64 // of reads, writes and flushes since the node started
	Damaged  uint64 // blocks and pages that the disk returned damaged, since the node started
	Class    string // flash or capacity
	Live     uint64 // bytes of live data on it
	Free     uint64
	Drain    uint64 // bytes of live data when its drain began
	Stuck    string // why its drain makes no progress
	// Means of the last few dozen operations.
	ReadLatency, WriteLatency, FlushLatency time.Duration
}

// VolumeState says whether a volume is served, and with all its replicas.
type VolumeState string

const (
	VolumeOnline   VolumeState = "online"   // served, all replicas in sync
	VolumeDegraded VolumeState = "degraded" // served, some replica missing or catching up
	VolumeStarting VolumeState = "starting" // ownership is moving or the owner is starting
	VolumeOffline  VolumeState = "offline"  // nobody serves it
	VolumeDeleting VolumeState = "deleting"
)

// ReplicaState says whether a copy of a volume is in sync.
type ReplicaState string

const (
	ReplicaInSync  ReplicaState = "in_sync"
	ReplicaSyncing ReplicaState = "syncing"
	ReplicaStale   ReplicaState = "stale" // out of sync and not catching up yet
	ReplicaDown    ReplicaState = "down"  // its node does not answer
)

// Replica is one copy of a volume.
type Replica struct {
	Node        string
	State       ReplicaState
	Owner       bool
	ResyncDone  uint64 // bytes
	ResyncTotal uint64 // bytes
	ResyncSent  uint64 // bytes of contents that had to be sent
	ResyncLeft  time.Duration
	Since       time.Time // when it fell out of sync; zero: it is in sync, or never was
	Good        bool      // it is recorded as in sync, whatever its State
	Lost        bool      // it is recorded as in sync but was lost (see CopyLost); State is ReplicaStale
	Obstacle    string    // why the owner cannot fill it, although its node is up; State is ReplicaStale
	Unlinked    bool      // the obstacle is that the owner has no connection to its node
}

// Volume is a mirrored disk that initiators see as a logical unit.
type Volume struct {
	ID           vol.ID
	Name         string
	UUID         string
	LUN          uint16
	Serial       string
	NAA          string
	Size         uint64 // bytes
	LogicalBlock uint32 // bytes
	Dedup        bool
	Compress     bool
	Thin         bool
	Hosts        []string
	AnyHost      bool
	Created      time.Time
	State        VolumeState
	Epoch        uint64
	Owner        string
	Replicas     []Replica
	Mapped       uint64 // bytes that hosts wrote and that are not zero
	Traffic      Traffic
	Load         load.Load // through all nodes, now
	ServedBy     []string

	Unit
	Room      uint64 // bytes for new data in the fullest pool of its in-sync copies, as the owner knows it
	Snapshots int
	Content

	Preferred string // the node that should own it; empty: none
	Lineage   string // UUID, since it was promoted by force; empty: it never was

	Guarantees
}

// Unit is a volume as the device servers see it.
type Unit struct {
	PhysicalBlock uint32   // bytes
	ReadOnly      []string // the Hosts whose writes are refused
	Paths         []Path
	// Counts are the commands of all nodes since each of them started.
	Counts       []ClassCount
	Reservations *Reservations // nil: none
}

// Content says where a volume's content comes from, and where it is copied to.
type Content struct {
	Origin       string    // VOLUME@SNAPSHOT that it was cloned from, while that exists
	Restoring    bool      // it is being rolled back to a snapshot
	Filling      string    // the content with which it is being filled; empty: it is whole
	Arriving     bool      // hosts can use it although it is being filled
	Remote       string    // another cluster with a copy of it
	RemoteCopy   bool      // it is a read-only copy of the volume in that cluster
	RemoteNewest time.Time // the moment of the newest content that both have
}

// Guarantees are what hosts can rely on with a volume.
type Guarantees struct {
	WritePolicy  WritePolicy
	DurableAlone bool // the policy is mirrored-ram, and not in force while fewer than two copies are in sync
	StrictReads  bool // reads are confirmed by all copies in sync
	Reserved     bool // every pool with a copy keeps room for all of it
}

// WritePolicy says when a write is answered.
type WritePolicy string

// The write policies.
const (
	// Durable: when it is on stable storage of every copy in sync.
	Durable WritePolicy = "durable"
	// MirroredRAM: when at least two copies have written it, before they flush it; hosts see a volatile write cache.
	MirroredRAM WritePolicy = "mirrored-ram"
)

// ParseWritePolicy reads a policy; the empty text is Durable.
func ParseWritePolicy(text string) (WritePolicy, error) {
	switch p := WritePolicy(text); p {
	case "":
		return Durable, nil
	case Durable, MirroredRAM:
		return p, nil
	}
	return "", fmt.Errorf("%w: write policy %q: want durable or mirrored-ram", cluster.ErrInvalid, text)
}

// PathState is what initiators are told of a volume's path through a node.
type PathState string

const (
	PathOptimized    PathState = "optimized"     // the owner's
	PathNonOptimized PathState = "non_optimized" // forwards to the owner
	PathUnavailable  PathState = "unavailable"
)

// Path is the way to a volume through one node.
type Path struct {
	Node     string
	State    PathState
	Portals  []string
	Sessions int // of initiators that see the volume
}

// Host is a named set of initiators.
type Host struct {
	Name       string
	Initiators []string
	CHAPUser   string
	MutualUser string
	Volumes    []string
	Paths      []string // nodes that it is logged in to
}

// Session is one iSCSI session.
type Session struct {
	Node      string
	Host      string // empty: an initiator of no host
	Initiator string
	ISID      [6]byte
	TSIH      uint16
	Portal    string
	Peer      string
	Since     time.Time
	Auth      string
	Digests   string
	Commands  uint64
	BytesIn   uint64
	BytesOut  uint64
	Tasks     int
}

// Severity of an event.
type Severity string

const (
	Notice  Severity = "info"
	Warning Severity = "warning"
	Failure Severity = "error"
)

// Event is a fact that the cluster recorded.
type Event struct {
	Number   uint64
	Time     time.Time
	Severity Severity
	Code     string
	Text     string
	Node     string
	Caller   string // who asked for the change, and from where; empty: the node itself
}

// Token lets one node join, once.
type Token struct {
	Text      string
	ID        string // names it in lists
	Role      Role
	Expires   time.Time
	Addresses []string // sync addresses of data nodes
}

// Digest is the result for one replica when replicas are compared: it is equal (Sum), differs (Different) or was not
// compared (Error).
type Digest struct {
	Node      string
	Sum       []byte   // SHA-256 over the content; equal replicas have equal ones
	Different []uint32 // chunks of 1 MiB, the first 64
	Snapshots []string // snapshots that differ, and in what
	State     bool     // reservations or mode pages differ
	Error     string
}

// Unreachable is a node that could not be asked.
type Unreachable struct {
	Node  string
	Error string
}

// Report is what only the node itself knows. Nodes ask each other for it.
type Report struct {
	Node     replication.NodeID
	Version  string
	Started  time.Time
	Ready    bool
	Pool     *Pool
	Devices  []Device
	Sessions []Session
	Volumes  []VolumeReport
	Scrub    *Scrub // nil on a witness
	DataDir  *Room  // of its data directory
	Stalled  bool   // a write there hangs
	Closed   []ClosedAddress
	Cuts     []Cut     // from this node
	Clock    time.Time // what the clock of the node shows; zero: an older program does not say it
}

// VolumeReport is a node's view of one volume of which it has a replica.
type VolumeReport struct {
	ID       vol.ID
	Standing *replication.Standing // of the copy there; nil: none
	Role     string                // in replication's words
	Owner    bool                  // it serves as owner
	Served   bool                  // initiators reach the volume through this node
	Epoch    vol.Epoch
	Mapped   uint64
	Traffic  Traffic
	Load     load.Load
	Replicas []Replica // as the owner sees them; Node is the name

	Room         uint64 // see Volume
	Reserving    uint64 // bytes that the pool there would keep in addition if the volume were reserved
	Counts       []ClassCount
	Reservations *Reservations
}
