// Package apitest has a cluster in memory that stands behind the API in tests of
// its clients: [Backend] implements api.Backend without a store or a network.
package apitest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/alert"
	"github.com/twinsan/twinsan/server/load"
	"github.com/twinsan/twinsan/server/remote"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// Epoch is the time at which everything in a Backend happened.
var Epoch = time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)

// Backend is a cluster "lab" of data nodes a and b and witness w. Tests set its
// fields before they use it, or under Mu.
type Backend struct {
	Mu sync.Mutex // over all fields below

	State           status.Status
	Target          string
	HostList        []status.Host
	SessionList     []status.Session
	DeviceList      []status.Device
	Unreachable     []status.Unreachable
	EventList       []status.Event
	TokenList       []server.TokenInfo
	Admins          []server.Administrator
	Receivers       []alert.Receiver
	RemoteList      []server.Remote
	ReplicationList []server.Replication
	Other           remote.Other // answers other clusters
	Caller          string       // creates accounts
	Unlisted        time.Time
	Withdrawn       []string // administrators that Admits refuses
	Members         map[replication.NodeID]status.Role
	Join            string // address that tokens name
	Discovery       server.DiscoverySpec
	OtherState      string // node whose copies differ in their reservations
	// SnapshotList and ScheduleList are those of all volumes.
	SnapshotList []server.Snapshot
	ScheduleList []server.Schedule
	// Content is that of volumes, and of snapshots by VOLUME@SNAPSHOT.
	Content    map[string][]byte
	Points     []load.Point // the history of every volume
	Balance    bool
	Rebuild    bool
	ResyncRate uint32
	Latency    time.Duration // of resyncs
	Trash      time.Duration
	Quorum     status.QuorumMode
	Preferred  string
	Level      int
	Fail       error  // every call fails with it
	Old        string // why answers may be old
	Panic      bool   // every call panics
	Released   bool   // the node runs the first release, which lacks CheckReplacement
	Calls      []string
	// Followers are nodes that do not follow changes.
	Followers server.Followers

	backupPlace

	requests map[string]string
	made     int             // volumes
	deleted  []status.Volume // they can be restored
	tokens   int
	gone     int // snapshots that were deleted
	changed  chan struct{}
	accounts []account
}

// New makes a healthy cluster with one volume, "csv1".
func New() *Backend {
	gib := uint64(1 << 30)
	pool := func(live uint64) *status.Pool {
		return &status.Pool{Size: 100 * gib, Live: live, Garbage: gib, Free: 90 * gib, Usable: 80 * gib,
			Mapped: 27 * gib, Stored: 10 * gib, Caches: []status.Cache{
				{Tier: "ram", Bytes: gib, Capacity: gib, Hits: 9000, Misses: 1000},
				{Tier: "flash", Path: "/dev/fast", Bytes: 40 * gib, Capacity: 64 * gib, Hits: 600, Misses: 400,
					Written: 50 * gib},
			}}
	}
	node := func(id replication.NodeID, name string, role status.Role) status.Member {
		n := status.Member{ID: id, Name: name, Role: role, State: status.NodeUp,
			Sync: fmt.Sprintf("10.0.1.1%d:7400", id), Management: fmt.Sprintf("10.0.1.1%d:7400", id),
			API:   fmt.Sprintf("10.0.1.1%d:7443", id),
			Voter: true, Service: status.Service{Mode: status.ModeServing}, Incarnation: 4, Version: "1.0.0",
			Started: Epoch, Leader: id == 1}
		if role == status.Data {
			n.Portals, n.Pool = []string{fmt.Sprintf("10.0.2.1%d:3260", id)}, pool(10*gib)
			n.Replicas, n.InSync = 1, 1
			n.Traffic = status.Traffic{ReadOps: 1000, WriteOps: 500, ReadBytes: gib, WriteBytes: gib / 2}
		}
		return n
	}
	b := &Backend{
		Target: "iqn.2026-11.io.twinsan:lab",
		State: status.Status{
			Cluster: "lab", Health: status.Healthy, AnsweredBy: "a", Quorum: true, Leader: "a", Voters: 3, VotersUp: 3,
			Nodes: []status.Member{node(1, "a", status.Data), node(2, "b", status.Data), node(3, "w", status.Witness)},
		},
		HostList: []status.Host{{Name: "hv1", Initiators: []string{"iqn.1991-05.com.microsoft:hv1.corp.local"},
			Volumes: []string{"csv1"}, Paths: []string{"a", "b"}}},
		SessionList: []status.Session{{Node: "a", Host: "hv1", Initiator: "iqn.1991-05.com.microsoft:hv1.corp.local",
			ISID: [6]byte{0x80, 1, 2, 3, 4, 5}, TSIH: 1,
			Portal: "10.0.2.11:3260", Peer: "10.0.2.50:49152", Since: Epoch, Auth: "none", Digests: "none",
			Commands: 12, BytesIn: 4096, BytesOut: 8192}},
		DeviceList: []status.Device{
			{Node: "a", Path: "/dev/sdb", UUID: "11111111-0000-0000-0000-000000000001", Size: 100 * gib, State: "ok",
				DirectIO: true, Class: "flash", Live: 10 * gib, Free: 88 * gib, ReadLatency: 90 * time.Microsecond,
				FlushLatency: 30 * time.Microsecond},
			{Node: "b", Path: "/dev/sdb", UUID: "11111111-0000-0000-0000-000000000002", Size: 100 * gib, State: "ok",
				Class: "capacity", Live: 10 * gib, Free: 88 * gib},
		},
		EventList: []status.Event{
			{Number: 1, Time: Epoch, Severity: status.Notice, Code: "node-joined", Text: "node b joined", Node: "a"},
			{Number: 2, Time: Epoch.Add(time.Minute), Severity: status.Warning, Code: "node-down",
				Text: "node b does not answer", Node: "a"},
		},
		Members: map[replication.NodeID]status.Role{1: status.Data, 2: status.Data, 3: status.Witness},
		Join:    "10.0.1.11:7400",

		Discovery: server.DiscoverySpec{Mode: status.DiscoveryHost},
		Balance:   true,
		Rebuild:   true,
		Trash:     24 * time.Hour,
		Quorum:    status.QuorumAuto,
		Level:     2,

		requests: map[string]string{}, Content: map[string][]byte{},
		changed: make(chan struct{}),
	}
	b.add(server.VolumeSpec{Name: "csv1", Size: 2 << 40, Hosts: []string{"hv1"}, Dedup: true, Compress: true})
	b.State.Nodes[0].Owns = 1
	return b
}

