package replication

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// largePool finds no block by its fingerprint. While damaged is set, its snapshots cannot read their first block.
type largePool struct {
	Pool
	damaged *atomic.Bool
}

func (largePool) ReadFingerprint(context.Context, *dedup.Fingerprint, []byte) (dedup.Block, error) {
	return dedup.Block{}, lsfs.ErrNotFound
}

func (p largePool) Snapshot(id vol.ID) SnapshotCopy {
	if s := p.Pool.Snapshot(id); s != nil {
		return damagedSnapshot{s, p.damaged}
	}
	return nil
}

type damagedSnapshot struct {
	SnapshotCopy
	damaged *atomic.Bool
}

func (s damagedSnapshot) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	err := s.SnapshotCopy.ReadChosen(ctx, start, index, dst, buf)
	if err == nil && s.damaged.Load() && start == 0 && index[0] == 0 {
		return &lsfs.CorruptError{BID: 1, Volume: s.ID(), Fingerprint: dst[0].Fingerprint, What: "block"}
	}
	return err
}

func (s damagedSnapshot) Repair(ctx context.Context, block vol.BlockNo, intact dedup.Block) error {
	s.damaged.Store(false)
	return s.SnapshotCopy.Repair(ctx, block, intact)
}

// TestRepairFromSnapshot: a block that only a snapshot holds is repaired from the same snapshot of the other node, for
// a reader and for the store.
func TestRepairFromSnapshot(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var damaged [3]atomic.Bool
	b.wrap = func(id NodeID, p Pool) Pool { return largePool{p, &damaged[id]} }
	a, c := b.pair(1 << 20)
	want := pattern(1, blockSize)
	a.write(t, 0, want)
	if err := a.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	a.write(t, 0, pattern(2, blockSize))

	damaged[1].Store(true)
	got := make([]byte, blockSize)
	if err := a.ReadSnapshot(t.Context(), 10, 0, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the read of the snapshot: %v", err)
	}
	fp := dedup.NewReducer(b.key).Fingerprint(want)
	places := []lsfs.Place{{Volume: 1, Blocks: 1}, {Volume: 10, Blocks: 1}}
	list := []lsfs.Wanted{{Fingerprint: fp, Places: places}}
	if c.Intact(t.Context(), list); list[0].Err != nil || list[0].Block.Fingerprint != fp {
		t.Errorf("the copy for the store: %v", list[0].Err)
	}
}

// countedLookups counts the requests for single blocks.
type countedLookups struct {
	Pool
	n *atomic.Int32
}

func (p countedLookups) ReadFingerprint(ctx context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error) {
	p.n.Add(1)
	return p.Pool.ReadFingerprint(ctx, fp, buf)
}

// TestIntactMany: blocks that are at their places travel together. Only the others are asked for one by one.
func TestIntactMany(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var singles atomic.Int32
	b.wrap = func(_ NodeID, p Pool) Pool { return countedLookups{p, &singles} }
	const blocks, moved, nowhere, placeless = 300, 5, 6, 7
	a, c := b.pair(4 << 20)
	content, red := pattern(1, 2*blocks*blockSize), dedup.NewReducer(b.key)
	a.write(t, 0, content)
	list := make([]lsfs.Wanted, blocks)
	for i := range list {
		no := 2 * (blocks - 1 - i)
		list[i] = lsfs.Wanted{Fingerprint: red.Fingerprint(content[no*blockSize:][:blockSize]),
			Places: []lsfs.Place{{Volume: 1, Start: vol.BlockNo(no), Blocks: 1}}}
	}
	list[moved].Places[0].Start = 1000
	list[nowhere].Fingerprint[0]++
	list[placeless].Places = nil
	c.Intact(t.Context(), list)
	for i, w := range list {
		if got := w.Err == nil && w.Block.Fingerprint == w.Fingerprint; got != (i != nowhere) {
			t.Errorf("block %d: %v", i, w.Err)
		}
	}
	if n := singles.Load(); n != 3 {
		t.Errorf("%d blocks were asked for by themselves", n)
	}
}

// TestIntactOfThree: every node is asked for the blocks at their places, before any is asked for single ones.
func TestIntactOfThree(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var singles atomic.Int32
	b.wrap = func(_ NodeID, p Pool) Pool { return countedLookups{p, &singles} }
	b.members = []NodeID{1, 2, 3}
	b.start(1)
	owner, c := b.start(2), b.start(3)
	b.create(chunkBytes, 2)
	b.addReplica(3, ReplicaID{3})
	b.inSync(1, 2, 3)
	b.removeReplica(1)
	b.inSync(2, 3)
	content := pattern(1, chunkBytes)
	owner.write(t, 0, content)
	eventually(t, "both links", func() bool { return len(c.donors()) == 2 })
	list := b.wantedOf(content)
	c.Intact(t.Context(), list)
	if i := slices.IndexFunc(list, func(w lsfs.Wanted) bool { return w.Err != nil }); i >= 0 || singles.Load() > 0 {
		t.Errorf("first missing block: %d; %d were asked for by themselves", i, singles.Load())
	}
}

// wantedOf lists the blocks of the content at the start of volume 1.
func (b *bench) wantedOf(content []byte) (list []lsfs.Wanted) {
	red := dedup.NewReducer(b.key)
	for block := range slices.Chunk(content, blockSize) {
		list = append(list, lsfs.Wanted{Fingerprint: red.Fingerprint(block),
			Places: []lsfs.Place{{Volume: 1, Start: vol.BlockNo(len(list)), Blocks: 1}}})
	}
	return list
}
