package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// A volume that is made while a node is down is served by one that is up.
func TestCreateWhileDown(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	l.close(nodes["a"])
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		if _, err := nodes["b"].Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 64 << 20, AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	l.await("served", func() error {
		s, err := nodes["b"].Status(ctx)
		if err != nil {
			return err
		}
		for _, v := range s.Volumes {
			if v.State != status.VolumeOnline && v.State != status.VolumeDegraded {
				return fmt.Errorf("%s: %s, %+v", v.Name, v.State, v.Replicas)
			}
		}
		return nil
	})
}

// The only copies of some volumes are lost with a node: those that have another are made
// anew all the same.
func TestRebuildBesideLostVolumes(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a, b := nodes["a"], nodes["b"]
	if err := a.Settings.SetRebuild(ctx, true, time.Second); err != nil {
		t.Fatal(err)
	}
	for i := range 3 * stewardMoves {
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: fmt.Sprintf("single%d", i), Size: 64 << 20, AnyHost: true,
			Copies: 1}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 3 {
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: fmt.Sprintf("double%d", i), Size: 64 << 20,
			AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	l.await("all are online", func() error {
		s, err := b.Status(ctx)
		if err == nil && s.Health != status.Healthy {
			err = fmt.Errorf("%+v", s.Problems)
		}
		return err
	})
	l.close(a)
	for i := range 3 {
		l.settled(b, fmt.Sprintf("double%d", i), "b", "c")
	}
}

// An evacuation that cannot get on says what holds it up.
func TestEvacuationStuck(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	for _, name := range []string{"vm1", "vm2"} {
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 64 << 20, AnyHost: true, Copies: 3}); err != nil {
			t.Fatal(err)
		}
		l.settled(a, name, "a", "b", "c")
	}
	if _, err := a.Maintenance.EvacuateNode(ctx, "b", "c", false, false); err != nil {
		t.Fatal(err)
	}
	l.await("it says so", func() error {
		s, err := a.Status(ctx)
		if err != nil || s.Health != status.Healthy {
			return fmt.Errorf("%+v, %v", s, err)
		}
		at := slices.IndexFunc(s.Problems, func(p status.Problem) bool { return p.Code == "evacuation-stuck" })
		if at < 0 || !strings.HasPrefix(s.Problems[at].Cause, "node b cannot be emptied: volume vm1 stays: ") ||
			!strings.HasSuffix(s.Problems[at].Cause, "; and 1 more") ||
			!strings.Contains(s.Problems[at].Remedy, "twinsan volume replica remove vm1 b") {
			return fmt.Errorf("%+v", s.Problems)
		}
		return nil
	})
}

// A lost node is not removed before its copies were made anew where there is room.
func TestRemoveLostNode(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a, b := nodes["a"], nodes["b"]
	var names []string
	for i := range 6 {
		names = append(names, fmt.Sprintf("vm%d", i))
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: names[i], Size: 64 << 20, AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	l.await("all are online", func() error {
		s, err := b.Status(ctx)
		if err == nil && s.Health != status.Healthy {
			err = fmt.Errorf("%+v", s.Problems)
		}
		return err
	})
	l.close(a)
	l.await("refused", func() error {
		_, err := b.Maintenance.RemoveNode(ctx, "a", true, false, true)
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "one copy less") {
			return fmt.Errorf("%v", err)
		}
		return nil
	})
	if _, err := b.Maintenance.EvacuateNode(ctx, "a", "", false, false); err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		l.settled(b, name, "b", "c")
	}
	if _, err := b.Maintenance.RemoveNode(ctx, "a", false, false, false); err != nil {
		t.Fatal(err)
	}
}