// add makes a volume; the caller holds Mu or is alone.
func (b *Backend) add(spec server.VolumeSpec) *status.Volume {
	n := len(b.State.Volumes) + 1
	b.made++
	b.State.Volumes = append(b.State.Volumes, status.Volume{
		ID: vol.ID(n), Name: spec.Name, UUID: fmt.Sprintf("00000000-0000-4000-8000-%012d", b.made), LUN: uint16(n - 1),
		Serial: fmt.Sprintf("tw%06d", n), NAA: fmt.Sprintf("naa.3000000000%06d", n), Size: spec.Size,
		LogicalBlock: max(512, spec.LogicalBlock),
		Unit: status.Unit{
			PhysicalBlock: cmp.Or(spec.PhysicalBlock, 4096),
			Paths: []status.Path{
				{Node: "a", State: status.PathOptimized, Portals: []string{"10.0.2.11:3260"}},
				{Node: "b", State: status.PathNonOptimized, Portals: []string{"10.0.2.12:3260"}},
			},
		},
		Room: 70 << 30,
		Guarantees: status.Guarantees{
			WritePolicy: policyOf(spec.MirroredRAM),
			StrictReads: spec.StrictReads,
			Reserved:    spec.Reserve,
		},
		Content: status.Content{Filling: spec.Filling},
		Dedup:   spec.Dedup, Compress: spec.Compress, Thin: !spec.Thick, Hosts: spec.Hosts, AnyHost: spec.AnyHost,
		Created: Epoch,
		State:   status.VolumeOnline, Epoch: 1, Owner: "a", ServedBy: []string{"a", "b"}, Mapped: 3 << 30,
		Replicas: []status.Replica{{Node: "a", State: status.ReplicaInSync, Owner: true},
			{Node: "b", State: status.ReplicaInSync}},
	})
	return &b.State.Volumes[n-1]
}

func (b *Backend) begin(call string) error {
	b.Mu.Lock()
	b.Calls = append(b.Calls, call)
	if b.Panic {
		b.Mu.Unlock()
		panic("apitest: told to")
	}
	if b.Fail != nil {
		defer b.Mu.Unlock()
		return b.Fail
	}
	return nil
}

func (b *Backend) volume(name string) (*status.Volume, error) {
	for i := range b.State.Volumes {
		if v := &b.State.Volumes[i]; v.Name == name || v.UUID == name {
			return v, nil
		}
	}
	return nil, fmt.Errorf("volume %q: %w", name, server.ErrNotFound)
}

