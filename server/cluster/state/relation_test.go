package state

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

var far = uuid.UUID{9}

func remoteCommand(name string, id uuid.UUID) *SetRemote {
	return &SetRemote{Remote: Remote{Name: name, Cluster: id, ClusterName: name, Addresses: []string{"10.9.0.1:7443"},
		CA: []byte("ca"), Token: []byte("token"), Rate: 50 << 20, Windows: []RateWindow{{8 * 60, 18 * 60, 10 << 20}}}}
}

func sending(volumes ...vol.ID) Relation {
	r := Relation{ID: uuid.UUID{5}, Cluster: far, ClusterName: "far", Role: RelationSends, Term: 1, Every: time.Minute, Keep: 2}
	for _, id := range volumes {
		r.Members = append(r.Members, Member{Volume: id})
	}
	return r
}

// randomRelationCommand changes relations in every way, also in wrong ones.
func randomRelationCommand(r *rand.Rand, s *State, volume vol.ID) Command {
	id := uuid.UUID{byte(r.IntN(3)), 9}
	switch r.IntN(8) {
	case 0:
		return remoteCommand(fmt.Sprintf("far%d", id[0]), id)
	case 1:
		return &RemoveRemote{fmt.Sprintf("far%d", id[0])}
	case 2:
		if len(s.Relations) > 0 {
			x := s.Relations[r.IntN(len(s.Relations))]
			return &RemoveRelation{x.ID, x.Revision}
		}
	}
	x := &ChangeRelation{Relation: sending(volume), Release: r.IntN(2) == 0, Severity: Info, Code: "test", Text: "x"}
	x.Relation.ID, x.Relation.Cluster = uuid.UUID{byte(r.IntN(3)), 5}, id
	if len(s.Relations) > 0 && r.IntN(3) > 0 {
		x.Relation = *s.Relations[r.IntN(len(s.Relations))].Edit()
	}
	x.Relation.Role = RelationRole(1 + r.IntN(4))
	x.Relation.Next = Point{fmt.Sprintf("s%d", r.IntN(4)), day}
	if r.IntN(4) == 0 {
		x.Relation.Points = []Point{{fmt.Sprintf("s%d", r.IntN(4)), day}}
	}
	return x
}

// Another cluster may have the name of this one. So refusals name it as it is known here.
func TestOtherCluster(t *testing.T) {
	b := newBench(t)
	x := remoteCommand("site2", far)
	x.Remote.ClusterName = b.m.State.Cluster.Name
	b.ok(x)
	r := sending()
	r.ClusterName, r.Role = x.Remote.ClusterName, RelationReceives
	b.ok(&ChangeRelation{Relation: r, Create: []CreateVolume{*volumeCommand("data")}})
	data := b.m.State.VolumeNamed("data").ID
	for _, x := range []Command{&DeleteVolume{Volume: data}, &SetVolumeHosts{Volume: data, AnyHost: true}} {
		if got := b.do(x); got.Code != CodeRefused || !strings.Contains(got.Text, "cluster site2\n") {
			t.Errorf("%T: %+v", x, got)
		}
	}
	b.ok(&RemoveRemote{"site2"})
	if name := b.m.State.OtherCluster(&r); name != r.ClusterName {
		t.Errorf("a cluster that is not known here is called %s", name)
	}
}

