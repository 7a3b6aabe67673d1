package lsfs

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// TestForgotten: a write into an unreadable leaf leaves unknown blocks in a mixed copy. The store then refuses to take
// a snapshot. A snapshot forged from that copy cannot be sealed until the blocks are written again.
func TestForgotten(t *testing.T) {
	const blocks, forged = 900, 7 // the volume ends in its second leaf
	r := newRig(t, 3, 32<<20)
	s, ctx := r.start(), t.Context()
	defer mustClose(t, s)
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	mustName := func(forgotten func(context.Context) (vol.Chunks, error), want vol.Chunks) {
		t.Helper()
		if got, err := forgotten(ctx); err != nil || !slices.Equal(got, want) {
			t.Fatalf("chunks %v are forgotten, not %v (%v)", got, want, err)
		}
	}
	mustRefuse := func(err error) {
		t.Helper()
		if damage, ok := errors.AsType[*CorruptError](err); !ok || damage.BID != unknownBlock {
			t.Fatalf("the unknown blocks are no obstacle: %v", err)
		}
	}
	bring := func(id vol.ID, start, end vol.BlockNo) {
		for ; start < end; start++ {
			op := c.write(id, 1, start, pattern(uint64(start)))
			op.Kind = OpCopy
			c.must(op)
		}
	}
	c.must(c.write(1, 1, 600, pattern(1)))
	mix := func(m *Meta) { m.Inconsistent = true }
	if err := errors.Join(s.Volume(1).UpdateMeta(ctx, mix), s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	leaf, _, _, _ := s.pg.LeafOf(s.volumes[1].mapTree, 600)
	s.mu.RUnlock()
	r.spoilPage(s, leaf)
	forgetPages(s)
	mustName(s.Volume(1).Forgotten, nil)
	c.must(c.write(1, 2, 512, pattern(2)))
	mustName(s.Volume(1).Forgotten, vol.ChunksOf(2, 3))
	reported := s.stats.damage.checksums.Load()
	mustRefuse(s.Volume(1).Fingerprints(ctx, 600, make([]dedup.Fingerprint, 1)))
	if n := s.stats.damage.checksums.Load() - reported; n != 0 {
		t.Errorf("an unknown block counts as %d new corruptions", n)
	}
	snapshot := func() *Op { return &Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Snapshot: 8} }
	mustRefuse(c.do(snapshot()))

	if err := s.ForgeSnapshot(ctx, forged, 1, 1, blocks); err != nil {
		t.Fatal(err)
	}
	point := vol.OpID{Epoch: 1, Seq: 1}
	mustName(s.Forged(forged).Forgotten, vol.ChunksOf(2, 3))
	bring(forged, 513, blocks-1)
	mustName(s.Forged(forged).Forgotten, vol.ChunksOf(2, 3))
	mustRefuse(s.SealSnapshot(ctx, forged, point))
	bring(forged, blocks-1, blocks)
	if err := s.SealSnapshot(ctx, forged, point); err != nil {
		t.Fatal(err)
	}

	mustName(s.Volume(1).Forgotten, vol.ChunksOf(2, 3))
	bring(1, 513, blocks)
	mustName(s.Volume(1).Forgotten, nil)
	c.must(snapshot())
}
