package status

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// picture is a cluster of nodes a and b, witness w and one volume, as recorded.
func picture() *Status {
	return &Status{
		Cluster: "lab", Quorum: true, Leader: "a", Voters: 3,
		Nodes: []Member{
			{ID: 1, Name: "a", Role: Data, Voter: true},
			{ID: 2, Name: "b", Role: Data, Voter: true},
			{ID: 3, Name: "w", Role: Witness, Voter: true},
		},
		Volumes: []Volume{{ID: 7, Name: "vm", Owner: "a", Size: 1 << 30, Replicas: []Replica{
			{Node: "a", State: ReplicaInSync}, {Node: "b", State: ReplicaInSync},
		}}},
	}
}

func answers() map[replication.NodeID]reply {
	return map[replication.NodeID]reply{
		1: {Report: &Report{Node: 1, Ready: true, Pool: &Pool{Live: 10, Usable: 100}, Volumes: []VolumeReport{
			{ID: 7, Owner: true, Served: true, Mapped: 4096, Traffic: Traffic{WriteOps: 2}}}}},
		2: {Report: &Report{Node: 2, Ready: true, Pool: &Pool{Live: 10, Usable: 100}, Volumes: []VolumeReport{
			{ID: 7, Served: true, Mapped: 4096, Traffic: Traffic{WriteOps: 3}}}}},
		3: {Report: &Report{Node: 3, Ready: true}},
	}
}

