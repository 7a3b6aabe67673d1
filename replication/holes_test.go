package replication

import (
	"strings"
	"testing"
)

// TestHolesAreNotCompared (Y13): a thin volume is rolled back while a replica is away. Only chunks with data on either
// side are compared, the snapshot that the replica has missed included. The replica's versions tell of the rollback all
// the same: a third copy may have data in those holes.
func TestHolesAreNotCompared(t *testing.T) {
	t.Parallel()
	const chunks = 1000
	b := newBench(t)
	next := b.watch("resync-done")
	nodes, start, leave := b.listing(chunks*chunkBytes - blockSize)
	nodes[1].write(t, 7*chunkBytes+5*blockSize, pattern(1, blockSize))
	leave(2)
	left := nodes[1].pool.Copy(1).Meta().Durable.Seq
	if err := nodes[1].do(&Request{Op: OpUnmap, Off: 7 * chunkBytes, Len: chunkBytes}); err != nil {
		t.Fatal(err)
	}
	nodes[1].write(t, 300*chunkBytes-blockSize, pattern(2, 2*blockSize))
	v := nodes[1].Volume(1)
	if err := v.TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	if err := v.RollBack(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	if text := next(func() { start(2, false) }); !strings.Contains(text, " 3 chunks compared") {
		t.Error(text)
	}
	if changed, err := nodes[2].pool.Copy(1).ChangedChunks(t.Context(), left); err != nil || len(changed) != chunks {
		t.Errorf("%d chunks of the replica have changed (%v)", len(changed), err)
	}
	b.equal()
}
