package server

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
)

// trio is a lab of data nodes a, b and c.
func trio(t *testing.T) (*lab, map[string]*Node) {
	l := newLab(t)
	ctx := t.Context()
	nodes := map[string]*Node{}
	first := l.config("a", false)
	tokens, err := setup.Init(ctx, first, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	nodes["a"] = l.open(first)
	for _, name := range []string{"b", "c"} {
		token := tokens.Data
		if name == "c" {
			more, err := nodes["a"].Trust.CreateToken(ctx, status.Data, 0)
			if err != nil {
				t.Fatal(err)
			}
			token = more.Text
		}
		c := l.config(name, false)
		if err := setup.Join(ctx, c, setup.JoinOptions{Address: first.Sync.Address, Token: token}); err != nil {
			t.Fatal(err)
		}
		nodes[name] = l.open(c)
	}
	for _, n := range nodes {
		l.voters(n, 3) // a node serves a moment before it votes, and none may stop until then
	}
	return l, nodes
}

// voters waits until a node knows of so many.
func (l *lab) voters(n *Node, count int) {
	l.t.Helper()
	l.await("voters", func() error {
		if v := n.cluster.Voters(); len(v) != count {
			return fmt.Errorf("voters %v", v)
		}
		return nil
	})
}

// settled waits until a volume has exactly these copies, all in sync, and a serving owner.
func (l *lab) settled(n *Node, name string, copies ...string) *status.Volume {
	l.t.Helper()
	var out *status.Volume
	l.await("copies of "+name, func() error {
		s, err := n.Status(l.t.Context())
		if err != nil {
			return err
		}
		for i := range s.Volumes {
			v := &s.Volumes[i]
			if v.Name != name {
				continue
			}
			var have []string
			for _, r := range v.Replicas {
				if r.State == status.ReplicaInSync {
					have = append(have, r.Node)
				}
			}
			if v.State == status.VolumeOnline && slices.Equal(have, copies) && len(v.Replicas) == len(copies) {
				out = v
				return nil
			}
			return fmt.Errorf("%s: %+v, operations %+v, problems %+v", v.State, v.Replicas, s.Operations, s.Problems)
		}
		return errors.New("no such volume")
	})
	return out
}

// same waits until the copies of a volume are equal: on a busy machine one may be out of sync for a moment.
func (l *lab) same(n *Node, volume string) {
	l.t.Helper()
	l.await("equal copies of "+volume, func() error {
		digests, equal, err := l.check(n, volume)
		if err == nil && !equal {
			err = fmt.Errorf("%+v", digests)
		}
		return err
	})
}

func (l *lab) operation(n *Node, id uint64, state status.OperationState) *status.Operation {
	l.t.Helper()
	var out status.Operation
	l.await(fmt.Sprintf("operation %d %s", id, state), func() error {
		list, err := n.Replicas.Operations(l.t.Context())
		if err != nil {
			return err
		}
		for _, o := range list {
			if o.ID == id {
				out = o
			}
		}
		if out.State != state {
			return fmt.Errorf("%+v", out)
		}
		return nil
	})
	return &out
}

// takeOut begins the maintenance of a node, which hurts nobody.
func (l *lab) takeOut(by *Node, name string) {
	l.t.Helper()
	l.await("maintenance of "+name, func() error {
		m, hurt, err := by.Maintenance.SetMaintenance(l.t.Context(), name, true, false, false)
		if err != nil || len(hurt) != 0 || m.Mode != status.ModeMaintenance {
			return fmt.Errorf("%+v, hurt %v, %v", m, hurt, err)
		}
		return nil
	})
}

// Initiators leave a drained node for one that has all their volumes, and stay when there is none.
func TestRedirect(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	if _, err := nodes["a"].Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	var with, without []*Node
	l.await("two copies", func() error {
		v, err := nodes["a"].find.described(ctx, nodes["a"].cluster.State().Volumes[0].ID)
		if err != nil || v.State != status.VolumeOnline || len(v.Replicas) != 2 {
			return fmt.Errorf("%+v, %v", v, err)
		}
		with, without = nil, nil
		for _, name := range []string{"a", "b", "c"} {
			if slices.ContainsFunc(v.Replicas, func(r status.Replica) bool { return r.Node == name }) {
				with = append(with, nodes[name])
			} else {
				without = append(without, nodes[name])
			}
		}
		return nil
	})
	drained, heir := with[1], with[0]
	if rand.IntN(2) == 0 { // the node without a copy is asked before one of them, or after it
		drained, heir = heir, drained
	}
	redirected := func(want string) {
		t.Helper()
		l.await("redirect to "+want, func() error {
			if to, _ := drained.directory().Redirect("iqn.x"); to != want {
				return fmt.Errorf("redirected to %q, want %q", to, want)
			}
			return nil
		})
	}
	if _, err := heir.Maintenance.DrainNode(ctx, drained.id.Name, true); err != nil {
		t.Fatal(err)
	}
	redirected(heir.config.ISCSI.Portals[0])
	l.close(heir)
	redirected("")
	l.await("the drained node goes on", func() error {
		if v := without[0].cluster.State().Volumes[0]; v.Record.Owner != drained.id.Node {
			return fmt.Errorf("owner %d", v.Record.Owner)
		}
		return nil
	})
}

// The whole life of copies on three nodes: added, moved, removed, evacuated, and at
// last a node that is taken out.
func TestUpkeepOfReplicas(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a, b, c := nodes["a"], nodes["b"], nodes["c"]
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Dedup: true}); err != nil {
		t.Fatal(err)
	}
	var first []string
	l.await("two copies", func() error {
		s, err := a.Status(ctx)
		if err != nil || len(s.Volumes) == 0 || s.Volumes[0].State != status.VolumeOnline {
			return fmt.Errorf("%+v, %v", s, err)
		}
		first = nil
		for _, r := range s.Volumes[0].Replicas {
			first = append(first, r.Node)
		}
		return nil
	})
	third := "a"
	for _, name := range []string{"b", "c"} {
		if !slices.Contains(first, name) {
			third = name
		}
	}
	o, err := b.Replicas.AddReplica(ctx, "vm", third, "")
	if err != nil || o.Kind != status.OperationAddReplica || o.Volume != "vm" {
		t.Fatalf("%+v, %v", o, err)
	}
	v := l.settled(a, "vm", "a", "b", "c")
	l.operation(c, o.ID, status.OperationDone)
	l.same(a, "vm")
	var three outdated
	l.await("no risk", func() error {
		s, err := c.Status(ctx)
		if err == nil && (!s.Risk.Survives || s.Health != status.Healthy) {
			err = fmt.Errorf("risk %+v, %s, problems %+v", s.Risk, s.Health, s.Problems)
		}
		three = outdated{c.Replicas.find.observed, s, c.cluster.State()}
		return err
	})
	for wrong, want := range map[[2]string]error{{"vm", third}: ErrExists, {"none", "a"}: ErrNotFound, {"vm", "z"}: ErrNotFound} {
		if err := l.ask(func() error {
			_, err := a.Replicas.AddReplica(ctx, wrong[0], wrong[1], "")
			return err
		}); !errors.Is(err, want) {
			t.Errorf("add %v: %v, want %v", wrong, err, want)
		}
	}

	// The owner's copy goes: another node owns first.
	owner := v.Owner
	if err := l.ask(func() error {
		_, err := a.Replicas.RemoveReplica(ctx, "vm", owner, false, false)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	var rest []string
	for _, name := range []string{"a", "b", "c"} {
		if name != owner {
			rest = append(rest, name)
		}
	}
	l.settled(a, "vm", rest...)
	l.await("the copy is freed", func() error {
		if n := nodes[owner]; len(n.store.Volumes()) > 0 {
			return errors.New("it is still there")
		}
		return nil
	})
	if _, err := a.Replicas.RemoveReplica(ctx, "vm", rest[0], false, false); !errors.Is(err, ErrRefused) {
		t.Errorf("one copy left without force: %v", err)
	}
	if _, err := a.Replicas.RemoveReplica(ctx, "vm", rest[0], true, true); err != nil {
		t.Errorf("dry run: %v", err)
	}
	mustKeepForRepair(t, a, rest[0], rest[1])
	three.mustKeep(t, a, rest[0], owner)

	// A copy moves back to the node that has none, and then everything leaves a node.
	if o, err = c.Replicas.AddReplica(ctx, "vm", owner, rest[0]); err != nil {
		t.Fatal(err)
	}
	done := l.operation(a, o.ID, status.OperationDone)
	if done.From != rest[0] || done.To != owner || done.Ended.IsZero() {
		t.Errorf("%+v", done)
	}
	moved := []string{owner, rest[1]}
	slices.Sort(moved)
	l.settled(b, "vm", moved...)
	leaving, stays := nodes[owner], nodes[rest[1]]
	remove := func(by *Node) error {
		return l.ask(func() error {
			_, err := by.Maintenance.RemoveNode(ctx, owner, false, false, false)
			return err
		})
	}
	if err := remove(stays); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "evacuate") {
		t.Errorf("a node with copies removed: %v", err)
	}
	if _, err := stays.Maintenance.EvacuateNode(ctx, owner, "", false, false); err != nil {
		t.Fatal(err)
	}
	slices.Sort(rest)
	l.settled(stays, "vm", rest...)
	if err := remove(leaving); !errors.Is(err, ErrRefused) {
		t.Errorf("a node removed itself: %v", err)
	}
	if err := remove(stays); err != nil && !errors.Is(err, ErrNotFound) { // an attempt without an answer may count
		t.Fatal(err)
	}
	l.await("two nodes are left", func() error {
		if n, v := len(stays.cluster.State().Nodes), stays.cluster.Voters(); n != 2 ||
			slices.Contains(v, leaving.id.Node) {
			return fmt.Errorf("%d nodes, voters %v", n, v)
		}
		return nil
	})
	l.close(leaving)
	l.same(stays, "vm")
}