// A copy is closed to hosts and administrators, and its snapshots live as long as the relation names them.
func TestCopy(t *testing.T) {
	b := newBench(t)
	b.ok(&AddHost{Host{Name: "hv1", Initiators: []string{"iqn.hv1"}}})
	b.ok(remoteCommand("far", far))
	r := sending()
	r.Role = RelationReceives
	b.ok(&ChangeRelation{Relation: r, Create: []CreateVolume{*volumeCommand("data"), *volumeCommand("log")}})
	s := b.m.State
	data := s.VolumeNamed("data")
	now := func() *Relation { return b.m.State.Relation(r.ID).Edit() }
	if len(now().Members) != 2 || s.RelationOf(data.ID) == nil || s.RelationOf(data.ID).Open() {
		t.Fatalf("%+v", now())
	}
	b.refused(CodeConflict, &ChangeRelation{Relation: r}) // it was read before it was made

	take := func(name string) (ids []vol.ID) {
		t.Helper()
		next := now()
		next.Next = Point{name, day}
		b.ok(&ChangeRelation{Relation: *next})
		group := vol.ID(b.ok(&TakeSnapshots{Name: name, Volumes: []vol.ID{data.ID, data.ID + 1}, Replicated: true}).ID)
		b.ok(&SnapshotsTaken{group})
		next = now()
		next.Points, next.Next = []Point{next.Next}, Point{}
		b.ok(&ChangeRelation{Relation: *next, Arrived: []ArrivedSnapshot{{group, "far/1", day.Add(-time.Hour)}}})
		return []vol.ID{group, group + 1}
	}
	first := take("one")
	if x := b.m.State.Snapshot(first[0]); b.m.State.ContentOf(x) != "far/1" || !x.Created.Equal(day.Add(-time.Hour)) {
		t.Errorf("%+v", x)
	}
	for _, no := range []Command{&MapVolume{data.ID, []string{"hv1"}, MapReadOnly}, &SetVolumeHosts{data.ID, nil, true},
		&ResizeVolume{data.ID, 1 << 30}, &Rollback{Volume: data.ID, Snapshot: first[0]},
		&TakeSnapshots{Name: "mine", Volumes: []vol.ID{data.ID}}, &TrashVolume{data.ID, true}, &DeleteVolume{data.ID, true},
		&DeleteSnapshots{IDs: first}} {
		if r := b.do(no); r.Code != CodeRefused || !strings.Contains(r.Text, "far") {
			t.Errorf("%T: %+v", no, r)
		}
	}

	second := take("two")
	if b.m.State.Snapshot(first[0]) != nil || b.m.State.Snapshot(second[1]) == nil {
		t.Error("the snapshots are not those that the relation names")
	}
	next := now()
	next.Role, next.Points = RelationSends, nil
	b.ok(&ChangeRelation{Relation: *next, Release: true})
	if x := b.m.State.Snapshot(second[0]); x == nil || x.Replicated {
		t.Errorf("a snapshot that was released is %+v", x)
	}
	b.ok(&MapVolume{data.ID, []string{"hv1"}, MapReadWrite})
	next = now()
	next.Role = RelationReceives
	if r := b.do(&ChangeRelation{Relation: *next}); r.Code != CodeRefused || !strings.Contains(r.Text, "hv1") {
		t.Errorf("a volume that a host sees becomes a copy: %+v", r)
	}
	if again := must(Unmarshal(must(b.m.State.Marshal())(t)))(t); !reflect.DeepEqual(again.Relations, b.m.State.Relations) ||
		!reflect.DeepEqual(again.Remotes, b.m.State.Remotes) {
		t.Error("a snapshot of the state forgets relations")
	}
	b.refused(CodeRefused, &RemoveRemote{"far"})
	b.ok(&RemoveRelation{r.ID, now().Revision})
	b.ok(&RemoveRemote{"far"})
	b.ok(&CloneVolume{*volumeCommand("look"), second[0]})
	b.ok(&TrashVolume{data.ID + 1, true})
}

