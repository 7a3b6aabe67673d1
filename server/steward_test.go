package server

import (
	"context"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// countedSyncs counts the calls that make all members write.
type countedSyncs struct {
	synced
	calls int
}

func (c *countedSyncs) Sync(ctx context.Context) (*cluster.State, error) {
	c.calls++
	return c.synced.Sync(ctx)
}

// TestIdleStewardWritesRarely: its looks cost the system disks one write in each stewardSyncEvery.
func TestIdleStewardWritesRarely(t *testing.T) {
	t.Parallel()
	_, _, n := solo(t)
	syncs := &countedSyncs{synced: n.cluster}
	w := &steward{find: finder{syncs, n}, cluster: n.cluster, log: n.log}
	for want := 1; want <= 2; want++ {
		for range 5 {
			w.look(t.Context(), true)
		}
		if syncs.calls != want {
			t.Fatalf("%d writes, want %d", syncs.calls, want)
		}
		w.state.synced = w.state.synced.Add(-stewardSyncEvery)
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
			for id, to := nextBalance(s); id != 0; took += balancePace {
				for range balanceStep(s) {
					if id != 0 {
						s.Volume(id).Record.Owner = to
						id, to = nextBalance(s)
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