func TestMerge(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(s *Status, r map[replication.NodeID]reply)
		health Health
		state  VolumeState
		codes  []string
	}{
		{"all well", func(*Status, map[replication.NodeID]reply) {}, Healthy, VolumeOnline, nil},
		{"witness down", func(_ *Status, r map[replication.NodeID]reply) { r[3] = reply{Err: errors.New("refused")} },
			Degraded, VolumeOnline, []string{"witness-down"}},
		{"replica's node down, still recorded in sync", func(_ *Status, r map[replication.NodeID]reply) {
			delete(r, 2)
		},
			Degraded, VolumeDegraded, []string{"node-down", "replica-out-of-sync"}},
		{"node that said why it stopped", func(s *Status, r map[replication.NodeID]reply) {
			s.Nodes[1].Failure = "node b has stopped: raft store"
			delete(r, 2)
		}, Degraded, VolumeDegraded, []string{"node-failed", "replica-out-of-sync"}},
		{"one that is back since", func(s *Status, _ map[replication.NodeID]reply) {
			s.Nodes[1].Failure = "node b has stopped: raft store"
		},
			Healthy, VolumeOnline, nil},
		{"node that answers at its sync address alone", func(_ *Status, r map[replication.NodeID]reply) {
			r[2] = reply{Report: r[2].Report, detour: true}
		},
			Degraded, VolumeOnline, []string{"management-unreachable"}},
		{"owner's node down", func(_ *Status, r map[replication.NodeID]reply) { delete(r, 1) },
			Unavailable, VolumeStarting, []string{"volume-starting", "node-down"}},
		{"both down", func(_ *Status, r map[replication.NodeID]reply) { delete(r, 1); delete(r, 2) },
			Unavailable, VolumeOffline, []string{"volume-offline", "node-down", "node-down"}},
		{"resync", func(s *Status, r map[replication.NodeID]reply) {
			s.Volumes[0].Replicas[1].State = ReplicaStale
			r[1].Report.Volumes[0].Replicas = []Replica{{Node: "b", State: ReplicaSyncing, ResyncDone: 1 << 20,
				ResyncTotal: 3 << 20}}
		}, Degraded, VolumeDegraded, []string{"replica-out-of-sync"}},
		{"no owner recorded", func(s *Status, _ map[replication.NodeID]reply) { s.Volumes[0].Owner = "" },
			Unavailable, VolumeStarting, []string{"volume-starting"}},
		{"starting node", func(_ *Status, r map[replication.NodeID]reply) {
			r[2].Report.Ready = false
			r[2].Report.Volumes = nil
		}, Degraded, VolumeOnline, []string{"node-starting"}},
		{"no quorum", func(s *Status, r map[replication.NodeID]reply) { s.Quorum = false; delete(r, 3); delete(r, 2) },
			Unavailable, VolumeDegraded, []string{"quorum-lost", "node-down", "witness-down", "replica-out-of-sync"}},
		{"no quorum, and the owner down", func(s *Status, r map[replication.NodeID]reply) {
			s.Quorum = false
			delete(r, 1)
			delete(r, 3)
		},
			Unavailable, VolumeStarting, []string{"quorum-lost", "volume-offline", "node-down", "witness-down"}},
		{"asked while it starts", func(s *Status, r map[replication.NodeID]reply) {
			s.AnsweredBy, s.Outlook, s.Quorum, s.Leader = "b", Starting, false, ""
			s.Volumes[0].Owner, r[1].Report.Volumes[0].Epoch = "b", 2 // the record that it knows is older
			r[1].Report.Volumes[0].Standing = &replication.Standing{Consistent: true}
			r[2].Report.Volumes[0].Standing = &replication.Standing{Consistent: true}
		}, Degraded, VolumeOnline, []string{"node-starting"}},
		{"asked while it starts, and hears nobody", func(s *Status, r map[replication.NodeID]reply) {
			s.AnsweredBy, s.Outlook, s.Quorum, s.Leader = "b", Starting, false, ""
			r[2].Report.Ready, r[2].Report.Volumes = false, nil
			delete(r, 1)
			delete(r, 3)
		}, Unavailable, VolumeStarting, []string{"quorum-lost", "node-down", "witness-down"}},
		{"electing a leader", func(s *Status, _ map[replication.NodeID]reply) { s.Quorum, s.Leader = false, "" },
			Degraded, VolumeOnline, []string{"leader-election"}},
		{"refused writes", func(_ *Status, r map[replication.NodeID]reply) {
			r[2].Report.Pool.Live, r[2].Report.Pool.RefusedAt = 99, time.Now()
		}, Degraded, VolumeOnline, []string{"writes-refused"}},
		{"refused writes of yesterday", func(_ *Status, r map[replication.NodeID]reply) {
			r[2].Report.Pool.RefusedAt = time.Now().AddDate(0, 0, -1)
		},
			Healthy, VolumeOnline, nil},
		{"full data directory", func(_ *Status, r map[replication.NodeID]reply) {
			r[3].Report.DataDir = &Room{Size: 1 << 30, Free: 1 << 20}
		},
			Degraded, VolumeOnline, []string{"data-dir-full"}},
		{"data directory that hangs", func(_ *Status, r map[replication.NodeID]reply) {
			r[3].Report.Stalled = true
		}, Degraded, VolumeOnline, []string{"data-dir-stalled"}},
		{"device that damages", func(_ *Status, r map[replication.NodeID]reply) {
			r[1].Report.Devices = []Device{{Node: "a", Path: "/dev/sdb", State: "ok", Damaged: 4056}}
		}, Healthy, VolumeOnline, []string{"device-damages"}},
		{"full pool", func(_ *Status, r map[replication.NodeID]reply) { r[2].Report.Pool.Live = 96 },
			Degraded, VolumeOnline, []string{"pool-full"}},
		{"overdrawn by reservations", func(_ *Status, r map[replication.NodeID]reply) {
			r[2].Report.Pool.Overdrawn = true
		}, Degraded, VolumeOnline, []string{"pool-full"}},
		{"filling pool is an advice", func(_ *Status, r map[replication.NodeID]reply) { r[2].Report.Pool.Live = 85 },
			Healthy, VolumeOnline, []string{"pool-filling"}},
		{"what a salvage kept is no alarm", func(_ *Status, r map[replication.NodeID]reply) {
			r[2].Report.Pool.Salvaged = 4096
		},
			Healthy, VolumeOnline, []string{"pool-salvaged"}},
		{"struck since the record was read", func(_ *Status, r map[replication.NodeID]reply) {
			owner := &r[1].Report.Volumes[0]
			owner.Epoch, owner.Replicas = 1, []Replica{{Node: "a", State: ReplicaInSync}, {Node: "b", State: ReplicaStale}}
		},
			Degraded, VolumeDegraded, []string{"replica-out-of-sync"}},
		{"back in sync before the owner knows it", func(s *Status, r map[replication.NodeID]reply) {
			s.Volumes[0].Epoch = 2
			owner := &r[1].Report.Volumes[0]
			owner.Epoch, owner.Replicas = 1, []Replica{{Node: "a", State: ReplicaInSync}, {Node: "b", State: ReplicaStale}}
		},
			Healthy, VolumeOnline, nil},
		{"no witness is an advice", func(s *Status, _ map[replication.NodeID]reply) { s.Nodes = s.Nodes[:2] },
			Healthy, VolumeOnline, []string{"no-witness"}},
		{"deleting", func(s *Status, _ map[replication.NodeID]reply) { s.Volumes[0].State = VolumeDeleting },
			Healthy, VolumeDeleting, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, r := picture(), answers()
			test.change(s, r)
			Merge(s, r)
			var codes []string
			for _, p := range s.Problems {
				codes = append(codes, p.Code)
				if p.Cause == "" || p.Risk == "" || p.Remedy == "" {
					t.Errorf("problem without cause, risk or remedy: %+v", p)
				}
			}
			if s.Health != test.health || s.Volumes[0].State != test.state || !slices.Equal(codes, test.codes) {
				t.Errorf("got %s, volume %s, %v; want %s, %s, %v", s.Health, s.Volumes[0].State, codes, test.health,
					test.state, test.codes)
			}
		})
	}
}

