package cluster

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/server/cluster/state"
)

// A node that was just started knows nothing of the cluster's level yet. A command that it gets then must not get into
// the log when it is elected: nodes with an older program would stop at it, at every start.
func TestNoNewCommandBeforeLevelIsKnown(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	var first raft.Log
	if err := a.store.GetLog(2, &first); err != nil {
		t.Fatal(err)
	}
	_, x, err := state.DecodeCommand(first.Data)
	if err != nil {
		t.Fatal(err)
	}
	init := x.(*state.Init)
	init.Cluster.FeatureLevel = state.LevelKept
	l.crash("a")
	dir := filepath.Join(a.cfg.Dir, dirRaft)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := bootstrapRaft(dir, init, time.Now()); err != nil {
		t.Fatal(err)
	}

	a = l.restart("a")
	wantErr(t, a.RemoveToken(testContext(t), "000000000000"), ErrRefused)
	l.ready(a)
	last, err := a.store.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= last; i++ {
		var entry raft.Log
		if err := a.store.GetLog(i, &entry); err != nil {
			t.Fatal(err)
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		if _, x, err := state.DecodeCommand(entry.Data); err != nil || state.NeedsLevel(x) > state.LevelKept {
			t.Errorf("entry %d is a %T, which programs of level %d do not know (%v)", i, x, state.LevelKept, err)
		}
	}
}
