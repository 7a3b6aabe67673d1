package server

import (
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/setup"
)

// TestWatchedChanges: a node says when its watcher has more to learn. A watcher that learns of a new node late cannot
// tell it of a kill, and hosts wait for the lease.
func TestWatchedChanges(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ca, cb := l.config("a", false), l.config("b", false)
	tokens, err := setup.Init(t.Context(), ca, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	a := l.open(ca)
	await := func(line string, changed <-chan struct{}, want string) (string, <-chan struct{}) {
		t.Helper()
		for ; !strings.Contains(line, want); line, changed = a.Watched() {
			select {
			case <-changed:
			case <-time.After(time.Minute):
				t.Fatalf("the watcher does not learn %q; it knows %q", want, line)
			}
		}
		return line, changed
	}
	line, changed := a.Watched()
	line, changed = await(line, changed, "incarnation")
	if err := setup.Join(t.Context(), cb, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Data}); err != nil {
		t.Fatal(err)
	}
	await(line, changed, cb.Sync.Address)
}