// A node that hears too little gives no advice that would harm a cluster which serves elsewhere.
func TestAdviceOfWhoHearsNobody(t *testing.T) {
	for _, outlook := range []Outlook{Current, Starting, CutOff} {
		s, r := picture(), answers()
		s.AnsweredBy, s.Outlook, s.Quorum, s.Leader = "b", outlook, false, ""
		delete(r, 1)
		delete(r, 3)
		Merge(s, r)
		told := ""
		for _, p := range s.Problems {
			told += p.Remedy + "\n"
		}
		for _, harm := range []string{"recover", "promote", "token create", "volume create"} {
			if strings.Contains(told, harm) {
				t.Errorf("outlook %q: told to %s:\n%s", outlook, harm, told)
			}
		}
		if !strings.Contains(told, "run twinsan status on node a") {
			t.Errorf("outlook %q: not told whom to ask:\n%s", outlook, told)
		}
		if s.Risk.Survives || strings.Contains(s.Risk.Text, "survives") {
			t.Errorf("outlook %q: %s", outlook, s.Risk.Text)
		}
	}
}

// A volume with one good copy left does not survive anything, with a quorum or without.
func TestRiskWithoutQuorum(t *testing.T) {
	s, r := picture(), answers()
	s.Quorum, s.Volumes[0].Replicas[1].State = false, ReplicaStale
	delete(r, 2)
	delete(r, 3)
	Merge(s, r)
	for _, p := range s.Problems {
		if strings.Contains(p.Risk, "survives") {
			t.Errorf("%s: %s", p.Code, p.Risk)
		}
	}
}

// One more loss may take the quorum and stop nothing by itself.
func TestRiskOfTheQuorum(t *testing.T) {
	s, r := picture(), answers()
	s.Nodes[2].Role, s.Nodes[2].Name = Data, "c"
	s.Nodes = append(s.Nodes, Member{ID: 4, Name: "d", Role: Data, Voter: true},
		Member{ID: 5, Name: "e", Role: Data, Voter: true})
	s.Voters = 5
	r[4], r[5] = reply{Err: errors.New("down")}, reply{Err: errors.New("down")}
	Merge(s, r)
	if !strings.Contains(s.Risk.Text, "without node c there is no quorum") {
		t.Errorf("%s", s.Risk.Text)
	}
	s.Nodes[3].Mode = ModeMaintenance
	Merge(s, r)
	for _, p := range s.Problems {
		if p.Code == "node-maintenance" && !strings.Contains(p.Remedy, "systemctl start twinsan") {
			t.Errorf("a stopped node in maintenance: %s", p.Remedy)
		}
	}
}

// Copies that are in sync are no protection for the blocks that a lost device held.
func TestRiskOfLostDevice(t *testing.T) {
	for _, live := range []uint64{4096, 0} {
		s, r := picture(), answers()
		r[2].Report.Devices = []Device{{Node: "b", State: "lost", Live: live}}
		Merge(s, r)
		if s.Risk.Survives != (live == 0) || strings.Contains(s.Risk.Text, "node b lacks") == (live == 0) {
			t.Errorf("%d bytes are missing: %+v", live, s.Risk)
		}
		for node, want := range map[string]bool{"a": live > 0, "b": false, "w": false} {
			if why := NeededForRepair(s, &s.Volumes[0], node); (why != "") != want {
				t.Errorf("%d bytes are missing, the copy on %s: %q", live, node, why)
			}
		}
	}
}

// The stated risk of a problem is the effect of the next failure, and not more.
func TestRiskOfProblems(t *testing.T) {
	s, r := picture(), answers()
	s.Nodes[2].Voter, s.Voters = false, 1
	s.Nodes[1].Voter = false
	s.Nodes = append(s.Nodes, Member{ID: 4, Name: "c", Role: Data}, Member{ID: 5, Name: "d", Role: Data})
	s.Volumes = nil
	delete(r, 3) // the witness does not vote
	r[4] = reply{Report: &Report{Node: 4, Ready: true}}
	Merge(s, r)
	if len(s.Problems) != 2 {
		t.Fatalf("%+v", s.Problems)
	}
	for _, p := range s.Problems {
		if !s.Risk.Survives || strings.Contains(p.Risk, "stops I/O") {
			t.Errorf("%s: %q, and the cluster %s", p.Code, p.Risk, s.Risk.Text)
		}
	}
}

