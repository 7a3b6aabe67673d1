package replication

import (
	"testing"
	"testing/synctest"
)

// TestUnansweredKeepsOrder (L7): when an answer makes room, waiting requests go before new ones. Otherwise a host that
// sends its next write at once would starve the others.
func TestUnansweredKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unanswered{floodPart: floodPart{flood: &flood{most: 1 << 20}}}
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