// The first of two nodes decides alone, and may be removed and switched off at once.
func TestRemoveFirstNode(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	ca, cb := l.config("a", false), l.config("b", false)
	tokens, err := setup.Init(ctx, ca, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	a := l.open(ca)
	if err := setup.Join(ctx, cb, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Data}); err != nil {
		t.Fatal(err)
	}
	b := l.open(cb)
	if _, err := b.Maintenance.RemoveNode(ctx, "a", false, false, false); err != nil {
		t.Fatal(err)
	}
	l.close(a)
	if _, err := b.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	l.awaitVolume(b, "vm", status.VolumeOnline, "b")
}

// Two administrators take one node each out for a while: the second is told that the first
// one's node is about to stop, too.
func TestMaintenanceOfTwo(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a, b := nodes["a"], nodes["b"]
	l.takeOut(a, "c")
	if _, hurt, err := a.Maintenance.SetMaintenance(ctx, "b", true, false, false); !errors.Is(err, ErrRefused) || len(hurt) == 0 ||
		!strings.Contains(err.Error(), "quorum") {
		t.Errorf("a second node: hurt %v, %v", hurt, err)
	}
	if _, _, err := b.Maintenance.SetMaintenance(ctx, "c", false, false, false); err != nil {
		t.Fatal(err)
	}
	l.takeOut(a, "b")
}

// The pool with the last good copy is made anew: the copy is lost, whoever answers, and an
// older one can be promoted.
func TestPromoteAfterRebuild(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	ca, cb, cw := l.config("a", false), l.config("b", false), l.config("w", true)
	tokens, err := setup.Init(ctx, ca, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	a := l.open(ca)
	if err := setup.Join(ctx, cb, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Data}); err != nil {
		t.Fatal(err)
	}
	if err := setup.Join(ctx, cw, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Witness,
		Witness: true}); err != nil {
		t.Fatal(err)
	}
	b, w := l.open(cb), l.open(cw)
	l.voters(w, 3)
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	l.settled(w, "vm", "a", "b")
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "old", Size: 64 << 20}); err != nil {
		t.Fatal(err)
	}
	l.settled(w, "old", "a", "b")
	if _, _, err := a.Volumes.DeleteVolume(ctx, Deletion{Name: "old"}); err != nil {
		t.Fatal(err)
	}
	l.close(b)
	l.await("a goes on alone", func() error {
		for _, r := range w.cluster.State().Records() {
			if len(r.InSync) != 1 || r.Owner != a.id.Node {
				return fmt.Errorf("%+v", r)
			}
		}
		return nil
	})
	if _, err := setup.OnlyCopies(ca); err == nil {
		t.Error("a running node was looked into")
	}
	l.close(a)
	for _, x := range []struct {
		c    *config.Config
		want []string
	}{{ca, []string{"vm", "old (deleted, can be restored)"}}, {cb, nil}} {
		if got, err := setup.OnlyCopies(x.c); err != nil || !slices.Equal(got, x.want) {
			t.Errorf("node %s has the last good copies of %v, want %v, %v", x.c.Name, got, x.want, err)
		}
	}
	if _, err := setup.RebuildStore(ctx, ca, nil, false); err != nil {
		t.Fatal(err)
	}
	l.open(ca)
	b = l.open(cb)
	l.await("status says what is lost", func() error {
		s, err := w.Status(ctx)
		if err == nil && (len(s.Problems) != 1 || s.Problems[0].Code != "volume-offline" ||
			!strings.Contains(s.Problems[0].Cause, "a has lost its copy") ||
			!strings.Contains(s.Problems[0].Remedy, "promote")) {
			err = fmt.Errorf("%+v", s.Problems)
		}
		return err
	})
	told := 0
	for _, e := range w.cluster.State().Events {
		if e.Code == "replica-lost" && strings.Contains(e.Text, "volume vm:") {
			told++
		}
	}
	if told != 1 {
		t.Errorf("it was told %d times", told)
	}
	p, err := b.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: "b", DryRun: true})
	if err != nil || p.Refuse != "" {
		t.Fatalf("%+v, %v", p, err)
	}
	if _, err := b.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: "b", Epoch: p.Epoch}); err != nil {
		t.Fatal(err)
	}
	l.settled(w, "vm", "a", "b")
}

