package server

import (
	"strings"
	"testing"
	"time"
)

// TestWatchedChanges: a node says when its watcher has more to learn. A watcher that learns of a new node late cannot
// tell it of a kill, and hosts wait for the lease.
func TestWatchedChanges(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ca, cb := l.config("a", false), l.config("b", false)
	a, add := l.first(ca)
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
	add(cb)
	await(line, changed, cb.Sync.Address)
}