// A node in maintenance is drained, and is missed by nobody; the last good copy is
// not given up for it.
func TestMaintenance(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	if err := a.Settings.SetBalance(ctx, true, time.Second); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 64 << 20, AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	healthy := func() error {
		s, err := a.Status(ctx)
		if err == nil && (s.Health != status.Healthy || len(s.Problems) > 0) {
			err = fmt.Errorf("%s: %+v", s.Health, s.Problems)
		}
		return err
	}
	l.await("healthy", healthy)
	owners, out := map[string]string{}, ""
	l.await("volumes are where they belong", func() error {
		s, err := a.Status(ctx)
		if err != nil {
			return err
		}
		for _, v := range s.Volumes {
			if v.Preferred != v.Owner {
				return fmt.Errorf("volume %s belongs to %q and is owned by %q", v.Name, v.Preferred, v.Owner)
			}
			if owners[v.Name] = v.Owner; v.Owner != "a" {
				out = v.Owner
			}
		}
		return nil
	})
	l.takeOut(a, out)
	l.await("drained", func() error {
		for _, v := range a.cluster.State().Volumes {
			if v.Record.Owner == nodes[out].id.Node {
				return fmt.Errorf("%s is still there", v.Name)
			}
		}
		return nil
	})
	config := nodes[out].config
	l.close(nodes[out])
	l.await("its absence is known", func() error {
		s, err := a.Status(ctx)
		if err != nil {
			return err
		}
		for _, n := range s.Nodes {
			if n.Name == out && n.State != status.NodeDown {
				return errors.New("it still answers")
			}
		}
		for _, v := range s.Volumes {
			if v.State == status.VolumeStarting || v.State == status.VolumeOffline {
				return fmt.Errorf("%s is %s", v.Name, v.State)
			}
		}
		if s.Health != status.Healthy || !slices.ContainsFunc(s.Problems, func(p status.Problem) bool {
			return p.Code == "node-maintenance"
		}) {
			return fmt.Errorf("%s: %+v", s.Health, s.Problems)
		}
		if s.Risk.Survives || len(s.Risk.Stops) != 2 {
			return fmt.Errorf("risk %+v", s.Risk)
		}
		return nil
	})
	other := "b"
	if out == "b" {
		other = "c"
	}
	if _, hurt, err := a.Maintenance.SetMaintenance(ctx, other, true, false, false); !errors.Is(err, ErrRefused) ||
		len(hurt) == 0 || !strings.Contains(err.Error(), "quorum") {
		t.Errorf("a second node: hurt %v, %v", hurt, err)
	}
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm4", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	nodes[out] = l.open(config)
	if _, _, err := a.Maintenance.SetMaintenance(ctx, out, false, false, false); err != nil {
		t.Fatal(err)
	}
	l.await("healthy again", healthy)
	l.await("volumes are back where they belong", func() error {
		s, err := a.Status(ctx)
		if err != nil {
			return err
		}
		for _, v := range s.Volumes {
			if want := owners[v.Name]; want != "" && (v.Owner != want || v.State != status.VolumeOnline) {
				return fmt.Errorf("%s is owned by %s, and belongs to %s", v.Name, v.Owner, want)
			}
		}
		return nil
	})
}

