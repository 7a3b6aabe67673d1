package server

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

func TestNextBalance(t *testing.T) {
	state := func(preferred ...replication.NodeID) *cluster.State {
		s := &cluster.State{}
		for id := range replication.NodeID(3) {
			s.Nodes = append(s.Nodes, &cluster.Node{ID: id + 1, Role: cluster.RoleData})
		}
		for i, p := range preferred {
			s.Volumes = append(s.Volumes, &cluster.Volume{ID: vol.ID(i + 1), Preferred: p,
				Record: replication.Record{Owner: 1, InSync: []replication.NodeID{1, 2}}})
		}
		return s
	}
	for _, tt := range []struct {
		what string
		s    *cluster.State
		f    func(*cluster.State)
		id   vol.ID
		to   replication.NodeID
	}{
		{"nothing", state(), nil, 0, 0},
		{"at home", state(1, 1, 1), nil, 0, 0},
		{"away", state(1, 2), nil, 2, 2},
		{"home is not in sync", state(3), nil, 0, 0},
		{"home is drained", state(2), func(s *cluster.State) { s.Nodes[1].Draining = true }, 0, 0},
		{"home is in maintenance", state(2), func(s *cluster.State) {
			s.Nodes[1].Mode = cluster.ModeMaintenance
		}, 0, 0},
		{"one without a home", state(0), nil, 0, 0},
		{"two without a home", state(0, 0), nil, 1, 2},
		{"two, and one owned there", state(0, 0, 0), func(s *cluster.State) { s.Volumes[2].Record.Owner = 2 }, 0, 0},
		{"homes are not spread", state(1, 1, 1, 0), nil, 4, 2},
		{"deleted", state(2), func(s *cluster.State) { s.Volumes[0].Record = replication.Record{Deleted: true} }, 0, 0},
	} {
		if tt.f != nil {
			tt.f(tt.s)
		}
		if id, to := new(balanceState).next(tt.s); id != tt.id || to != tt.to {
			t.Errorf("%s: volume %d to node %d, want %d to %d", tt.what, id, to, tt.id, tt.to)
		}
	}
}

// TestSpreadWithinAMinute: nodes were restarted one after the other, and one of them owns everything. Volumes are where
// they belong a minute after the last node has settled, however many they are.
func TestSpreadWithinAMinute(t *testing.T) {
	for _, volumes := range []int{2, 9, 100, 1000} {
		for _, home := range []bool{true, false} {
			s := &cluster.State{}
			for id := range replication.NodeID(3) {
				s.Nodes = append(s.Nodes, &cluster.Node{ID: id + 1, Role: cluster.RoleData})
			}
			for i := range volumes {
				v := &cluster.Volume{ID: vol.ID(i + 1),
					Record: replication.Record{Owner: 1, InSync: []replication.NodeID{1, 2, 3}}}
				if home {
					v.Preferred = replication.NodeID(i%3 + 1)
				}
				s.Volumes = append(s.Volumes, v)
			}
			took := status.BalanceAfter
			for id, to := new(balanceState).next(s); id != 0; took += balancePace {
				for range balanceStep(s) {
					if id != 0 {
						s.Volume(id).Record.Owner = to
						id, to = new(balanceState).next(s)
					}
				}
			}
			owns := ownedBy(s)
			if took > time.Minute || owns[1]-owns[2] > 1 || owns[1]-owns[3] > 1 {
				t.Errorf("%d volumes, with homes: %t: after %s the nodes own %v", volumes, home, took, owns)
			}
		}
	}
}

// refusingMover notes the volumes that it is asked to move.
type refusingMover struct {
	ownerMover
	asked []vol.ID
}

func (m *refusingMover) move(_ context.Context, _ *cluster.State, v *cluster.Volume, _ *cluster.Node, _ bool) error {
	m.asked = append(m.asked, v.ID)
	return ErrRefused
}

// TestBalanceAfterRefusal: a node that takes no volumes does not hold up the moves to another. Nor does a volume
// that cannot move hold up the others. All are tried again later.
func TestBalanceAfterRefusal(t *testing.T) {
	s, m := &cluster.State{}, &refusingMover{}
	for i, home := range []replication.NodeID{2, 2, 3} {
		s.Nodes = append(s.Nodes, &cluster.Node{ID: replication.NodeID(i + 1), Role: cluster.RoleData})
		s.Volumes = append(s.Volumes, &cluster.Volume{ID: vol.ID(i + 1), Preferred: home,
			Record: replication.Record{Owner: 1, InSync: []replication.NodeID{1, 2, 3}}})
	}
	w, st := &steward{mover: m}, &balanceState{}
	for range 8 {
		_ = w.balance(t.Context(), s, st) // the refusals
		st.since = time.Time{}
	}
	if want := []vol.ID{1, 3, 2, 1}; !slices.Equal(m.asked, want) {
		t.Errorf("tried volumes %v, want %v", m.asked, want)
	}
}
