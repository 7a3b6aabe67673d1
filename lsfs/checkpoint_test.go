package lsfs

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestRandomWritesSharePages overwrites single blocks at random. Checkpoints must let many changes gather in a page
// before they write it, and a start after a power cut must find all of them.
func TestRandomWritesSharePages(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 192<<20)
	r.opts = func(c *Config) {
		c.ScrubInterval, c.MergeInterval, c.ReadAhead, c.CheckpointInterval = -1, -1, -1, time.Hour
	}
	r.few = shipped
	r.few.commits = 8 // so that replay has read many pages before the last commit
	r.configure()
	s := r.start()
	const blocks = 48 << 10 // some 850 pages of metadata, and 2048 frames
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	seq, want := vol.Seq(0), make([]uint64, blocks)
	fill(c, 1, &seq, blocks, func(i uint64) []byte {
		want[i] = i + 1
		return small(i + 1)
	})
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	rng, n := rand.New(rand.NewPCG(1, 3)), uint64(blocks)
	overwrite := func(writes int) {
		const together = 32
		for range writes / together {
			var flying sync.WaitGroup
			flying.Add(together)
			for range together {
				at := rng.Uint64N(blocks)
				n++
				seq++
				want[at] = n
				op := c.write(1, seq, vol.BlockNo(at), small(n))
				op.Done = func(_ *Op, err error) {
					if err != nil {
						t.Error(err)
					}
					flying.Done()
				}
				s.Append(op)
			}
			s.Kick()
			flying.Wait()
		}
	}
	const writes = 4096
	before := s.Stats().CheckpointPages
	overwrite(writes)
	if pages := s.Stats().CheckpointPages - before; writes*6/10 < pages {
		t.Errorf("%d pages were written for %d writes", pages, writes)
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	overwrite(1024)
	crashed := r.crash(devicetest.CrashOptions{Seed: 1})
	mustClose(t, s)
	s = crashed.start()
	if !s.loading.loaded {
		t.Error("the start read its pages one by one")
	}
	mustCheck(t, s)
	mustEqualAs(t, s.Volume(1), want, small)
	mustClose(t, s)
}

// TestCheckpointGivesWay: beside a host's writes, a checkpoint of many pages leaves the disk to them half of the time.
// Without a host it takes all of it.
func TestCheckpointGivesWay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 192<<20)
		r.cfg.ScrubInterval, r.cfg.MergeInterval, r.cfg.CheckpointInterval = -1, -1, time.Hour
		r.cfg.RootVersion = format.RootOfFamilies // each write makes a page dirty
		hosts := newCrowd(t, r, 1)
		s := hosts.s
		defer mustClose(t, s)
		const leaves, diskRate = 400, 100 << 20
		mustCreate(t, s, 2, leaves*format.WordsPerPage)
		seq := vol.Seq(0)
		took := func(beside func()) time.Duration {
			hosts.device.Set(0, 0)
			for leaf := range vol.BlockNo(leaves) {
				seq++
				hosts.c.must(hosts.c.write(2, seq, leaf*format.WordsPerPage, small(1<<32+uint64(seq))))
			}
			hosts.device.Set(diskRate, 0)
			var other sync.WaitGroup
			defer other.Wait()
			other.Go(beside)
			began := time.Now()
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		alone := took(func() {})
		beside := took(func() {
			for written, n := s.Checkpoints(), vol.Seq(1); s.Checkpoints() == written; n++ {
				hosts.c.must(hosts.c.write(1, n, 0, small(uint64(n))))
				time.Sleep(time.Millisecond)
			}
		})
		transfer := leaves * format.PageSize * time.Second / diskRate
		if transfer*3/2 < alone || beside < alone*3/2 {
			t.Errorf("pages that the disk takes in %v were written in %v alone, and in %v beside a host", transfer, alone,
				beside)
		}
	})
}