// The only copy in sync comes back without parts that its pool had to give up, and then older than the record knows it
// was: it serves nothing before somebody says that this is all there is.
func TestPromoteOnlyCopy(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a, b, c := nodes["a"], nodes["b"], nodes["c"]
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.online(a)
	rec := a.cluster.State().VolumeNamed("vm").Record
	owner := l.node(rec.Owner)
	var other *Node // it has no copy
	for _, n := range []*Node{a, b, c} {
		if !slices.ContainsFunc(v.Replicas, func(r status.Replica) bool { return r.Node == n.config.Name }) {
			other = n
		}
	}
	name, file := owner.config.Name, owner.config
	for _, n := range []*Node{a, b, c} {
		if n != other && n != owner {
			l.close(n)
		}
	}
	l.await("it is the only copy in sync", func() error {
		if r := other.cluster.State().VolumeNamed("vm").Record; len(r.InSync) != 1 || r.Owner != rec.Owner {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
	if p, err := other.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: name, DryRun: true}); err != nil ||
		!strings.Contains(p.Refuse, "only good copy") {
		t.Errorf("a copy that is well: %+v, %v", p, err)
	}
	kept := func(seq vol.Seq) {
		l.await("the record knows what is kept", func() error { // it takes it from the owner of the present epoch alone
			op := vol.OpID{Epoch: other.cluster.State().VolumeNamed("vm").Record.Epoch, Seq: seq}
			if err := owner.cluster.Keep(ctx,
				[]replication.Kept{{Volume: rec.Volume, Epoch: op.Epoch, Op: op}}); err != nil {
				return err
			}
			if r := other.cluster.State().VolumeNamed("vm").Record; r.Epoch != op.Epoch || r.Kept != op {
				return fmt.Errorf("%+v", r)
			}
			return nil
		})
	}
	restart := func() {
		l.close(owner)
		owner = l.open(file)
		l.await("status says that the copy does not count", func() error {
			s, err := other.Status(ctx)
			if err == nil && !slices.ContainsFunc(s.Problems, func(p status.Problem) bool {
				return p.Code == "volume-offline" &&
					strings.Contains(p.Cause, name+" has lost its copy or parts of it, or came back with an older one")
			}) {
				err = fmt.Errorf("%+v", s.Problems)
			}
			return err
		})
	}
	promote := func(inconsistent bool) {
		p, err := other.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: name, Inconsistent: inconsistent, DryRun: true})
		if err != nil || p.Refuse != "" ||
			!inconsistent && !strings.Contains(strings.Join(p.Facts, " "), "operation 1048576 of epoch") {
			t.Fatalf("%+v, %v", p, err)
		}
		if _, err := other.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: name, Epoch: p.Epoch,
			Inconsistent: inconsistent}); err != nil {
			t.Fatal(err)
		}
		served := []string{name, other.id.Name} // that one has no copy
		slices.Sort(served)
		l.awaitVolume(other, "vm", status.VolumeDegraded, served...)
	}

	kept(1)
	if err := owner.store.Volume(rec.Volume).UpdateMeta(ctx, func(m *lsfs.Meta) { m.Inconsistent = true }); err != nil {
		t.Fatal(err)
	}
	restart()
	if p, err := other.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: name, DryRun: true}); err != nil ||
		!strings.Contains(p.Refuse, "--inconsistent") {
		t.Fatalf("%+v, %v", p, err)
	}
	promote(true)

	kept(1 << 20)
	restart()
	promote(false)
}

