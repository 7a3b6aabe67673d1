package lsfs

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestStartReadsPages opens a pool with many leaves, and overwrites some of them at once. The others come into RAM by
// themselves if all fit there.
func TestStartReadsPages(t *testing.T) {
	oneClient(t)
	const leaves, changed = preloadFrom, 200
	r := newRig(t, 1, 256<<20)
	r.cfg.MetadataBytes = 32 << 20
	s := r.start()
	mustCreate(t, s, 1, leaves*format.WordsPerPage)
	seq := vol.Seq(0)
	write := func(c *client, leaves int, data []byte) {
		for i := range vol.BlockNo(leaves) {
			seq++
			c.must(c.write(1, seq, i*format.WordsPerPage, data))
		}
	}
	write(newClient(t, s), leaves, pattern(1))
	mustClose(t, s)

	for i, ram := range []int64{32 << 20, 8 << 20} {
		r.cfg.MetadataBytes = ram
		s = r.start()
		data := pattern(uint64(2 + i))
		write(newClient(t, s), changed, data)
		<-s.filled
		all, resident := s.pg.Pages(), s.pg.ResidentPages()
		if fit := all*format.PageSize < ram; fit && resident != all || !fit && resident > 2*changed {
			t.Errorf("with %d MiB, %d of %d pages are in RAM", ram>>20, resident, all)
		}
		got := make([]byte, dedup.BlockSize)
		for leaf := range uint64(changed) {
			err := s.Volume(1).Read(t.Context(), leaf*format.WordsPerPage*dedup.BlockSize, got)
			if err != nil || !bytes.Equal(got, data) {
				t.Fatalf("leaf %d has other content: %v", leaf, err)
			}
		}
		mustCheck(t, s)
		mustClose(t, s)
	}
}

// TestReplayLooksAhead starts after a power cut. A long log that changes many pages has them read in order almost from
// its beginning. A short log does not wait for pages that it does not need, nor does a long one over a few leaves.
func TestReplayLooksAhead(t *testing.T) {
	t.Parallel()
	const leaves = 1024
	for _, log := range []struct {
		changed, writes int
		shuffled        bool
		reads           int // at most, if all pages are loaded; 0: they are not
	}{
		{leaves / 8, leaves / 8, false, 0},
		{leaves / 2, leaves / 2, false, leaves / 8},
		{leaves / 16, leaves / 2, true, 0},
		{leaves / 2, leaves / 2, true, leaves / 4}, // the few pages of identities come first, and mislead
	} {
		r := newRig(t, 1, 256<<20)
		r.few = shipped
		r.few.commits = 8
		r.opts = func(c *Config) { c.MetadataBytes, c.CheckpointInterval = 32<<20, time.Hour }
		r.configure()
		s := r.start()
		mustCreate(t, s, 1, leaves*format.WordsPerPage)
		c, seq := newClient(t, s), vol.Seq(0)
		write := func(leaf int) {
			seq++
			c.must(c.write(1, seq, vol.BlockNo(leaf)*format.WordsPerPage, pattern(uint64(seq))))
		}
		for leaf := range leaves {
			write(leaf)
		}
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		for i, other := range rand.New(rand.NewPCG(1, 1)).Perm(log.writes) {
			if log.shuffled {
				i = other
			}
			write(i % log.changed)
		}
		crashed := r.crash(devicetest.CrashOptions{Seed: 1})
		mustClose(t, s)
		s, err := open(t.Context(), crashed.cfg)
		if err != nil {
			t.Fatal(err)
		}
		reads, all := crashed.disks["disk0"].Counts(devicetest.Read), log.reads > 0
		if s.loading.loaded != all || all && reads > log.reads {
			t.Errorf("%+v of %d leaves: %d reads, all pages loaded: %v", log, leaves, reads, s.loading.loaded)
		}
		s.free()
	}
}

// TestLargeIndexIsFilled: after a start the index gets all blocks, also in the part that is not usable at once.
func TestLargeIndexIsFilled(t *testing.T) {
	oneClient(t)
	const blocks = 1000
	r := newRig(t, 1, 64<<20)
	r.cfg.IndexBytes = dedup.IndexAtOnce + 32<<20
	s := r.start()
	mustCreate(t, s, 1, blocks)
	putRun(newClient(t, s), 1, 1, 0, 1, blocks)
	mustClose(t, s)
	s = r.start()
	defer mustClose(t, s)
	if <-s.filled; s.index.Len() != blocks || s.index.Stats().Bytes <= dedup.IndexAtOnce {
		t.Errorf("%+v, want %d entries", s.index.Stats(), blocks)
	}
}