// After a volume was promoted by force, nobody goes on with what he knew of its content.
func TestPromotedInRelation(t *testing.T) {
	newest := []Point{{"site-7", day}}
	for what, c := range map[string]struct {
		before Relation
		want   func(*Relation) bool
	}{
		"a copy that is rolled back": {Relation{Role: RelationReceives, Turn: 4},
			func(r *Relation) bool { return r.Turn == 5 }},
		"a copy that is filled": {Relation{Role: RelationReceives, Turn: 4, At: "site-7", Next: Point{"site-8", day}},
			func(r *Relation) bool { return r.Turn == 5 && r.At == "" && r.Next.Name == "" }},
		"a copy that takes over": {Relation{Role: RelationTakes, Turn: 4, At: "site-7"},
			func(r *Relation) bool { return r.Turn == 5 && r.At == "" && r.Role == RelationTakes }},
		"a source": {Relation{Role: RelationSends},
			func(r *Relation) bool { return r.Paused && len(r.Points) == 1 }},
		"a source in a switch": {Relation{Role: RelationYields},
			func(r *Relation) bool { return r.Paused && r.Open() }},
		"a source whose copy has everything": {Relation{Role: RelationYields, At: "site-7"},
			func(r *Relation) bool { return !r.Paused && r.Role == RelationYields && r.At == "site-7" }},
	} {
		b, id := wide(t)
		b.ok(remoteCommand("far", far))
		r := sending(id)
		r.Role, r.Turn, r.At, r.Next, r.Points = c.before.Role, c.before.Turn, c.before.At, c.before.Next, newest
		b.ok(&ChangeRelation{Relation: r})
		old := b.record(id)
		b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: old.Epoch, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
		b.ok(&Promote{Volume: id, Expect: old.Epoch + 1, Node: 2, Lineage: uuid.UUID{1},
			Others: []replication.Replica{{Node: 1, ID: replication.ReplicaID{0xee}}}})
		s := b.m.State
		if now := s.Relation(r.ID); !c.want(now) || now.Revision != 2 {
			t.Errorf("%s: %+v", what, now)
		}
		said := slices.ContainsFunc(s.Events, func(v Event) bool { return strings.Contains(v.Text, "has snapshot site-7") })
		if held := s.Relation(r.ID).Paused; said != held {
			t.Errorf("%s: an event names the newest snapshot: %t", what, said)
		}
	}
}

// A refused relation leaves none of its volumes behind.
func TestCopiesAreMadeTogether(t *testing.T) {
	b := newBench(t)
	b.ok(volumeCommand("log"))
	r := sending()
	r.Role = RelationReceives
	before := len(b.m.State.Volumes)
	b.refused(CodeExists, &ChangeRelation{Relation: r, Create: []CreateVolume{*volumeCommand("data"), *volumeCommand("log")}})
	if len(b.m.State.Volumes) != before || len(b.m.State.Relations) != 0 {
		t.Errorf("%d volumes are left", len(b.m.State.Volumes)-before)
	}
	b.ok(&ChangeRelation{Relation: r, Create: []CreateVolume{*volumeCommand("data")}})
	b.ok(&RemoveRelation{r.ID, 1})
	b.refused(CodeRefused, &SetVolumeHosts{b.m.State.VolumeNamed("data").ID, nil, true}) // it never had a whole content
}

func TestRateAt(t *testing.T) {
	r := Remote{Rate: 50, Windows: []RateWindow{{8 * 60, 18 * 60, 10}, {22 * 60, 6 * 60, 0}}}
	for hour, want := range map[int]uint64{7: 50, 8: 10, 17: 10, 18: 50, 22: 0, 0: 0, 5: 0, 6: 50} {
		if got := r.RateAt(time.Date(2026, 1, 1, hour, 0, 0, 0, time.Local)); got != want {
			t.Errorf("at %d:00: %d instead of %d", hour, got, want)
		}
	}
}

// Programs of lower levels read none of this.
func TestRelationsNeedLevel(t *testing.T) {
	for _, x := range []Command{remoteCommand("far", far), &RemoveRemote{"far"}, &ChangeRelation{Relation: sending(1)},
		&RemoveRelation{far, 1}, &TakeSnapshots{Name: "s", Volumes: []vol.ID{1}, Replicated: true}} {
		if need := NeedsLevel(x); need != LevelFilling {
			t.Errorf("a cluster of level %d would take %T", need, x)
		}
		if _, again := decoded(t, must(EncodeCommand(Envelope{}, x))(t)); !reflect.DeepEqual(again, x) {
			t.Errorf("%+v became %+v", x, again)
		}
	}
}