// A node that runs and whose API does not answer is not taken for dead: it may serve hosts.
func TestSilentNode(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.online(a)
	if _, err := a.Snapshots.CreateSnapshots(ctx, "s", []string{"vm"}, ""); err != nil {
		t.Fatal(err)
	}
	other := v.Replicas[0].Node
	if other == v.Owner {
		other = v.Replicas[1].Node
	}
	asked := nodes[other]
	l.nodes.Delete(nodes[v.Owner].id.Node) // its API is cut off
	defer l.nodes.Store(nodes[v.Owner].id.Node, nodes[v.Owner])
	l.await("it is said to run", func() error {
		s, err := asked.Status(ctx)
		if err != nil || !slices.ContainsFunc(s.Problems, func(p status.Problem) bool {
			return p.Code == "api-unreachable"
		}) {
			return fmt.Errorf("%+v, %v", s, err)
		}
		return nil
	})
	l.await("no promotion beside a good copy", func() error {
		p, err := asked.Replicas.Promote(ctx, PromoteSpec{Volume: "vm", Node: other, DryRun: true})
		if err != nil || !strings.Contains(p.Refuse, "runs") {
			return fmt.Errorf("%+v, %v", p, err)
		}
		return nil
	})
	d := Deletion{Name: "vm", DryRun: true, WithSnapshots: true}
	l.await("no deletion without knowing who uses it", func() error {
		_, _, err := asked.Volumes.DeleteVolume(ctx, d)
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), v.Owner) {
			return fmt.Errorf("%v", err)
		}
		return nil
	})
	l.await("no way back without knowing who uses it", func() error {
		_, _, _, err := asked.Snapshots.RollBackVolume(ctx, refTo("vm", "s"), true, false)
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), v.Owner) {
			return fmt.Errorf("%v", err)
		}
		return nil
	})
	d.InUse = true
	if _, _, err := asked.Volumes.DeleteVolume(ctx, d); err != nil {
		t.Error(err)
	}
}

// The new copy of a move that cannot end is in sync, and the old one's node has just died.
func TestCancelLastGoodCopy(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Copies: 1}); err != nil {
		t.Fatal(err)
	}
	from := l.settled(a, "vm", "a").Owner
	o, err := a.Replicas.AddReplica(ctx, "vm", "b", from)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Maintenance.DrainNode(ctx, "b", true); err != nil { // it may not own the volume now
		t.Fatal(err)
	}
	l.await("in sync", func() error {
		if v := a.cluster.State().VolumeNamed("vm"); !v.Record.Has(nodes["b"].id.Node) {
			return fmt.Errorf("%+v", v.Record)
		}
		return nil
	})
	l.nodes.Delete(a.id.Node)
	defer l.nodes.Store(a.id.Node, a)
	if _, err := nodes["b"].Replicas.CancelOperation(ctx, o.ID); !errors.Is(err, ErrRefused) {
		t.Errorf("the last good copy in reach was given up: %v, %+v", err, a.cluster.State().VolumeNamed("vm").Record)
	}
}

// A volume that is deleted while a node is away stays recorded until that is back. Its name is
// free, and means the new one.
func TestNameOfDeletedVolume(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 64 << 20, AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	l.close(nodes["b"])
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		l.await("deleted", func() error {
			_, _, err := a.Volumes.DeleteVolume(ctx, Deletion{Name: name, Now: true})
			return err
		})
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 128 << 20, AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	s, err := a.Status(ctx)
	if err != nil || len(s.Volumes) < 4 {
		t.Fatalf("%+v, %v", s, err)
	}
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		if v := s.Volume(name); v == nil || v.Size != 128<<20 {
			t.Errorf("%s is %+v", name, v)
		}
	}
	if v := s.Volume(s.Volumes[0].UUID); v != &s.Volumes[0] {
		t.Errorf("%+v", v)
	}
}

// Without a quorum a command is refused while its caller still listens.
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	l.close(nodes["b"])
	l.close(nodes["c"])
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if _, err := a.Volumes.MoveVolume(ctx, "vm", "b", false); !errors.Is(err, ErrNoQuorum) || ctx.Err() != nil {
		t.Errorf("%v, %v", err, ctx.Err())
	}
}

