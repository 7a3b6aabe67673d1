package pages

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestSupply: new frames come from the supply, which stays a few slabs ahead and within the bound of the frames. The
// bubble fails if its goroutine outlives EndSupply.
func TestSupply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slabs = 2 + supplySlabs + 2
		var mu sync.RWMutex
		pg := New(&mu, &memory{}, slabs*slabBytes)
		defer pg.Close()
		readyAt := func(inUse int) int {
			for len(pg.slabs) < inUse {
				pg.Create(format.WordPage)
				pg.BeginSupply()
				synctest.Wait()
			}
			if pg.supply == nil {
				return 0
			}
			return len(pg.supply.ready)
		}
		for _, c := range []struct{ inUse, ready int }{{1, 0}, {2, supplySlabs - 1}, {3, supplySlabs - 1}} {
			if ready := readyAt(c.inUse); ready != c.ready {
				t.Errorf("with %d slabs in use %d are ready, want %d", c.inUse, ready, c.ready)
			}
		}
		pg.EndSupply()
		if ready := readyAt(slabs - 1); ready != 1 {
			t.Errorf("%d slabs are ready, and the bound has room for one", ready)
		}
		pg.EndSupply()
	})
}