// Status returns State.
func (b *Backend) Status(context.Context) (*status.Status, error) {
	if err := b.begin("Status"); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	s := b.State
	s.Nodes, s.Volumes = slices.Clone(s.Nodes), slices.Clone(s.Volumes)
	s.Problems, s.Operations = slices.Clone(s.Problems), slices.Clone(s.Operations)
	for i := range s.Nodes {
		n := &s.Nodes[i]
		n.Pool, n.Scrub = copied(n.Pool), copied(n.Scrub)
	}
	for i := range s.Volumes {
		s.Volumes[i].Replicas = slices.Clone(s.Volumes[i].Replicas)
	}
	return &s, nil
}

// copied is for what leaves the lock: the API reads its answers when the next call may change the original.
func copied[T any](p *T) *T {
	if p == nil {
		return nil
	}
	c := *p
	return &c
}

// Dated returns Old.
func (b *Backend) Dated() string {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	return b.Old
}

// Info describes the cluster.
func (b *Backend) Info(context.Context) (*status.Info, error) {
	if err := b.begin("Info"); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	i := &status.Info{Name: b.State.Cluster, UUID: "22222222-0000-4000-8000-000000000000", Created: Epoch,
		Target: b.Target, FeatureLevel: b.Level, LevelKnown: 2, QuorumMode: b.Quorum, Preferred: b.Preferred,
		Balance: b.Balance, ResyncRate: b.ResyncRate, BalanceAfter: time.Minute, Rebuild: b.Rebuild,
		Trash: b.Trash, RebuildAfter: time.Hour, Leader: b.State.Leader, Quorum: b.State.Quorum, Voters: b.State.Voters,
		Discovery: b.Discovery.Mode, DiscoveryUser: b.Discovery.User, DiscoveryMutual: b.Discovery.MutualUser}
	i.ResyncLatency = cmp.Or(b.Latency, 20*time.Millisecond)
	for _, n := range b.State.Nodes {
		for _, p := range n.Portals {
			i.Portals = append(i.Portals, status.Portal{Address: p, Node: n.Name, Group: uint16(n.ID)})
		}
	}
	return i, nil
}

// CreateToken counts tokens.
func (b *Backend) CreateToken(_ context.Context, role status.Role, ttl time.Duration) (*status.Token, error) {
	if err := b.begin(fmt.Sprintf("CreateToken %s %s", role, ttl)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	b.tokens++
	return &status.Token{Text: fmt.Sprintf("tw1-token%d", b.tokens), ID: fmt.Sprintf("token%d", b.tokens), Role: role,
		Expires: Epoch.Add(ttl), Addresses: []string{b.Join}}, nil
}

// IssueCertificate answers with fixed texts.
func (b *Backend) IssueCertificate(_ context.Context, name string, csr []byte) ([]byte, []byte, time.Time, error) {
	if err := b.begin("IssueCertificate " + name); err != nil {
		return nil, nil, time.Time{}, err
	}
	defer b.Mu.Unlock()
	return []byte("certificate\n"), []byte("ca\n"), Epoch.Add(24 * time.Hour), nil
}

// Emit records an event and wakes those who follow.
func (b *Backend) Emit(e status.Event) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	b.EventList = append(b.EventList, e)
	close(b.changed)
	b.changed = make(chan struct{})
}

// Events sends EventList, and with follow what Emit adds.
func (b *Backend) Events(ctx context.Context, after uint64, follow bool, send func(status.Event) error) error {
	if err := b.begin("Events"); err != nil {
		return err
	}
	b.Mu.Unlock()
	for {
		b.Mu.Lock()
		list, changed := slices.Clone(b.EventList), b.changed
		b.Mu.Unlock()
		for _, e := range list {
			if e.Number > after {
				if err := send(e); err != nil {
					return err
				}
				after = e.Number
			}
		}
		if !follow {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Member looks into Members.
func (b *Backend) Member(id replication.NodeID) (status.Role, bool) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	r, ok := b.Members[id]
	return r, ok
}

// SetDiscovery remembers the policy.
func (b *Backend) SetDiscovery(_ context.Context, spec server.DiscoverySpec) error {
	if err := b.begin(fmt.Sprintf("SetDiscovery %s %s/%d %s/%d", spec.Mode, spec.User, len(spec.Secret),
		spec.MutualUser, len(spec.MutualSecret))); err != nil {
		return err
	}
	defer b.Mu.Unlock()
	b.Discovery = spec
	return nil
}
