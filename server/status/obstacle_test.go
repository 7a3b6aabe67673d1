package status

import (
	"strings"
	"testing"
)

// A resync that waits in the queue does not know its size.
func TestWaitingResync(t *testing.T) {
	s, r := picture(), answers()
	s.Volumes[0].Replicas[1].State = ReplicaStale
	r[1].Report.Volumes[0].Replicas = []Replica{{Node: "b", State: ReplicaSyncing}}
	if Merge(s, r); s.Problems[0].Cause != "volume vm: b waits for its resync" {
		t.Errorf("%+v", s.Problems)
	}
}

// A copy that its owner cannot fill is shown with the reason, unless its node is still starting.
func TestObstacle(t *testing.T) {
	for _, test := range []struct {
		seen          Replica // by the owner
		ready         bool
		cause, remedy string
	}{
		{Replica{Obstacle: "i/o timeout", Unlinked: true}, true,
			"volume vm: b is stale, because a cannot reach it (i/o timeout)", "on a: twinsan doctor"},
		{Replica{Obstacle: "no space"}, true,
			"volume vm: b is stale, because its resyncs fail (no space)", "twinsan volume show vm"},
		{Replica{Obstacle: "connection refused", Unlinked: true}, false, "volume vm: b is stale", "twinsan volume show vm"},
	} {
		s, r := picture(), answers()
		s.Volumes[0].Replicas[1].State = ReplicaStale
		test.seen.Node, test.seen.State = "b", ReplicaStale
		r[1].Report.Volumes[0].Replicas = []Replica{test.seen}
		r[2].Report.Ready = test.ready
		Merge(s, r)
		if p := s.Problems[len(s.Problems)-1]; p.Cause != test.cause || !strings.HasSuffix(p.Remedy, test.remedy) {
			t.Errorf("%+v: %+v", test.seen, p)
		}
	}
}
