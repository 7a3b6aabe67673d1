package remote

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"uuid"

	"pgregory.net/rapid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// Whatever fails, and whatever arrives late: each complete snapshot of the copies is one moment of the volumes, and
// hosts never lose the volumes in both clusters for good.
func TestAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := newPair(t, rapid.IntRange(1, 2).Draw(t, "volumes"))
		ctx := t.Context()
		faulty := rapid.IntRange(5, 200).Draw(t, "calls between faults")
		draw := func() (int, bool) {
			return rapid.IntRange(0, faulty).Draw(t, "good calls"), rapid.Bool().Draw(t, "late")
		}
		side := func() int { return rapid.IntRange(0, 1).Draw(t, "side") }
		p.f.left, p.f.late = draw()
		p.f.next = draw
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				for range 3 {
					p.write(side(), rapid.IntRange(0, p.volumes-1).Draw(t, "volume"), rapid.IntRange(0, 7).Draw(t, "block"),
						rapid.Byte().Draw(t, "value"))
				}
			},
			"run": func(t *rapid.T) {
				p.clock = p.clock.Add(time.Minute)
				i := side()
				if r := p.relation(i); r != nil && r.Sends() && !r.Paused {
					_ = p.sender(i).Run(ctx, p.id)
				}
			},
			"fail over": func(t *rapid.T) {
				if i := side(); p.relation(i) != nil {
					_ = p.receiver(i).FailOver(ctx, p.id)
				}
			},
			"switch":  func(t *rapid.T) { _ = p.sender(side()).Yield(ctx, p.id) },
			"stay":    func(t *rapid.T) { _ = p.sender(side()).Stay(ctx, p.id) },
			"reverse": func(t *rapid.T) { _ = p.sender(side()).Reverse(ctx, p.id) },
			// Another node, which does not know yet what the other cluster has, gives a moment up.
			"forget": func(t *rapid.T) {
				i := side()
				if r := p.relation(i); r != nil && r.Sends() && r.At == "" {
					next := r.Edit()
					next.Next = cluster.Point{}
					_ = p.sides[i].apply(&cluster.RelationChange{Relation: *next})
				}
			},
			"promote": func(t *rapid.T) {
				i, volume := side(), rapid.IntRange(0, p.volumes-1).Draw(t, "volume")
				point, later := rapid.IntRange(0, 3).Draw(t, "point"), rapid.Bool().Draw(t, "while it is fenced")
				do := func() { p.promote(i, volume, point) }
				if p.sides[i].fencing = nil; later {
					p.sides[i].fencing = do
				} else {
					do()
				}
			},
			"lose": func(*rapid.T) {
				m := p.sides[side()]
				for _, s := range m.state().Snapshots {
					if r := m.state().RelationOf(s.Volume); r != nil && !r.Sends() && s.Replicated {
						m.lost[s.ID] = cluster.ErrNotFound
					}
				}
			},
			"late": func(t *rapid.T) {
				m := p.sides[side()]
				if n := len(m.strays); n > 0 {
					m.strays[rapid.IntRange(max(0, n-40), n-1).Draw(t, "request")]()
				}
			},
			"": func(*rapid.T) { p.check() },
		})
		p.heal()
	})
}

// heal ends the faults, lets an administrator choose a side, and checks that the clusters come together.
func (p *pair) heal() {
	p.f.next, p.sides[0].fencing, p.sides[1].fencing = nil, nil, nil
	ctx, from := p.t.Context(), 0
	for step := range 4 { // a side that yields goes on when the other one has ended what it was at
		i := step % 2
		r := p.relation(i)
		switch {
		case r == nil:
			continue
		case r.Role == cluster.RelationTakes:
			p.soon(func() error { _, _, err := p.receiver(i).Finish(ctx, p.id); return err })
		case r.Role == cluster.RelationYields:
			p.soon(func() error {
				err := p.sender(i).Run(ctx, p.id)
				if errors.Is(err, ErrBothSend) || errors.Is(err, ErrOvertaken) { // the other side's turn
					return nil
				}
				return err
			})
		}
	}
	for i := range p.sides {
		if r := p.relation(i); r != nil && r.Open() {
			from = i
		}
	}
	p.soon(func() error { return p.sender(from).Reverse(ctx, p.id) })
	p.write(from, 0, 3, 99)
	for range 2 { // the first one may only find out that a moment has arrived
		p.soon(func() error { return p.sender(from).Run(ctx, p.id) })
	}
	p.check()
	p.same()
	if a, b := p.relation(from), p.relation(1-from); !a.Open() || b.Open() || a.Term != b.Term {
		p.t.Fatalf("roles %d and %d, terms %d and %d", a.Role, b.Role, a.Term, b.Term)
	}
}