// A second check whether a node in maintenance may be stopped reflects the changes since the first.
func TestMaintenanceAskedAgain(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.online(a)
	here, other := v.Replicas[0].Node, v.Replicas[1].Node
	if _, _, err := a.Maintenance.SetMaintenance(ctx, here, true, false, false); err != nil {
		t.Fatal(err)
	}
	if _, _, err := a.Maintenance.SetMaintenance(ctx, here, true, false, false); err != nil {
		t.Errorf("again: %v", err)
	}
	l.close(nodes[other])
	if _, hurt, err := nodes[here].Maintenance.SetMaintenance(ctx, here, true, false, false); !errors.Is(err, ErrRefused) ||
		len(hurt) == 0 {
		t.Errorf("the node with the last good copy may be stopped: hurt %v, %v", hurt, err)
	}
}

// Maintenance does not end the evacuation of a node unasked, neither when it is entered nor
// when it is left.
func TestMaintenanceOfEvacuatedNode(t *testing.T) {
	t.Parallel()
	_, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	if _, err := a.Maintenance.EvacuateNode(ctx, "b", "", false, false); err != nil {
		t.Fatal(err)
	}
	if _, hurt, err := a.Maintenance.SetMaintenance(ctx, "b", true, false, true); err != nil ||
		!strings.Contains(strings.Join(hurt, ""), "evacuation") {
		t.Errorf("a dry run: hurt %v, %v", hurt, err)
	}
	if _, _, err := a.Maintenance.SetMaintenance(ctx, "b", true, false, false); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "evacuation") {
		t.Errorf("entered: %v", err)
	}
	if m, _, err := a.Maintenance.SetMaintenance(ctx, "b", false, false, false); err != nil || m.Mode != status.ModeEvacuating {
		t.Errorf("left: %+v, %v", m, err)
	}
	if m, _, err := a.Maintenance.SetMaintenance(ctx, "b", true, true, false); err != nil || m.Mode != status.ModeMaintenance {
		t.Errorf("by force: %+v, %v", m, err)
	}
}

// frozenPeers are nodes of which one stands still when it has been asked for enough.
type frozenPeers struct {
	labPeers
	asked  *sync.WaitGroup
	freeze func()
}

func (p frozenPeers) hang(ctx context.Context) error {
	p.asked.Done()
	p.asked.Wait()
	p.freeze()
	<-ctx.Done()
	return ctx.Err()
}

func (p frozenPeers) MoveVolume(ctx context.Context, _ replication.NodeID, _, _, _ string) error {
	return p.hang(ctx)
}

// The owner of a volume stands still, and another node takes it over. A caller that has asked the old one for
// something does not wait for its answer.
func TestOwnerStandsStill(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	if _, err := nodes["a"].Volumes.CreateVolume(t.Context(),
		VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.online(nodes["a"])
	owner, heir := nodes[v.Owner], nodes[v.Replicas[0].Node]
	if heir == owner {
		heir = nodes[v.Replicas[1].Node]
	}
	var asked sync.WaitGroup
	asked.Add(2)
	frozen := frozenPeers{labPeers{l}, &asked, sync.OnceFunc(func() { l.close(owner) })}
	heir.SetPeers(frozen)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // the command line has one, too
	defer cancel()
	cleared := make(chan error, 1)
	go func() {
		_, _, err := heir.Volumes.ClearReservations(ctx, "vm", false, false)
		if other, ok := errors.AsType[*Elsewhere](err); ok { // as the API does
			err = other.Call(ctx, frozen.hang)
		}
		cleared <- err
	}()
	if v, err := heir.Volumes.MoveVolume(ctx, "vm", heir.id.Name, false); err != nil || v.Owner != heir.id.Name {
		t.Errorf("moved to its heir: %+v, %v", v, err)
	}
	if err := <-cleared; !errors.Is(err, ErrNotReady) {
		t.Errorf("its reservations were to be cleared: %v", err)
	}
}
