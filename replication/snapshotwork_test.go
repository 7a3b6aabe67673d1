package replication

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// TestTotalHasSnapshots (Y6): before the first snapshot is forged, the total of a resync has the work for all of them,
// whether few blocks of each chunk have changed or all. So has the estimate for a resync that waits.
func TestTotalHasSnapshots(t *testing.T) {
	const chunks = 3
	for _, c := range []struct{ snapshots, blocks uint64 }{{2*sampledSnapshots + 3, 20}, {3, 200}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			nodes, start, leave := b.listing(chunks * chunkBytes)
			a, v := nodes[1], nodes[1].Volume(1)
			leave(2)
			for i := range c.snapshots + 1 {
				for chunk := range uint64(chunks) {
					a.write(t, chunk*chunkBytes, pattern(i*chunks+chunk, int(c.blocks)*blockSize))
				}
				if i == c.snapshots {
					break
				}
				if err := v.TakeSnapshot(t.Context(), vol.ID(100+i)); err != nil {
					t.Fatal(err)
				}
			}
			waiting := newResync(v, 2, nil, 0)
			waiting.ctx = t.Context()
			estimate, err := waiting.estimate(1)
			if err != nil {
				t.Fatal(err)
			}

			var mu sync.Mutex
			var seen []ReplicaStatus
			b.wrapPool(2, func(p Pool) Pool {
				return steppingPool{p, func(step string) {
					mu.Lock()
					defer mu.Unlock()
					if strings.HasPrefix(step, "snapshot 1") && len(step) == len("snapshot 100 begins") {
						seen = append(seen, v.Status().Replicas[1])
					}
				}}
			})
			start(2, false)
			b.inSync(1, 2)
			mu.Lock()
			defer mu.Unlock()
			each := int64(sealWork + chunks*c.blocks*blockSize)
			if c.blocks > mostListed {
				each = sealWork + chunks*chunkBytes
			}
			if all := int64(c.snapshots) * each; len(seen) != int(c.snapshots) || estimate < all || all+chunks*chunkBytes < estimate {
				t.Fatalf("%d snapshots are forged, and the estimate is %d bytes with %d of theirs", len(seen), estimate, all)
			}
			for i, s := range seen {
				if left := int64(len(seen)-i) * each; s.Total-s.Done != left {
					t.Errorf("after %d snapshots %d of %d bytes are done, and %d are left", i, s.Done, s.Total, left)
				}
			}
		})
	}
}