// soon repeats a step as a node does: each attempt may find out that one more snapshot is missing.
func (p *pair) soon(step func() error) {
	p.t.Helper()
	for try := 0; ; try++ {
		p.clock = p.clock.Add(time.Minute)
		err := step()
		if err == nil {
			return
		}
		if try > 4 {
			p.t.Fatal(err)
		}
	}
}

// A copy that is promoted by force while a sender waits for its fence has another content than the one that it had.
func TestPromotedWhileFenced(t *testing.T) {
	p := newPair(t, 1)
	for value := range byte(2) {
		p.write(0, 0, int(value), value+1)
		p.run(0)
	}
	p.write(0, 0, 2, 3)
	p.sides[1].fencing = func() { p.promote(1, 0, 0) }
	p.soon(func() error { return p.sender(0).Run(t.Context(), p.id) })
	p.check()
	p.same()
}

// A cluster fails over although the other one was about to hand its volumes to it. The last writes of hosts are kept.
func TestFailOverWhileSwitching(t *testing.T) {
	for _, sent := range []bool{false, true} {
		p := newPair(t, 1)
		p.write(0, 0, 1, 1)
		if err := p.sender(0).Yield(t.Context(), p.id); err != nil {
			t.Fatal(err)
		}
		m, id := p.sides[0], p.relation(0).Members[0].Volume
		m.live(id)[2*block] = 2 // by a request of a host that was under way
		if sent {
			state := m.state()
			there, err := p.receiver(1).Open(t.Context(), offer(state, state.Relation(p.id)))
			if err != nil {
				t.Fatal(err)
			}
			if err := p.sender(0).send(t.Context(), p.id, there); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.receiver(1).FailOver(t.Context(), p.id); err != nil {
			t.Fatal(err)
		}
		if err := p.sender(0).Run(t.Context(), p.id); err != nil || p.relation(0).Role != cluster.RelationReceives {
			t.Fatalf("%v, %+v", err, p.relation(0))
		}
		if err := p.sender(1).Reverse(t.Context(), p.id); err != nil {
			t.Fatal(err)
		}
		p.run(1)
		p.same()
		kept := m.state().SnapshotNamed(id, "before-term-2")
		if sent != (kept == nil) || !sent && m.taken[kept.ID][2*block] != 2 {
			t.Errorf("the last write had arrived: %t; snapshot %+v", sent, kept)
		}
	}
}

// Two nodes finish a take-over at the same moment. Both say that it has happened.
func TestFailOverTwice(t *testing.T) {
	p := newPair(t, 2)
	p.write(0, 0, 1, 1)
	p.run(0)
	p.sides[1].fencing = func() {
		if _, _, err := p.receiver(1).Finish(t.Context(), p.id); err != nil {
			t.Error(err)
		}
	}
	if err := p.receiver(1).FailOver(t.Context(), p.id); err != nil || !p.relation(1).Open() {
		t.Errorf("%v, %+v", err, p.relation(1))
	}
}

// The copies lose all complete moments while they take over. They become copies again, a snapshot keeps what was there,
// and the other cluster sends everything anew. A planned switch goes on with that.
func TestTakeOverOfNothing(t *testing.T) {
	for _, planned := range []bool{false, true} {
		p := newPair(t, 2)
		for value := range byte(2) {
			p.write(0, 1, int(value), value+1)
			p.run(0)
		}
		m, id := p.sides[1], p.relation(1).Members[1].Volume
		var here []byte
		m.fencing = func() {
			m.promote(id, m.state().SnapshotsOf(id)[0])
			for _, s := range m.state().SnapshotsOf(id) {
				m.lost[s.ID] = cluster.ErrNotFound
			}
			here = bytes.Clone(m.live(id))
		}
		step := func() error { return p.receiver(1).FailOver(t.Context(), p.id) }
		if planned {
			fence := m.fencing
			m.fencing = nil
			if err := p.sender(0).Yield(t.Context(), p.id); err != nil {
				t.Fatal(err)
			}
			there, err := p.receiver(1).Open(t.Context(), offer(p.sides[0].state(), p.relation(0)))
			if err == nil {
				err = p.sender(0).send(t.Context(), p.id, there)
			}
			if err != nil {
				t.Fatal(err)
			}
			m.fencing = fence
			step = func() error {
				if p.relation(1).Role == cluster.RelationReceives {
					return p.sender(0).Run(t.Context(), p.id)
				}
				_, _, err := p.receiver(1).Finish(t.Context(), p.id)
				return err
			}
		}
		var said string
		for try := 0; !strings.Contains(said, "no complete content"); try++ {
			err := step()
			if err == nil || try > 5 {
				t.Fatalf("planned: %t: nothing took over: %v", planned, err)
			}
			said = err.Error()
		}
		if r := p.relation(1); r.Role != cluster.RelationReceives {
			t.Fatalf("planned: %t: %+v", planned, r)
		}
		kept := false
		for _, s := range m.state().SnapshotsOf(id) {
			kept = kept || !s.Replicated && strings.Contains(said, "@"+s.Name+" ") && bytes.Equal(m.taken[s.ID], here)
		}
		if !kept {
			t.Errorf("planned: %t: what was there is gone: %s", planned, said)
		}
		p.run(0)
		p.same()
		if open := p.relation(1).Open(); open != planned || p.relation(0).Open() == planned {
			t.Errorf("planned: %t: %+v, %+v", planned, p.relation(0), p.relation(1))
		}
	}
}

// A moment that cannot be read any more is given up, and the next one is sent.
func TestLostMoment(t *testing.T) {
	for _, loss := range []error{cluster.ErrNotFound, replication.ErrMedium} {
		p := newPair(t, 2)
		p.run(0)
		p.write(0, 1, 1, 1)
		fail := 0
		broken := p.sender(0)
		broken.Pace = func(context.Context, int) error {
			if fail++; fail > 1 {
				return errFault
			}
			return nil
		}
		if err := broken.Run(t.Context(), p.id); !errors.Is(err, errFault) {
			t.Fatal(err)
		}
		m, r := p.sides[0], p.relation(0)
		m.lost[m.state().SnapshotNamed(r.Members[1].Volume, r.Next.Name).ID] = loss
		err := p.sender(0).Run(t.Context(), p.id)
		if loss == replication.ErrMedium {
			if !errors.Is(err, ErrUnreadable) || m.state().SnapshotNamed(r.Members[0].Volume, r.Next.Name) != nil {
				t.Errorf("a block is lost: %v", err)
			}
			err = p.sender(0).Run(t.Context(), p.id)
		}
		if err != nil {
			t.Errorf("%v: %v", loss, err)
		}
		p.same()
	}
}

// cut is a line that breaks before the last byte of each stream.
type cut struct{ Other }

func (c cut) Write(ctx context.Context, s *Stretch, body io.Reader) error {
	all, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	return c.Other.Write(ctx, s, io.MultiReader(bytes.NewReader(all[:len(all)-1]), iotest.ErrReader(errFault)))
}

// The line breaks after the last part has reached a copy that is larger than its source.
func TestLargerCopy(t *testing.T) {
	p := newPair(t, 1)
	p.run(0)
	if err := p.receiver(1).FailOver(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.sides[1].must(&state.ResizeVolume{Volume: p.relation(1).Members[0].Volume, SizeBytes: 16 * block})
	if err := p.sender(0).Reverse(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.write(0, 0, 7, 1)
	broken := p.sender(0)
	broken.Other = cut{broken.Other}
	if err := broken.Run(t.Context(), p.id); !errors.Is(err, errFault) || p.relation(1).Members[0].Done != 8*block {
		t.Fatalf("%v, %+v", err, p.relation(1))
	}
	p.run(0)
	p.same()
}

// early is a cluster in which the snapshot of an interrupted attempt is taken while the copies are being filled.
type early struct {
	Other
	take func(name string)
}

func (e early) Aim(ctx context.Context, a *Aim) (*Standing, error) {
	s, err := e.Other.Aim(ctx, a)
	e.take(a.Moment.Name)
	return s, err
}

// A snapshot that an earlier attempt has begun does not pass for the moment that has arrived.
func TestEarlySnapshot(t *testing.T) {
	p := newPair(t, 2)
	p.run(0)
	p.write(0, 1, 1, 1)
	there, sender := p.sides[1], p.sender(0)
	sender.Other = early{sender.Other, func(name string) {
		if err := there.Take(t.Context(), name, volumesOf(p.relation(1))); err != nil {
			t.Fatal(err)
		}
	}}
	if err := sender.Run(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.check()
	p.run(0)
	p.same()
}

// An interrupted attempt has left its snapshots pending. The next one does not wait for the cluster to give them up.
func TestPendingSnapshot(t *testing.T) {
	p := newPair(t, 2)
	p.run(0)
	p.write(0, 1, 1, 1)
	sender := p.sender(0)
	sender.Other = early{sender.Other, func(name string) {
		p.sides[1].must(&state.TakeSnapshots{Name: name, Volumes: volumesOf(p.relation(1)), Replicated: true})
	}}
	if err := sender.Run(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.check()
	p.same()
}

// An administrator who cannot end a switch learns how to use the volumes nevertheless.
func TestStayAlone(t *testing.T) {
	p := newPair(t, 2)
	if err := p.sender(0).Yield(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	alone := p.sender(0)
	alone.Other = away{}
	if err := alone.Stay(t.Context(), p.id); !errors.Is(err, errFault) ||
		!strings.HasSuffix(err.Error(), "twinsan replicate failover v0") {
		t.Error(err)
	}
	if err := alone.Insist(t.Context(), p.id); err != nil || !p.relation(0).Open() {
		t.Errorf("%v, %+v", err, p.relation(0))
	}
}

// away is a cluster that does not answer.
type away struct{ Other }

func (away) Open(context.Context, *Offer) (*Standing, error) { return nil, errFault }

// A block that has changed and changed back is in no difference: an interrupted moment must not stay in the copy.
func TestChangedBack(t *testing.T) {
	p := newPair(t, 1)
	p.write(0, 0, 1, 1)
	p.run(0)
	p.write(0, 0, 1, 2)
	p.write(0, 0, 6, 2)
	for calls := 1; ; calls++ { // until the first block has arrived
		p.clock = p.clock.Add(time.Minute)
		p.f.left, p.f.next = calls, func() (int, bool) { return 0, false }
		if err := p.sender(0).Run(t.Context(), p.id); err == nil {
			t.Fatal("nothing was interrupted")
		}
		p.f.next = nil
		if p.sides[1].live(p.relation(1).Members[0].Volume)[block] == 2 {
			break
		}
	}
	// The snapshot here is lost, so that another moment has to be sent.
	r := p.relation(0).Edit()
	r.Next = cluster.Point{}
	p.sides[0].must(&cluster.RelationChange{Relation: *r})
	p.write(0, 0, 1, 1)
	p.run(0)
	p.same()
}

// A planned switch loses nothing, and never leaves the volumes open on both sides. The way back sends only the changes.
func TestSwitch(t *testing.T) {
	p := newPair(t, 2)
	for at := range 8 {
		p.write(0, 0, at, 1)
		p.write(0, 1, at, 2)
	}
	p.run(0)
	p.write(0, 1, 3, 3)
	if err := p.sender(0).Yield(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	if p.relation(0).Open() || p.relation(1).Open() {
		t.Fatal("hosts may use the volumes while they go over")
	}
	p.run(0)
	p.same()
	if p.relation(0).Open() || !p.relation(1).Open() || p.relation(1).Paused {
		t.Fatalf("%+v, %+v", p.relation(0), p.relation(1))
	}
	p.write(1, 0, 5, 9)
	sent := 0
	back := p.sender(1)
	back.Sent = func(n int) { sent += n }
	if err := back.Run(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.same()
	if sent > 2*block {
		t.Errorf("%d bytes were sent for one block", sent)
	}
}

// A cluster that could not send the changes back does not get the volumes.
func TestSwitchNeedsTheWayBack(t *testing.T) {
	p := newPair(t, 1)
	p.run(0)
	p.sides[1].must(&state.RemoveRemote{Name: "site-here"})
	if err := p.sender(0).Yield(t.Context(), p.id); !errors.Is(err, cluster.ErrRefused) || !p.relation(0).Open() {
		t.Errorf("%v, %+v", err, p.relation(0))
	}
}

// After a failover the first cluster finds out that it is not alone. It becomes the copy when an administrator says so,
// and what its hosts wrote since stays in a snapshot.
func TestFailOver(t *testing.T) {
	p := newPair(t, 1)
	p.write(0, 0, 1, 1)
	p.run(0)
	p.write(0, 0, 2, 2) // is lost
	if err := p.receiver(1).FailOver(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.write(1, 0, 3, 3)
	err := p.sender(0).Run(t.Context(), p.id)
	if !errors.Is(err, ErrBothSend) || !p.relation(0).Split {
		t.Fatalf("%v, %+v", err, p.relation(0))
	}
	m := p.sides[0]
	// Both clusters may have the same name, so messages have the one under which the other cluster is known.
	event := m.state().Events[len(m.state().Events)-1]
	for _, text := range []string{err.Error(), event.Text} {
		if known := "site-" + p.sides[1].state().Cluster.Name; !strings.Contains(text, known) {
			t.Errorf("%q does not name %s", text, known)
		}
	}
	id := p.relation(0).Members[0].Volume
	m.must(&state.SetVolumeHosts{Volume: id, AnyHost: true})
	if err := p.sender(1).Reverse(t.Context(), p.id); !errors.Is(err, cluster.ErrRefused) || !p.relation(0).Open() {
		t.Fatalf("hosts lose a volume without a word: %v", err)
	}
	m.must(&state.SetVolumeHosts{Volume: id})
	// An earlier replication of the volume has left a snapshot of the name that would come next.
	m.must(&state.TakeSnapshots{Name: "before-term-2", Volumes: []vol.ID{id}})
	if err := p.sender(1).Reverse(t.Context(), p.id); err != nil {
		t.Fatal(err)
	}
	p.run(1)
	p.same()
	kept := m.state().SnapshotNamed(id, "before-term-2-2")
	if kept == nil || kept.Replicated || m.taken[kept.ID][2*block] != 2 {
		t.Errorf("what was written last is gone: %+v", kept)
	}
	if m.apply(&state.SetVolumeHosts{Volume: id, AnyHost: true}) == nil {
		t.Error("hosts may use a copy")
	}
}

// late is a line on which a call to aim gets lost, and arrives later.
type late struct {
	Other
	aim *Aim
}

func (l *late) Aim(_ context.Context, a *Aim) (*Standing, error) {
	l.aim = a
	return nil, errFault
}

// handing is a line on which something else arrives just before the other cluster takes over.
type handing struct {
	Other
	before func()
}

func (h handing) TakeOver(ctx context.Context, id uuid.UUID, term uint64) (*Standing, error) {
	h.before()
	return h.Other.TakeOver(ctx, id, term)
}

// A call that was on its way for long reaches copies that have got another moment since. They keep that one, and a
// planned switch loses nothing.
func TestLateAim(t *testing.T) {
	p := newPair(t, 1)
	r := p.relation(0).Edit()
	r.Keep = 9
	p.sides[0].must(&cluster.RelationChange{Relation: *r})
	p.write(0, 0, 1, 1)
	p.run(0)
	p.write(0, 0, 2, 2)
	hung := p.sender(0)
	line := &late{Other: hung.Other}
	hung.Other = line
	if err := hung.Run(t.Context(), p.id); !errors.Is(err, errFault) || line.aim == nil {
		t.Fatal(err)
	}
	p.write(0, 0, 3, 3)
	sender := p.sender(0)
	sender.Other = handing{sender.Other, func() {
		if _, err := p.receiver(1).Aim(t.Context(), line.aim); !errors.Is(err, ErrOvertaken) {
			t.Errorf("a late call: %v", err)
		}
	}}
	if err := sender.Switch(t.Context(), p.id); err != nil || !p.relation(1).Open() {
		t.Fatalf("%v, %+v", err, p.relation(1))
	}
	p.same()
}
