package server

import (
	"context"
	"testing"

	"github.com/twinsan/twinsan/server/cluster"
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