// The last good copy is lost with its node, and an old one is promoted.
func TestPromoteLost(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	if _, err := nodes["a"].Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.online(nodes["a"])
	owner, other := v.Owner, v.Replicas[0].Node
	if other == owner {
		other = v.Replicas[1].Node
	}
	asked := nodes["a"]
	for name, n := range nodes {
		if name != owner && name != other {
			asked = n // it has no copy, and keeps the quorum
		}
	}
	if _, err := asked.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: other, Epoch: v.Epoch}); !errors.Is(err,
		ErrRefused) {
		t.Errorf("promoted beside a good copy: %v", err)
	}
	old, lost := nodes[other].config, nodes[owner].config
	l.close(nodes[other])
	l.await("the owner goes on alone", func() error {
		if r := asked.cluster.State().VolumeNamed("vm").Record; len(r.InSync) != 1 {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
	// The old copy must be there before the good one goes: two of three are needed.
	l.close(nodes[owner])
	nodes[other] = l.open(old)
	p, err := asked.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: other, DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	if p.Refuse != "" || len(p.Facts) != 3 || !strings.Contains(p.Facts[1], "fell out of sync") ||
		!strings.Contains(p.Facts[2], owner) {
		t.Fatalf("%+v", p)
	}
	if _, err := asked.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: other, Epoch: p.Epoch - 1}); !errors.Is(err,
		replication.ErrConflict) {
		t.Errorf("promoted over a newer epoch: %v", err)
	}
	if _, err := asked.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: other, Epoch: p.Epoch}); err != nil {
		t.Fatal(err)
	}
	l.await("served again", func() error {
		s, err := asked.Status(ctx)
		if err != nil {
			return err
		}
		if v := s.Volumes[0]; v.Owner != other || v.State != status.VolumeDegraded || v.Lineage == "" {
			return fmt.Errorf("%+v", v)
		}
		return nil
	})
	nodes[owner] = l.open(lost)
	both := []string{owner, other}
	slices.Sort(both)
	l.settled(asked, "vm", both...)
}

