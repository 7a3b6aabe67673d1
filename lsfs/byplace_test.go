package lsfs

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/vol"
)

// TestByPlace: blocks that were written one after the other, anywhere in a volume, come in that order, and one read
// brings many of them. They keep the order of the volume if the places of most are not known.
func TestByPlace(t *testing.T) {
	r := newRig(t, 1, 64<<20)
	s := r.start()
	mustCreate(t, s, 1, 1<<16)
	c := newClient(t, s)
	rng := rand.New(rand.NewPCG(1, 2))
	var written []vol.BlockNo
	for i, no := range rng.Perm(1 << 16)[:readBlocks] {
		written = append(written, vol.BlockNo(no))
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(no), noise(uint64(no))))
	}
	v := s.Volume(1)
	blocks := slices.Clone(written)
	slices.Sort(blocks)
	hole := slices.IndexFunc(blocks, func(no vol.BlockNo) bool { return !slices.Contains(blocks, no+1) })
	sorted := append([]vol.BlockNo{blocks[hole] + 1}, blocks...)
	rng.Shuffle(len(sorted), func(i, j int) { sorted[i], sorted[j] = sorted[j], sorted[i] })
	if v.ByPlace(sorted); sorted[0] != blocks[hole]+1 || !slices.Equal(sorted[1:], written) {
		t.Errorf("blocks written as %v come as %v", written, sorted)
	}

	<-s.filled
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	forgetPages(s)
	v.Expect(blocks[:1])
	sorted = slices.Clone(blocks)
	if v.ByPlace(sorted); !slices.Equal(sorted, blocks) {
		t.Errorf("with little metadata in RAM the blocks come as %v", sorted)
	}
	v.Expect(blocks)

	index := make([]uint32, len(blocks))
	for i, no := range blocks {
		index[i] = uint32(no)
	}
	dst, was := make([]dedup.Block, len(blocks)), s.Stats().DeviceReads
	buf := device.AlignedBuffer(len(blocks) * dedup.BlockSize)
	defer device.FreeAligned(buf)
	if err := v.ReadChosen(t.Context(), 0, index, dst, buf); err != nil {
		t.Fatal(err)
	}
	if n := s.Stats().DeviceReads - was; n > int64(len(blocks)/16) {
		t.Errorf("%d reads for %d blocks", n, len(blocks))
	}
	for i, no := range blocks {
		if want := noise(uint64(no)); !slices.Equal(dst[i].Data, want) {
			t.Fatalf("block %d has another content", no)
		}
	}
	mustClose(t, s)
}
