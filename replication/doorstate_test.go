package replication

import (
	"testing"
	"testing/synctest"
)

// TestUnansweredKeepsOrder (L7): an answer makes room. A new request does not take it from one that has waited, or a
// host that sends its next write at once would starve the others.
func TestUnansweredKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unanswered{flood: &flood{most: 1 << 20}}
		u.line.Init()
		u.count(1 << 20)
		sent := make(chan struct{})
		go u.line.Pass(u.full, nil, func() { sent <- struct{}{} })
		synctest.Wait()
		if u.count(-1 << 20); !u.crowded() {
			t.Error("a new request passes the line")
		}
		<-sent
		if synctest.Wait(); u.crowded() {
			t.Error("a new request waits, with room and an empty line")
		}
	})
}