// An outdated copy of a volume that hosts use while it is restored cannot be promoted. A dry run says so, and what to do.
func TestPromoteArriving(t *testing.T) {
	t.Parallel()
	b := &cluster.Node{ID: 2, Name: "b"}
	v := &cluster.Volume{Name: "vm", Record: replication.Record{Owner: 1, InSync: []replication.NodeID{1},
		Replicas: []replication.Replica{{Node: 1}, {Node: 2}}}}
	old := &replication.Standing{Consistent: true}
	if why := unfit(v, b, true, old, false); why != "" {
		t.Errorf("an ordinary volume: %s", why)
	}
	for _, stage := range []string{" arriving", " arrived"} {
		v.Filling = cluster.RestoreFilling("nas", "b1") + stage
		if why := unfit(v, b, true, old, false); !strings.Contains(why, "twinsan backup restore b1 --target nas") {
			t.Errorf("%s: %q", v.Filling, why)
		}
	}
}

// Another node does not help a volume whose good copies are all down.
func TestStranded(t *testing.T) {
	state := &cluster.State{
		Nodes: []*cluster.Node{{ID: 1, Name: "a"}, {ID: 2, Name: "b", Mode: cluster.ModeEvacuating}},
		Volumes: []*cluster.Volume{{ID: 1, Name: "vm",
			Record: replication.Record{Replicas: []replication.Replica{{Node: 1}, {Node: 2}},
				InSync: []replication.NodeID{2}}}},
	}
	s := &status.Status{Volumes: []status.Volume{{ID: 1, Name: "vm",
		Replicas: []status.Replica{{Node: "a", State: status.ReplicaStale},
			{Node: "b", State: status.ReplicaDown}}}}}
	for at, want := range map[status.ReplicaState]string{status.ReplicaDown: "start the nodes that have a good copy",
		status.ReplicaInSync: "let another node join"} {
		s.Volumes[0].Replicas[1].State = at
		if list := status.Stranded(state, s); len(list) != 1 || !strings.HasPrefix(list[0].Remedy, want) {
			t.Errorf("the good copy is %s: %+v", at, list)
		}
	}
}

