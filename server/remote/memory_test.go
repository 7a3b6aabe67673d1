package remote

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

const block = 4096

// tester is a *testing.T or a *rapid.T.
type tester interface {
	Helper()
	Context() context.Context
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// faults makes calls fail, before or after they have taken effect. Nil: nothing fails.
type faults struct {
	left int                          // how many calls go well before one fails
	next func() (left int, late bool) // of the failure after that
	late bool
	// meanwhile is called once, before the call that comes after wait others: what another node does at that moment.
	meanwhile func()
	wait      int
	// pause is called before each call, if steps run side by side.
	pause func()
}

var errFault = errors.New("a fault of the test")

// call runs f, or fails.
func (f *faults) call(do func() error) error {
	if f.pause != nil {
		f.pause()
	}
	if f.wait--; f.meanwhile != nil && f.wait < 0 {
		other := f.meanwhile
		f.meanwhile = nil
		other()
	}
	if f.next == nil {
		return do()
	}
	if f.left--; f.left >= 0 {
		return do()
	}
	late := f.late
	f.left, f.late = f.next()
	if late {
		if err := do(); err != nil {
			return err
		}
	}
	return errFault
}

// memory is a cluster whose volumes are in RAM. Its record is the real state machine.
type memory struct {
	t       tester
	faults  *faults
	mu      sync.Mutex // of machine.State and taken, which Read needs beside everything else
	machine *state.Machine
	index   uint64
	now     func() time.Time
	content map[vol.ID][]byte
	fences  map[vol.ID]int
	// taken has the content of all snapshots; moments those of all clusters, by the name of the content.
	taken   map[vol.ID][]byte
	moments map[string][]byte
	// lost are snapshots that a volume lacks since it was promoted by force, or that cannot be read.
	lost map[vol.ID]error
	full bool // no volume takes data
	// fencing is called once, while a volume is fenced.
	fencing func()
	other   *memory
	// strays are requests that a node has sent before it died, and that arrive later.
	strays []func()
}

func newMemory(t tester, name string, now func() time.Time, moments map[string][]byte, f *faults) *memory {
	m := &memory{t: t, faults: f, machine: state.NewMachine(new(state.State)), now: now, moments: moments,
		content: map[vol.ID][]byte{}, fences: map[vol.ID]int{}, taken: map[vol.ID][]byte{}, lost: map[vol.ID]error{}}
	sum := sha256.Sum256([]byte(name))
	m.must(&state.Init{Cluster: state.ClusterInfo{Name: name, UUID: uuid.UUID(sum[:]), Created: now(),
		Target: "iqn.2026-11.io.twinsan:" + name, FeatureLevel: state.FeatureLevel, CA: []byte("ca")},
		Node: state.Node{ID: 1, Name: "a", Role: state.RoleData, Addresses: state.Addresses{Sync: "10.0.0.1:7"},
			KeyPrint: [32]byte{1}, Joined: now()},
		Tokens: []state.JoinToken{{Hash: [32]byte{2}, Role: state.RoleData, Expires: now().Add(time.Hour)}}})
	m.must(&state.Join{Token: [32]byte{2}, Name: "b", Role: state.RoleData,
		Addresses: state.Addresses{Sync: "10.0.0.2:7"}, KeyPrint: [32]byte{2}})
	return m
}

func (m *memory) state() *cluster.State { return m.machine.State }

func (m *memory) apply(x state.Command) error {
	_, err := m.result(x)
	return err
}

func (m *memory) result(x state.Command) (vol.ID, error) {
	env := state.Envelope{Now: m.now(), By: 1}
	rand.Read(env.Request[:])
	data, err := state.EncodeCommand(env, x)
	if err != nil {
		return 0, err
	}
	m.mu.Lock()
	m.index++
	r, err := m.machine.Apply(m.index, data)
	m.mu.Unlock()
	if err != nil {
		m.t.Fatal(err)
	}
	return vol.ID(r.ID), r.Err()
}

func (m *memory) must(x state.Command) vol.ID {
	m.t.Helper()
	id, err := m.result(x)
	if err != nil {
		m.t.Fatalf("%T: %v", x, err)
	}
	return id
}

// knows makes another cluster known, under another name than its own.
func (m *memory) knows(o *memory) {
	i := o.state().Cluster
	m.must(&state.SetRemote{Remote: state.Remote{Name: "site-" + i.Name, Cluster: i.UUID, ClusterName: i.Name,
		Addresses: []string{"10.0.0.2:7443"}, CA: []byte("ca"), Token: []byte("t")}})
}

func (m *memory) Sync(ctx context.Context) (s *cluster.State, err error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	err = m.faults.call(func() error { s = m.state(); return nil })
	return s, err
}

func (m *memory) ChangeRelation(_ context.Context, x *cluster.RelationChange) error {
	return m.faults.call(func() error {
		old := m.state().Relation(x.Relation.ID)
		if err := m.apply(x); err != nil {
			return err
		}
		if old != nil && old.Sends() && !x.Relation.Sends() {
			m.keeps(old)
		}
		return nil
	})
}

// keeps checks that a snapshot in one of the clusters has what hosts wrote last to volumes that become copies.
func (m *memory) keeps(r *cluster.Relation) {
	for _, member := range r.Members {
		now, kept := bytes.TrimRight(m.live(member.Volume), "\x00"), false
		for _, in := range []*memory{m, m.other} {
			for _, s := range in.state().Snapshots {
				kept = kept || s.State == state.SnapshotReady && in.lost[s.ID] == nil &&
					bytes.Equal(now, bytes.TrimRight(in.taken[s.ID], "\x00"))
			}
		}
		if !kept {
			m.t.Fatalf("what hosts wrote last in cluster %s is lost", m.state().Cluster.Name)
		}
	}
}

// promote gives a volume the content that it had a little after a snapshot, as Promote does with an older copy.
func (m *memory) promote(id vol.ID, since *cluster.Snapshot) {
	c := bytes.Clone(m.taken[since.ID])
	if r := m.state().RelationOf(id); r.At == "" || !r.Sends() {
		c[7*block] ^= 0x55
	}
	m.content[id] = append(c, make([]byte, len(m.live(id))-len(c))...)
	for _, s := range m.state().SnapshotsOf(id) {
		if s.ID > since.ID {
			m.lost[s.ID] = cluster.ErrNotFound
		}
	}
	v := m.state().Volume(id)
	x := &state.Promote{Volume: id, Expect: v.Record.Epoch, Lineage: uuid.New()}
	for _, p := range v.Record.Replicas {
		if p.Node == v.Record.Owner {
			x.Others = []replication.Replica{{Node: p.Node, ID: replication.ReplicaID(uuid.New())}}
		} else {
			x.Node = p.Node
		}
	}
	if v.Record.Epoch == 1 { // a volume that was never served has nothing to promote
		m.must(&state.ChangeRecord{Change: replication.Change{Volume: id, Expect: 1, Owner: v.Record.Owner,
			InSync: v.Record.InSync, By: v.Record.Owner}})
		x.Expect++
	}
	m.must(x)
}

func (m *memory) RemoveRelation(_ context.Context, r *cluster.Relation) error {
	return m.faults.call(func() error { return m.apply(&state.RemoveRelation{ID: r.ID, Revision: r.Revision}) })
}

// live returns the content of a volume, which grows with its record.
func (m *memory) live(id vol.ID) []byte {
	size := m.state().Volume(id).Record.SizeBytes
	if c := m.content[id]; uint64(len(c)) < size {
		m.content[id] = append(slices.Clone(c), make([]byte, size-uint64(len(c)))...)
	}
	return m.content[id]
}

func (m *memory) SnapshotsFailed(_ context.Context, group vol.ID, reason string) error {
	do := func() error { return m.apply(&state.SnapshotsFailed{Group: group, Reason: reason}) }
	m.strays = append(m.strays, func() { _ = do() })
	return m.faults.call(do)
}

// Take has two steps. A fault between them leaves the snapshots pending.
func (m *memory) Take(_ context.Context, name string, volumes []vol.ID) error {
	var group vol.ID
	begin := func() error {
		if err := m.apply(&state.TakeSnapshots{Name: name, Volumes: slices.Sorted(slices.Values(volumes)),
			Replicated: true}); err != nil {
			return err
		}
		for _, id := range volumes {
			s := m.state().SnapshotNamed(id, name)
			m.mu.Lock()
			m.taken[s.ID], group = bytes.Clone(m.live(id)), s.Group
			m.mu.Unlock()
			m.moments[m.state().ContentOf(s)] = bytes.TrimRight(m.taken[s.ID], "\x00")
		}
		return nil
	}
	end := func() error { return m.apply(&state.SnapshotsTaken{Group: group}) }
	m.strays = append(m.strays, func() { _, _ = begin(), end() })
	if err := m.faults.call(begin); err != nil {
		return err
	}
	return m.faults.call(end)
}

func (m *memory) Has(_ context.Context, s *cluster.Snapshot) (has bool, err error) {
	err = m.faults.call(func() error { has = m.lost[s.ID] != cluster.ErrNotFound; return nil })
	return has, err
}

func (m *memory) RollBack(_ context.Context, volume vol.ID, s *cluster.Snapshot, turn uint64) error {
	do := func() error {
		if r := m.state().RelationOf(volume); r == nil || !r.MayRollBack(turn) {
			return ErrOvertaken
		}
		c := make([]byte, len(m.live(volume)))
		if s != nil {
			if err := m.lost[s.ID]; err != nil {
				return err
			}
			copy(c, m.taken[s.ID])
		}
		m.content[volume] = c
		return nil
	}
	m.strays = append(m.strays, func() { _ = do() })
	return m.faults.call(do)
}

func (m *memory) Fence(_ context.Context, volume vol.ID) error {
	if f := m.fencing; f != nil {
		m.fencing = nil
		f()
	}
	return m.faults.call(func() error { m.fences[volume]++; return nil })
}

func (m *memory) Settled(context.Context) error { return m.faults.call(func() error { return nil }) }

func (m *memory) Write(_ context.Context, volume vol.ID) (w Writer, err error) {
	err = m.faults.call(func() error { w = &memoryWriter{m, volume, m.fences[volume]}; return nil })
	return w, err
}

type memoryWriter struct {
	*memory
	volume vol.ID
	fence  int
}

func (w *memoryWriter) put(offset uint64, data []byte) error {
	do := func() error {
		if w.fences[w.volume] != w.fence {
			return replication.ErrReadOnly
		}
		if w.full {
			return replication.ErrNoSpace
		}
		copy(w.live(w.volume)[offset:], data)
		return nil
	}
	w.strays = append(w.strays, func() { _ = do() })
	return w.faults.call(do)
}

func (w *memoryWriter) Data(offset uint64, data []byte) error { return w.put(offset, data) }
func (w *memoryWriter) Zeros(offset, length uint64) error     { return w.put(offset, make([]byte, length)) }
func (w *memoryWriter) Copy(offset, from, length uint64) error {
	return w.put(offset, bytes.Clone(w.live(w.volume)[from:from+length]))
}
func (w *memoryWriter) Flush() error { return w.faults.call(func() error { return nil }) }
func (w *memoryWriter) Close()       {}

func (m *memory) Read(_ context.Context, since, s *cluster.Snapshot, offset uint64, send func(Part) error) error {
	m.mu.Lock()
	to, gone, err := m.taken[s.ID], m.state().Snapshot(s.ID) == nil, m.lost[s.ID]
	from := make([]byte, len(to))
	if since != nil {
		copy(from, m.taken[since.ID])
	}
	m.mu.Unlock()
	if gone {
		return cluster.ErrNotFound
	}
	if err != nil {
		return err
	}
	for at := offset; at < uint64(len(to)); at += block {
		if b := to[at : at+block]; !bytes.Equal(b, from[at:at+block]) {
			p := Part{Offset: at, Data: b}
			if bytes.Equal(b, make([]byte, block)) {
				p = Part{Offset: at, Zeros: block}
			}
			if err := send(p); err != nil {
				return err
			}
		}
	}
	return nil
}

// check compares all snapshots with the moments that they are said to hold.
func (m *memory) check() {
	for _, s := range m.state().Snapshots {
		name := m.state().ContentOf(s)
		if s.State == state.SnapshotReady && m.lost[s.ID] == nil && !bytes.Equal(m.moments[name], bytes.TrimRight(m.taken[s.ID], "\x00")) {
			m.t.Fatalf("snapshot %s in cluster %s is not the content %s", s.Name, m.state().Cluster.Name, name)
		}
	}
}

// wire is the way to another cluster, which fails like everything else.
type wire struct {
	*faults
	to Other
}

// call is faults.call for a call to the other cluster. Of an error there only some kinds arrive; see package api.
func (w *wire) call(do func() error) error {
	err := w.faults.call(do)
	if err == nil || errors.Is(err, errFault) {
		return err
	}
	for _, kind := range []error{ErrOvertaken, cluster.ErrNotFound, cluster.ErrExists, cluster.ErrInvalid,
		cluster.ErrRefused} {
		if errors.Is(err, kind) {
			return fmt.Errorf("%w (%v)", kind, err)
		}
	}
	return fmt.Errorf("the other cluster does not answer: %v", err)
}

func (w *wire) Open(ctx context.Context, o *Offer) (s *Standing, err error) {
	err = w.call(func() (err error) { s, err = w.to.Open(ctx, o); return err })
	return s, err
}

func (w *wire) Aim(ctx context.Context, a *Aim) (s *Standing, err error) {
	err = w.call(func() (err error) { s, err = w.to.Aim(ctx, a); return err })
	return s, err
}

func (w *wire) Write(ctx context.Context, s *Stretch, stream io.Reader) error {
	return w.call(func() error { return w.to.Write(ctx, s, &cutReader{w.faults, stream}) })
}

func (w *wire) Complete(ctx context.Context, id uuid.UUID, turn uint64) (s *Standing, err error) {
	err = w.call(func() (err error) { s, err = w.to.Complete(ctx, id, turn); return err })
	return s, err
}

func (w *wire) TakeOver(ctx context.Context, id uuid.UUID, term uint64) (s *Standing, err error) {
	err = w.call(func() (err error) { s, err = w.to.TakeOver(ctx, id, term); return err })
	return s, err
}

// cutReader is a connection that may break.
type cutReader struct {
	f *faults
	r io.Reader
}

func (c *cutReader) Read(b []byte) (n int, err error) {
	err = c.f.call(func() (err error) { n, err = c.r.Read(b); return err })
	return n, err
}

// pair is two clusters that know each other.
type pair struct {
	t       tester
	f       *faults
	sides   [2]*memory
	clock   time.Time
	id      uuid.UUID
	volumes int
}

func newPair(t tester, volumes int) *pair {
	p := &pair{t: t, f: &faults{}, clock: time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC), id: uuid.UUID{7}, volumes: volumes}
	moments := map[string][]byte{}
	for i, name := range []string{"here", "there"} {
		p.sides[i] = newMemory(t, name, p.now, moments, p.f)
	}
	p.sides[0].other, p.sides[1].other = p.sides[1], p.sides[0]
	p.sides[0].knows(p.sides[1])
	p.sides[1].knows(p.sides[0])
	m, other := p.sides[0], p.sides[1].state().Cluster
	r := cluster.Relation{ID: p.id, Cluster: other.UUID, ClusterName: other.Name, Role: cluster.RelationSends, Term: 1,
		Every: time.Minute, Keep: 2}
	for i := range volumes {
		x := cluster.NewVolume(cluster.VolumeSpec{Name: fmt.Sprintf("v%d", i), SizeBytes: 8 * block})
		m.must(&x)
		r.Members = append(r.Members, cluster.RelationMember{Volume: m.state().VolumeNamed(x.Name).ID})
	}
	m.must(&cluster.RelationChange{Relation: r})
	return p
}

