package lsfs

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// crowdedOut stands for other readers. Before each attempt of a read it evicts all pages, unless they are few.
type crowdedOut struct {
	context.Context
	s        *Store
	attempts int
	halfway  func() // called once, while the read goes in pieces
}

func (c *crowdedOut) Err() error {
	if c.attempts++; c.attempts == 35 && c.halfway != nil {
		c.halfway()
	}
	if c.s.pg.ResidentPages() > 40 {
		evict(c.s)
	}
	if c.attempts > 1000 {
		return errors.New("the read does not end")
	}
	return nil
}

// TestReadCrowdedOut: a read ends although its pages are never in RAM together. A host still gets one instant.
func TestReadCrowdedOut(t *testing.T) {
	t.Parallel()
	const blocks, apart = 200, format.EntriesPerPage
	r := newTiers(t, 32<<20, 32<<20)
	r.cfg.ScrubInterval, r.cfg.ReadAhead = -1, -1
	s := r.start()
	mustCreate(t, s, 1, blocks*apart)
	v, c, seq := mustCreate(t, s, 2, blocks), newClient(t, s), vol.Seq(0)
	share := func(to, from uint64) {
		seq++
		c.must(&Op{Kind: OpClone, Volume: 2, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: vol.BlockNo(to), Count: 1,
			Source: 1, SourceStart: vol.BlockNo(from)})
	}
	forgetAll := func() {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		forgetPages(s)
	}
	var want []byte
	index := make([]uint32, blocks/2)
	for i := range uint64(blocks) {
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*apart), many(1+i*apart, apart)))
		share(i, i*apart)
		want, index[i/2] = append(want, small(1+i*apart)...), uint32(i)
	}
	forgetAll()
	chosen, got := make([]dedup.Block, len(index)), make([]byte, len(want))
	if err := v.ReadChosen(&crowdedOut{Context: t.Context(), s: s}, 0, index, chosen, got); err != nil {
		t.Fatal(err)
	}
	for k, i := range index {
		if b, _ := c.reduce(small(1+uint64(i)*apart), false); b.Fingerprint != chosen[k].Fingerprint {
			t.Fatalf("block %d is another one", i)
		}
	}
	ctx := &crowdedOut{Context: t.Context(), s: s, halfway: func() {
		for _, i := range []uint64{5, blocks - 1} {
			share(i, i*apart+1)
			copy(want[i*dedup.BlockSize:], small(2+i*apart))
		}
		forgetAll()
	}}
	if err := v.Read(ctx, 0, got); err != nil || !bytes.Equal(got, want) || ctx.attempts < 50 {
		t.Errorf("after %d attempts: other content, or %v", ctx.attempts, err)
	}
	if demoteAll(s); where(t, v, 0, blocks)[disks.Flash] > 0 {
		t.Error("blocks are left on flash")
	}
	if forgetAll(); s.segs.Detained() {
		t.Error("a segment is still held")
	}
	mustClose(t, s)
}