// Who is logged in to the node that goes and to no other is named, if it has a volume to lose.
func TestOnlyAt(t *testing.T) {
	state := &cluster.State{
		Hosts: []*cluster.Host{{Name: "hv1", Initiators: []string{"iqn.x:1"}},
			{Name: "hv2", Initiators: []string{"iqn.x:2"}}, {Name: "idle", Initiators: []string{"iqn.x:3"}}},
		Volumes: []*cluster.Volume{{ID: 1, Name: "vm", Hosts: []string{"hv1", "hv2"}}},
	}
	sessions := []status.Session{
		{Node: "a", Initiator: "iqn.x:1"}, {Node: "b", Initiator: "iqn.X:1"},
		{Node: "a", Initiator: "iqn.x:2"}, {Node: "a", Initiator: "iqn.x:2"}, {Node: "a", Initiator: "iqn.x:3"},
	}
	for node, want := range map[string][]string{"a": {"iqn.x:2"}, "b": nil, "c": nil} {
		if got := onlyAt(state, sessions, node); !slices.Equal(got, want) {
			t.Errorf("node %s: %v, want %v", node, got, want)
		}
	}
	state.Volumes[0].AnyHost = true
	if got := onlyAt(state, sessions, "a"); !slices.Equal(got, []string{"iqn.x:2", "iqn.x:3"}) {
		t.Errorf("a volume for any host: %v", got)
	}
}

