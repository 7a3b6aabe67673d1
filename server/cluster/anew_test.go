package cluster

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/server/cluster/raftstore"
)

// spoilLog changes a byte of text that an entry of a node's raft log has.
func spoilLog(t testing.TB, dir, text string) {
	t.Helper()
	for _, file := range must(filepath.Glob(filepath.Join(dir, dirRaft, "log", "*.wal")))(t) {
		b := must(os.ReadFile(file))(t)
		if at := bytes.Index(b, []byte(text)); at >= 0 {
			b[at] ^= 2
			if err := os.WriteFile(file, b, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("no entry has %q", text)
}

// A node whose disk has changed a decision gets all of them from the others, and gives no vote until it has them.
func TestDamagedNodeLearns(t *testing.T) {
	t.Parallel()
	l, a, b, w := full(t)
	for _, text := range []string{"what is decided", "and what follows"} {
		if err := a.AddEvent(testContext(t), Info, "x", text); err != nil {
			t.Fatal(err)
		}
	}
	s := must(a.Sync(testContext(t)))(t)
	for _, m := range []*member{b, w} {
		must(m.fsm.wait(testContext(t), s.Index))(t)
	}
	for _, name := range []string{"b", "w"} {
		for n := range l.members {
			l.crash(n)
		}
		dir := l.members[name].cfg.Dir
		spoilLog(t, dir, "what is decided")
		m := l.restart(name) // alone: it cannot have learnt anything
		if !m.trans.abstains.Load() {
			t.Fatalf("%s takes part in elections", name)
		}
		other := l.restart(map[string]string{"b": "w", "w": "b"}[name])
		var vote raft.RequestVoteResponse
		req := raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(raftID(other.Self())),
			Addr: []byte(other.layer.addr)}, Term: 1000, LastLogIndex: 1e6, LastLogTerm: 999}
		eventually(t, "an answer to a candidate", func() bool {
			err := other.trans.RequestVote(raftID(m.Self()), raft.ServerAddress(m.layer.addr), &req, &vote)
			return err != nil && strings.Contains(err.Error(), errAbstains.Error())
		})
		if vote.Granted {
			t.Errorf("%s gave its vote", name)
		}
		l.ready(m, l.restart("a"), other)
		eventually(t, name+" votes again", func() bool { return !m.trans.abstains.Load() })
		eventually(t, "a record of it", func() bool {
			return slices.ContainsFunc(l.members["a"].State().Events, func(e Event) bool {
				return e.Code == "decisions-damaged" && e.Node == m.Self()
			})
		})
		l.agree()
		if _, err := os.Stat(filepath.Join(dir, dirRaft+raftstore.SuffixDamaged)); err != nil {
			t.Error(err)
		}
		// It stands for election as before.
		l.makeLeader(m)
		l.crash(name)
		l.ready(l.restart(name))
	}
	l.agree()
}

// A node that alone knows what was decided starts with all of it, or not at all.
func TestDamagedAlone(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	for _, text := range []string{"what is decided", "and what follows"} {
		if err := a.AddEvent(testContext(t), Info, "x", text); err != nil {
			t.Fatal(err)
		}
	}
	l.crash("a")
	spoilLog(t, a.cfg.Dir, "what is decided")
	for range 2 {
		c, err := Open(testContext(t), a.cfg)
		if err == nil {
			c.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "entry ") ||
			!strings.Contains(err.Error(), "twinsan cluster recover --lost a") {
			t.Errorf("started: %v", err)
		}
	}
	if _, err := os.Stat(filepath.Join(a.cfg.Dir, dirRaft+raftstore.SuffixDamaged)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("its log was put aside: %v", err)
	}
	spoilLog(t, a.cfg.Dir, "uhat is decided") // as it was
	l.ready(l.restart("a"))
}
