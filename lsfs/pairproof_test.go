package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestMergeRate: a pass over a copy of an image does not wait for the disk once for each block. The time is virtual.
func TestMergeRate(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for disk, least := range map[string]float64{"flash": 80, "rotating": 8} {
		synctest.Test(t, func(t *testing.T) {
			const blocks = 2 << 10
			s := startPacedTiers(t)
			defer mustClose(t, s)
			<-s.filled
			mustCreate(t, s, 1, 2*blocks)
			c, seq := newClient(t, s), vol.Seq(0)
			fillNoise(c, &seq, blocks, 1)
			unindexRun(c, noise, 1, blocks)
			var image []byte
			for i := range uint64(blocks) {
				image = append(image, noise(i+1)...)
			}
			for at := 0; at < blocks; at += 128 {
				seq++
				c.must(c.write(1, seq, vol.BlockNo(blocks+at), image[at*dedup.BlockSize:][:128*dedup.BlockSize]))
			}
			if err := errors.Join(core{s}.turnTheLog(), s.checkpoint(), s.checkpoint()); err != nil {
				t.Fatal(err)
			}
			if disk == "rotating" {
				sealOnCapacity(s)
			}
			began := time.Now()
			if err := mergePass(t.Context(), s, &mapCatalogue{}); err != nil {
				t.Fatal(err)
			}
			rate := float64(len(image)>>20) / time.Since(began).Seconds()
			if t.Logf("%s: %.1f MiB/s", disk, rate); rate < least || s.stored.Load() != blocks {
				t.Errorf("%s: want %.0f MiB/s; %d blocks are stored, want %d", disk, least, s.stored.Load(), blocks)
			}
		})
	}
}

// TestMergeProvesEachPair: pairs that are read together are judged one by one. Damaged blocks stay apart, and so
// does one with the fingerprint of other content. Many copies of one block are all merged.
func TestMergeProvesEachPair(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks, copies, damaged = 2*proofsMax + 10, 20, proofsMax + 5
	r := newRig(t, 1, 64<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	defer mustClose(t, s)
	<-s.filled
	v, c := mustCreate(t, s, 1, 4*format.WordsPerPage), newClient(t, s)
	seq := putRun(c, 1, 1, 0, 1, blocks)
	unindexRun(c, small, 1, blocks)
	seq = putRun(c, 1, seq, format.WordsPerPage, 1, blocks)
	for i := range vol.BlockNo(copies) {
		unindexRun(c, small, 1, 1)
		seq = putRun(c, 1, seq, 2*format.WordsPerPage+i, 1, 1)
	}
	const forgedAt = 2*format.WordsPerPage + copies
	unindexRun(c, small, 2, 1)
	forged := c.write(1, seq, forgedAt, small(9999))
	forged.Blocks[0].Fingerprint = c.red.Fingerprint(small(2))
	c.must(forged)
	for _, no := range []vol.BlockNo{damaged, format.WordsPerPage + damaged} {
		l, err := v.locate(no, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.spoilAt(s, l.e.Addr)
	}
	cat := &mapCatalogue{}
	if err := mergePass(t.Context(), s, cat); err != nil {
		t.Fatal(err)
	}
	if s.stored.Load() != blocks+2 || cat.Waiting() != 2 {
		t.Errorf("%d blocks are stored, want %d; %d wait for the next pass, want 2", s.stored.Load(), blocks+2,
			cat.Waiting())
	}
}

// TestMergeIntoGroups: new blocks are merged into cold ones that are stored in groups. Then the index finds these.
func TestMergeIntoGroups(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 300
	_, s := groupRig(t, blocks, 32<<20)
	defer mustClose(t, s)
	if len(entriesOf(t, s, blocks)) == 0 {
		t.Fatal("no block is in a group")
	}
	c := newClient(t, s)
	unindexRun(c, prose, 0, blocks)
	for _, id := range []vol.ID{2, 3} {
		mustCreate(t, s, id, blocks)
	}
	fill(c, 2, new(vol.Seq), blocks, prose)
	if err := mergePass(t.Context(), s, &mapCatalogue{}); err != nil || s.Merge().Blocks != blocks {
		t.Fatalf("%d blocks are merged, want %d: %v", s.Merge().Blocks, blocks, err)
	}
	mustRead(t, s.Volume(2), blocks, prose)
	if fill(c, 3, new(vol.Seq), blocks, prose); s.stored.Load() != blocks {
		t.Errorf("%d blocks are stored after a third copy, want %d", s.stored.Load(), blocks)
	}
}