func TestRisk(t *testing.T) {
	base := func() *status.Status {
		s := &status.Status{Quorum: true, Voters: 3, VotersUp: 3}
		for _, name := range []string{"a", "b"} {
			s.Nodes = append(s.Nodes, status.Member{Name: name, Role: status.Data, State: status.NodeUp, Voter: true,
				Service: status.Service{Mode: status.ModeServing}})
		}
		s.Nodes = append(s.Nodes, status.Member{Name: "w", Role: status.Witness, State: status.NodeUp, Voter: true,
			Service: status.Service{Mode: status.ModeServing}})
		for _, name := range []string{"vm1", "vm2"} {
			s.Volumes = append(s.Volumes, status.Volume{Name: name, State: status.VolumeOnline, Owner: "a",
				Replicas: []status.Replica{{Node: "a", State: status.ReplicaInSync, Owner: true},
					{Node: "b", State: status.ReplicaInSync}}})
		}
		return s
	}
	for _, tt := range []struct {
		what string
		f    func(*status.Status)
		want string
	}{
		{"healthy", func(*status.Status) {}, "survives the loss of any one node"},
		{"witness down", func(s *status.Status) { s.Nodes[2].State, s.VotersUp = status.NodeDown, 2 },
			"the failure of node a stops I/O of vm1, vm2; the failure of node b stops I/O of vm1, vm2"},
		{"witness down, a copy not in sync", func(s *status.Status) {
			s.Nodes[2].State, s.VotersUp = status.NodeDown, 2
			s.Volumes[1].Replicas[1].State = status.ReplicaSyncing // vm2 goes on alone on a: it needs nobody
		}, "the failure of node a stops I/O of vm1, vm2; the failure of node b stops I/O of vm1"},
		{"b down and dropped", func(s *status.Status) {
			s.Nodes[1].State, s.VotersUp = status.NodeDown, 2
			s.Volumes[0].Replicas[1].State, s.Volumes[1].Replicas[1].State = status.ReplicaDown, status.ReplicaDown
		}, "the failure of node a stops I/O of vm1, vm2; without node w there is no quorum"},
		{"one copy stale", func(s *status.Status) {
			s.Volumes[0].Replicas[1].State = status.ReplicaStale
		}, "the failure of node a stops I/O of vm1"},
		{"no quorum", func(s *status.Status) {
			s.Quorum = false
		}, "there is no quorum: whatever fails next, its volumes stop"},
		{"preferred node", func(s *status.Status) {
			s.Nodes, s.Voters, s.VotersUp = s.Nodes[:2], 1, 1
			s.Nodes[1].Voter = false
		}, "the failure of node a stops I/O of vm1, vm2"},
		{"no volumes", func(s *status.Status) { s.Volumes = nil }, "survives the loss of any one node"},
		{"one not served", func(s *status.Status) {
			s.Volumes[0].State = status.VolumeOffline
		}, "what is served survives the loss of any one node; some volumes are not"},
	} {
		s := base()
		tt.f(s)
		if r := status.RiskOf(s); r.Text != tt.want || r.Survives != strings.HasPrefix(r.Text, "survives") {
			t.Errorf("%s: %+v, want %q", tt.what, r, tt.want)
		}
	}
}

// lacking shows a node as if it lacked the blocks of a lost device.
type lacking struct {
	observed
	node string
}

func (l lacking) Status(ctx context.Context) (*status.Status, error) {
	s, err := l.observed.Status(ctx)
	if err != nil {
		return nil, err
	}
	shown := *s
	shown.Nodes = slices.Clone(s.Nodes)
	status.MemberNamed(&shown, l.node).Missing = 4096
	return &shown, nil
}

// mustKeepForRepair checks that the copy of volume vm on a node is kept while the other copy lacks blocks.
func mustKeepForRepair(t *testing.T, n *Node, node, other string) {
	t.Helper()
	find := finder{n.Replicas.find.synced, lacking{n.Replicas.find.observed, other}}
	if _, err := (&Replicas{find: find}).RemoveReplica(t.Context(), "vm", node, true, true); !errors.Is(err, ErrRefused) {
		t.Errorf("the removal of the copy: %v", err)
	}
	_, hurt, err := (&Maintenance{find: find, cluster: n.cluster}).SetMaintenance(t.Context(), node, true, false, true)
	if err != nil || !strings.Contains(strings.Join(hurt, ";"), "lost device") {
		t.Errorf("maintenance: %q, %v", hurt, err)
	}
}

// outdated is what a caller has seen of the cluster a while ago.
type outdated struct {
	observed
	status *status.Status
	state  *cluster.State
}

func (o outdated) Status(context.Context) (*status.Status, error) { return o.status, nil }

// mustKeep checks that the copy of volume vm on node is not removed on an old view that still shows a copy on gone.
func (o outdated) mustKeep(t *testing.T, n *Node, node, gone string) {
	t.Helper()
	replicas := &Replicas{find: finder{n.cluster, o}, mover: n.mover}
	if _, err := replicas.RemoveReplica(t.Context(), "vm", node, false, false); !errors.Is(err, ErrRefused) {
		t.Fatalf("the second of two removals at the same time: %v", err)
	}
	moving := *o.state
	moving.Operations = []*cluster.Operation{{Kind: cluster.OperationMove, State: cluster.OperationRunning,
		Volume: moving.VolumeNamed("vm").ID, From: moving.NodeNamed(node).ID, To: moving.NodeNamed(gone).ID}}
	if err := (&steward{mover: n.mover}).finishMoves(t.Context(), &moving); !errors.Is(err, ErrRefused) {
		t.Fatalf("the end of a move that was cancelled: %v", err)
	}
}
