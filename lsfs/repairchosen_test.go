package lsfs

import (
	"bytes"
	"context"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// adjacent is the index of n blocks side by side.
func adjacent(n uint32) (index []uint32) {
	for i := range n {
		index = append(index, i)
	}
	return index
}

// TestRepairChosen: blocks that were read are left alone, a shared block is replaced once, and a block without a copy
// does not hinder the others.
func TestRepairChosen(t *testing.T) {
	const blocks, read, copyless = 40, 10, 25
	r := newRig(t, 1, 16<<20)
	r.cfg.ReadAhead = -1 // only the blocks that the test reads are in the cache
	s := r.start()
	defer mustClose(t, s)
	v, c, seq := mustCreate(t, s, 1, 2*blocks), newClient(t, s), vol.Seq(0)
	fillNoise(c, &seq, blocks, 1)
	c.must(c.write(1, seq+1, blocks+1, noiseAt(blocks-1)))
	mustRead(t, v, read, noiseAt)
	for no := vol.BlockNo(read); no < blocks; no++ {
		if _, off := s.segs.Locate(addrOf(t, s, no)); no != copyless {
			r.disks["disk0"].FlipBit(off, 3)
		}
	}
	n, err := v.RepairChosen(t.Context(), 0, adjacent(2*blocks),
		oneByOne(func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error) {
			if places[0].Start == copyless {
				return dedup.Block{}, ErrNotFound
			}
			return noiseByPlace(ctx, fp, places)
		}))
	if err != nil || n != blocks-read-1 {
		t.Errorf("%d blocks were replaced: %v", n, err)
	}
	mustRead(t, v, blocks, noiseAt)
	mustCheck(t, s)
}

// TestRepairChosenWithoutRoom: each range can be read after its repair, and overwriting keeps its room, although each
// range begins with a block of the device that is still there.
func TestRepairChosenWithoutRoom(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const each = 20
	o := newOverfull(t)
	for at := 0; at < overfullBlocks; at += each {
		o.renew(at, 1)
	}
	donor := oneByOne(byPlaceOnly(func(_ vol.ID, no uint64) []byte { return noise(o.content[no]) }))
	v, got := o.s.Volume(1), make([]byte, dedup.BlockSize)
	for start := vol.BlockNo(0); start < overfullBlocks; start += each {
		if _, err := v.RepairChosen(t.Context(), start, adjacent(each), donor); err != nil {
			t.Fatal(err)
		}
		for no := uint64(start); no < uint64(start)+each; no++ {
			if err := v.Read(t.Context(), no*dedup.BlockSize, got); err != nil || !bytes.Equal(got, noise(o.content[no])) {
				t.Fatalf("block %d: %v", no, err)
			}
		}
	}
	o.mustGoOn(t)
}
