package replication

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// mapless is a pair of nodes. Node 2 is away, and cannot read the map of the volume's second half.
type mapless struct {
	*bench
	owner   *testNode
	start   func(NodeID) *testNode
	forging atomic.Pointer[func()] // is called once, before node 2 begins to forge a snapshot
	live    image
	snaps   map[vol.ID]image
}

const maplessSize = 8 << 20

// newMapless takes snapshots on both nodes before the damage, so they share the damaged pages.
func newMapless(t *testing.T, snapshots ...vol.ID) *mapless {
	m := &mapless{bench: newBench(t), live: make(image, maplessSize/blockSize), snaps: map[vol.ID]image{}}
	m.wrap = func(_ NodeID, p Pool) Pool {
		return forgingPool{p, func(id vol.ID) {
			if f := m.forging.Load(); f != nil && !isFallback(id) && m.forging.CompareAndSwap(f, nil) {
				(*f)()
			}
		}}
	}
	disks, start, _ := m.onDisks(2)
	owner, replica := m.pairBy(start, maplessSize)
	m.owner, m.start = owner, start
	m.write(maplessSize/2, pattern(1, maplessSize/2))
	for _, id := range snapshots {
		if err := owner.Volume(1).TakeSnapshot(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	m.stop(2, replica)
	m.inSync(1)
	if n := damageMaps(disks[2]); n < 2 {
		t.Fatalf("%d pages were damaged", n)
	}
	return m
}

func (m *mapless) write(off uint64, data []byte) {
	if err := m.owner.do(&Request{Op: OpWrite, Off: off, Len: uint64(len(data)), Data: data}); err != nil {
		m.t.Error(err)
	}
	m.live.write(off, data)
}

func (m *mapless) take(id vol.ID) {
	if err := m.owner.Volume(1).TakeSnapshot(m.t.Context(), id); err != nil {
		m.t.Error(err)
	}
	m.snaps[id] = slices.Clone(m.live)
}

// mustHaveLastLeaf waits for the resync, and compares the last leaf of the snapshots at node 2 with the model.
func (m *mapless) mustHaveLastLeaf(replica *testNode) {
	m.t.Helper()
	m.inSync(1, 2)
	const first = maplessSize/blockSize - leafBlocks
	for id, want := range m.snaps {
		if !want[first:].is(func(off uint64, dst []byte) {
			if err := replica.store.Snapshot(id).Read(m.t.Context(), first*blockSize+off, dst); err != nil {
				m.t.Fatalf("snapshot %d: %v", id, err)
			}
		}) {
			m.t.Errorf("snapshot %d differs from the model", id)
		}
	}
}

// TestForgeryOfUnreadableBase (Y18): a missed snapshot differs from its base in one block, and the replica cannot read
// the base's map there. It gets the other blocks of that page, too.
func TestForgeryOfUnreadableBase(t *testing.T) {
	t.Parallel()
	m := newMapless(t, 10)
	m.write(maplessSize-blockSize, pattern(2, blockSize))
	m.take(11)
	m.write(0, pattern(3, maplessSize/2)) // so the volume is no nearer than snapshot 10
	m.mustHaveLastLeaf(m.start(2))
}

// TestSnapshotsOfForgetfulCopy (Y18): a host writes where the replica cannot read its map, when the copy is whole
// already. Neither the snapshot that is forged of it nor one of the stream has gaps.
func TestSnapshotsOfForgetfulCopy(t *testing.T) {
	for _, streamed := range []bool{false, true} {
		t.Run(map[bool]string{false: "forged", true: "streamed"}[streamed], func(t *testing.T) {
			t.Parallel()
			m := newMapless(t)
			m.take(10)
			done := make(chan struct{})
			m.forging.Store(new(func() {
				defer close(done)
				m.write(maplessSize-blockSize, pattern(2, blockSize))
				if streamed {
					m.take(11)
				}
			}))
			replica := m.start(2)
			<-done
			m.mustHaveLastLeaf(replica)
		})
	}
}

// forgetfulPool loses the first block of volume 1 when it is asked for forgotten chunks the second time, and names its
// chunk until the block is back.
type forgetfulPool struct {
	Pool
	asked *atomic.Int32
}

func (p forgetfulPool) Forgotten(ctx context.Context, id vol.ID) (vol.Chunks, error) {
	if p.asked.Add(1) == 2 {
		op := &lsfs.Op{Kind: lsfs.OpCopy, Volume: id, Count: 1, Blocks: make([]dedup.Block, 1)}
		if err := appendOne(ctx, p.Pool, op); err != nil {
			return nil, err
		}
	}
	var first [1]dedup.Fingerprint
	if err := p.Copy(id).Fingerprints(ctx, 0, first[:]); err != nil || first[0] != (dedup.Fingerprint{}) {
		return nil, err
	}
	return vol.ChunksOf(0), nil
}

// TestForgottenBehindResync (Y18): a copy that is compared as a whole forgets a chunk that was made equal. It counts
// only when it has got that chunk again.
func TestForgottenBehindResync(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	nodes, _, leave := b.listing(4 * chunkBytes)
	leave(2)
	nodes[1].write(t, 0, pattern(1, 4*chunkBytes))
	var asked atomic.Int32
	b.wrap = func(_ NodeID, p Pool) Pool { return forgetfulPool{p, &asked} }
	b.start(2) // on another disk
	b.inSync(1, 2)
	if b.equal(); asked.Load() < 2 {
		t.Errorf("the pool was asked %d times", asked.Load())
	}
}