func TestMergeCounts(t *testing.T) {
	s := picture()
	Merge(s, answers())
	v := s.Volumes[0]
	if want := (Traffic{WriteOps: 5}); v.Traffic != want || v.Mapped != 4096 ||
		!reflect.DeepEqual(v.ServedBy, []string{"a", "b"}) {
		t.Errorf("volume %+v", v)
	}
	if a := s.Nodes[0]; a.Owns != 1 || a.InSync != 1 || a.Replicas != 1 || a.State != NodeUp {
		t.Errorf("node a %+v", a)
	}
	if b := s.Nodes[1]; b.Owns != 0 || b.InSync != 1 || b.Replicas != 1 {
		t.Errorf("node b %+v", b)
	}
	if s.VotersUp != 3 {
		t.Errorf("%d voters up", s.VotersUp)
	}
}

func TestMergeUnit(t *testing.T) {
	s, r := picture(), answers()
	v := &s.Volumes[0]
	v.Hosts = []string{"hv1"}
	v.Paths = []Path{{Node: "a", State: PathOptimized}, {Node: "b", State: PathNonOptimized}}
	held := &Reservations{Type: "write exclusive"}
	r[1].Report.Volumes[0].Room, r[1].Report.Volumes[0].Reservations = 77, held
	r[1].Report.Volumes[0].Counts = []ClassCount{{Class: "read", Commands: 1, Good: 1}}
	r[2].Report.Volumes[0].Room, r[2].Report.Volumes[0].Reservations = 55, &Reservations{Type: "old"}
	r[2].Report.Volumes[0].Counts = []ClassCount{{Class: "read", Commands: 2, Good: 2}}
	r[2].Report.Volumes[0].Served = false
	r[1].Report.Sessions = []Session{{Host: "hv1"}, {Host: "hv2"}, {}}
	r[2].Report.Sessions = []Session{{Host: "hv1"}}
	s.Nodes[1].Draining = true
	Merge(s, r)
	if v.Room != 77 || v.Reservations != held || len(v.Counts) != 1 || v.Counts[0].Commands != 3 {
		t.Errorf("volume %+v", v)
	}
	if want := []Path{{Node: "a", State: PathOptimized, Sessions: 1},
		{Node: "b", State: PathUnavailable, Sessions: 1}}; !reflect.DeepEqual(v.Paths, want) {
		t.Errorf("paths %+v", v.Paths)
	}
	if !slices.ContainsFunc(s.Problems, func(p Problem) bool {
		return p.Code == "node-draining" && p.Severity == Healthy && p.Remedy == "twinsan node resume b"
	}) {
		t.Errorf("problems %+v", s.Problems)
	}
}

// A problem has the same code and subject for as long as it lasts, and no other problem has both.
func TestProblemsHaveNames(t *testing.T) {
	names := func(left uint64) (list []string) {
		s, replies := picture(), answers()
		s.Volumes = append(s.Volumes, s.Volumes[0])
		s.Volumes[1].ID, s.Volumes[1].Name = 8, "db"
		for i := range s.Volumes {
			s.Volumes[i].Replicas = []Replica{{Node: "a", State: ReplicaInSync}, {Node: "b", State: ReplicaStale}}
		}
		for id, r := range replies {
			for _, path := range []string{"/dev/sdb", "/dev/sdc"} {
				r.Report.Devices = append(r.Report.Devices, Device{Node: s.Nodes[id-1].Name, Path: path,
					State: string(DeviceStalled)})
			}
			r.Report.Pool = &Pool{Live: left, Usable: 100}
			r.Report.Closed = []ClosedAddress{{ServiceISCSI, "h:1", "x"}, {ServiceISCSI, "h:2", "x"}}
		}
		Merge(s, replies)
		for _, p := range s.Problems {
			list = append(list, p.Code+" "+p.About)
		}
		return list
	}
	first := names(81)
	if later := names(82); !slices.Equal(first, later) {
		t.Errorf("the names %q became %q", first, later)
	}
	slices.Sort(first)
	if n := len(first); len(slices.Compact(first)) != n || n < 12 {
		t.Errorf("%d problems, by names %q", n, first)
	}
	if !slices.Contains(first, "volume-starting volume db") {
		t.Errorf("no problem names volume db: %q", first)
	}
}