// now is a clock that never shows one second twice.
func (p *pair) now() time.Time {
	p.clock = p.clock.Add(time.Second)
	return p.clock
}

func (p *pair) relation(i int) *cluster.Relation { return p.sides[i].state().Relation(p.id) }

func (p *pair) sender(i int) *Sender {
	return &Sender{Here: Here{p.sides[i], p.sides[i]}, Other: &wire{p.f, p.receiver(1 - i)},
		Now: p.now}
}

func (p *pair) receiver(i int) *Receiver { return &Receiver{Here{p.sides[i], p.sides[i]}} }

// write writes a block as a host does, if hosts may use the volume.
func (p *pair) write(i, volume, at int, value byte) {
	m := p.sides[i]
	r := p.relation(i)
	if r == nil || !r.Open() {
		return
	}
	copy(m.live(r.Members[volume].Volume)[at*block:], bytes.Repeat([]byte{value}, block))
}

// promote makes an older copy of a volume the only one: of the moment of a point that all volumes still have.
func (p *pair) promote(i, volume, point int) {
	m, r := p.sides[i], p.relation(i)
	if r == nil {
		return
	}
	var good []string
	for _, x := range r.Points {
		list := snapshotsOf(m.state(), r, x.Name)
		if list != nil && !slices.ContainsFunc(list, func(s *cluster.Snapshot) bool { return m.lost[s.ID] != nil }) {
			good = append(good, x.Name)
		}
	}
	if len(good) > 0 {
		id := r.Members[volume].Volume
		m.promote(id, m.state().SnapshotNamed(id, good[point%len(good)]))
	}
}

// run makes a run without faults.
func (p *pair) run(i int) {
	p.t.Helper()
	p.clock = p.clock.Add(time.Minute)
	if err := p.sender(i).Run(p.t.Context(), p.id); err != nil {
		p.t.Fatal(err)
	}
	p.check()
}

func (p *pair) check() {
	p.t.Helper()
	for _, m := range p.sides {
		m.check()
	}
}

// same checks that the copies are equal to the volumes.
func (p *pair) same() {
	p.t.Helper()
	for i := range p.volumes {
		a, b := p.sides[0], p.sides[1]
		x, y := a.live(p.relation(0).Members[i].Volume), b.live(p.relation(1).Members[i].Volume)
		if !bytes.Equal(bytes.TrimRight(x, "\x00"), bytes.TrimRight(y, "\x00")) {
			p.t.Fatalf("volume %d differs", i)
		}
	}
}
