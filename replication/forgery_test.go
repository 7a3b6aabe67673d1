package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// TestForgeryFollowsAbsence (Y7, Y11): the work for missed snapshots depends on what changed while the replica was away,
// not on what changed since the snapshot before. With a list no chunk is compared.
func TestForgeryFollowsAbsence(t *testing.T) {
	for _, c := range []struct {
		listed   bool
		compared int
	}{{true, 0}, {false, 4 + 2}} {
		t.Run(fmt.Sprint("listed ", c.listed), func(t *testing.T) {
			t.Parallel()
			const size = 32 << 20
			b := newBench(t)
			told := make(chan string, 10)
			b.told = func(_ NodeID, code, text string) {
				if code == "resync-done" {
					told <- text
				}
			}
			nodes, start, leave := b.listing(size)
			nodes[1].forgeMissed.Store(c.listed)
			live, snaps := make(image, size/blockSize), map[vol.ID]image{}
			var n uint64
			write := func(off uint64) {
				n++
				data := pattern(n, blockSize)
				nodes[1].write(t, off, data)
				live.write(off, data)
			}
			take := func(id vol.ID) {
				if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), id); err != nil {
					t.Fatal(err)
				}
				snaps[id] = slices.Clone(live)
			}
			take(10)
			for off := uint64(0); off < size; off += chunkBytes {
				write(off)
			}
			leave(2)
			write(1 * chunkBytes)
			take(11) // from the volume, which differs in four chunks
			write(1 * chunkBytes)
			write(2*chunkBytes + blockSize)
			take(12) // from 11
			for chunk := range uint64(4) {
				write((1 + chunk) * chunkBytes)
			}
			for len(told) > 0 {
				<-told
			}
			start(2, false)
			b.inSync(1, 2)
			if text := <-told; !strings.Contains(text, fmt.Sprintf(" %d chunks compared", c.compared)) {
				t.Error(text)
			}
			sameSnapshots(t, snaps, nodes[1], nodes[2])
			// The replica's versions tell what lies between its snapshots: it may have to forge them elsewhere.
			for _, pair := range [][2]vol.ID{{10, 11}, {11, 12}} {
				since := nodes[1].pool.Snapshot(pair[0]).Point().Seq
				want, _ := nodes[1].pool.Snapshot(pair[1]).ChangedChunks(t.Context(), since)
				got, err := nodes[2].pool.Snapshot(pair[1]).ChangedChunks(t.Context(), since)
				if err != nil || len(want) == 0 || len(union(got, want, size/blockSize)) != len(got) {
					t.Errorf("snapshots %d differ in chunks %d, the replica knows of %d (%v)", pair, want, got, err)
				}
			}
			b.equal()
		})
	}
}
