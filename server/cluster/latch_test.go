package cluster

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

// makeLeader hands the leadership to a member.
func (l *lab) makeLeader(m *member) {
	l.t.Helper()
	eventually(l.t, m.id.Name+" leads", func() bool {
		if now := l.leader(); now != m {
			_ = now.transfer(m.Self())
		}
		return m.raft.State() == raft.Leader
	})
}

// A member whose store has failed takes no part in raft any more, and has another one
// record why, whether it led or not.
func TestFarewell(t *testing.T) {
	t.Parallel()
	l, _, _, _ := full(t)
	var fails atomic.Pointer[string] // the member whose writes fail
	l.fault = func(member, what string) error {
		if name := fails.Load(); name != nil && member == *name && strings.HasPrefix(what, "write") {
			return errors.New("injected: input/output error")
		}
		return nil
	}
	for _, leads := range []bool{true, false} {
		lead := l.dataLeader()
		victim := lead
		if !leads {
			victim = l.members[map[string]string{"a": "b", "b": "a"}[lead.id.Name]]
		}
		name := victim.id.Name
		other := l.members[map[string]string{"a": "b", "b": "a"}[name]]
		fatal := make(chan error, 1)
		l.crash(name)
		cfg := victim.cfg
		cfg.Fatal = func(err error) { fatal <- err }
		victim = l.open(name, cfg)
		l.ready(victim)
		if leads {
			l.makeLeader(victim)
		}
		fails.Store(&name)
		// Somebody's command: it may be answered or not.
		_ = other.AddEvent(testContext(t), Info, "x", "y")
		err := <-fatal
		if err := victim.Farewell(testContext(t), EventNodeFailed, "node "+name+" has stopped: "+
			err.Error()); err != nil {
			t.Fatalf("leads %v: %v", leads, err)
		}
		s := must(other.Sync(testContext(t)))(t)
		if i := slices.IndexFunc(s.Events, func(e Event) bool {
			return e.Code == EventNodeFailed && e.Node == victim.Self() && e.Severity == Error
		}); i < 0 || !strings.Contains(s.Events[i].Text, "input/output error") {
			t.Errorf("leads %v: events %+v", leads, s.Events)
		}
		// Its part in raft is over: nothing that it has not stored can count.
		victim.layer.mu.Lock()
		if len(victim.layer.conns) != 0 && victim.layer.ctx.Err() == nil {
			t.Errorf("%d connections of raft are left", len(victim.layer.conns))
		}
		victim.layer.mu.Unlock()
		if err := victim.stop(false); err != nil {
			t.Logf("stop: %v", err)
		}
		fails.Store(nil)
		cfg.Fatal = nil
		l.ready(l.open(name, cfg))
	}
	l.agree()
}

// TestLeadersDiskHangs: the others elect a leader and go on. The member follows again when its disk answers.
func TestLeadersDiskHangs(t *testing.T) {
	t.Parallel()
	l, _, b, _ := full(t)
	hangs, answers := l.reopenHanging("a")
	a := l.members["a"]
	l.makeLeader(a)
	hangs()
	if err := b.AddEvent(testContext(t), Info, "x", "y"); err != nil || !a.Stalled() {
		t.Errorf("stalled %v: %v", a.Stalled(), err)
	}
	answers()
	l.agree()
	if a.Stalled() {
		t.Error("the disk answers, and counts as stalled")
	}
}

// TestSuccessorsDiskHangs (Q1): a witness that leads passes over the data node whose disk hangs. That node lacks only
// a few entries, but raft would take no command while it tries to hand over to it.
func TestSuccessorsDiskHangs(t *testing.T) {
	t.Parallel()
	l, _, b, w := full(t)
	hangs, answers := l.reopenHanging("a")
	a := l.members["a"]
	l.makeLeader(b)
	l.agree()
	hangs()
	if err := b.AddEvent(testContext(t), Info, "x", "y"); err != nil {
		t.Fatal(err)
	}
	if b.caughtUp(testContext(t), a.Self()) {
		t.Error("a node that cannot store the newest entry may lead")
	}
	term := b.raft.CurrentTerm()
	eventually(t, "the witness takes the lead", func() bool {
		_ = b.transfer(w.Self())
		return b.raft.CurrentTerm() > term
	})
	eventually(t, "the other data node leads", func() bool { return b.raft.State() == raft.Leader })
	answers()
	l.agree()
}

// reopenHanging starts a member anew. The writes of its raft store hang between the calls of hangs and answers.
func (l *lab) reopenHanging(name string) (hangs, answers func()) {
	var hanging atomic.Bool
	over := make(chan struct{})
	l.fault = func(_, what string) error {
		if hanging.Load() && strings.HasPrefix(what, "write") {
			<-over
		}
		return nil
	}
	cfg := l.members[name].cfg
	l.crash(name)
	l.ready(l.open(name, cfg))
	answers = sync.OnceFunc(func() { close(over) })
	l.t.Cleanup(answers)
	return func() { hanging.Store(true) }, answers
}
