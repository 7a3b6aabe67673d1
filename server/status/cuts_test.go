package status

import (
	"slices"
	"testing"

	"github.com/twinsan/twinsan/replication"
)

// Two voters that do not reach each other are no quorum, although the node that is asked reaches both.
func TestCuts(t *testing.T) {
	for _, test := range []struct {
		name  string
		from  replication.NodeID
		cut   Cut
		down  replication.NodeID
		stops []string
		codes []string
	}{
		{"b does not reach the witness", 2, Cut{From: "b", To: "w"}, 0, []string{"a"}, []string{"node-unreachable"}},
		{"the witness does not reach a", 3, Cut{From: "w", To: "a"}, 0, []string{"b"}, []string{"node-unreachable"}},
		{"a does not reach b", 1, Cut{From: "a", To: "b"}, 0, []string{"w"}, []string{"node-unreachable"}},
		{"the same for data alone", 1, Cut{From: "a", To: "b", SyncOnly: true}, 0, nil, []string{"node-unreachable"}},
		{"the witness is down", 2, Cut{From: "b", To: "w"}, 3, []string{"a", "b"}, []string{"witness-down"}},
	} {
		s, r := picture(), answers()
		r[test.from].Report.Cuts = []Cut{test.cut}
		delete(r, test.down)
		Merge(s, r)
		var stops, codes []string
		for _, n := range s.Nodes {
			if n.State == NodeUp && !s.Decides(n.Name) {
				stops = append(stops, n.Name)
			}
		}
		for _, p := range s.Problems {
			codes = append(codes, p.Code)
		}
		if !slices.Equal(stops, test.stops) || !slices.Equal(codes, test.codes) ||
			s.Risk.Survives != (test.cut.To == "b") {
			t.Errorf("%s: no quorum without %v; %v; %s", test.name, stops, codes, s.Risk.Text)
		}
	}
}
