package lsfs

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestReplayStaysBounded crashes a store again and again, each time before it has written a checkpoint's worth of log
// itself. The log that it has replayed counts too (BOUNDED).
func TestReplayStaysBounded(t *testing.T) {
	const limit, blocks = 1 << 20, 32
	const cloned = blocks * clonedPerBlock
	equal := bytes.Repeat(noise(1), blocks)
	for _, test := range []struct {
		name         string
		volume       uint64 // blocks
		writes, cost int64  // in a round; bytes of the limit for each
		write        func(c *client, seq vol.Seq, i int64) *Op
	}{
		{"bytes", 48, 48, 2 * dedup.BlockSize, func(c *client, seq vol.Seq, i int64) *Op {
			return c.write(1, seq, vol.BlockNo(i), noise(uint64(seq)))
		}},
		// This log is short, because it holds references, but a start has to apply each of them.
		{"blocks", blocks, 6, blocks * dedup.BlockSize, func(c *client, seq vol.Seq, _ int64) *Op {
			return c.write(1, seq, 0, equal)
		}},
		{"clones", 4 * cloned, 6, blocks * dedup.BlockSize, func(_ *client, seq vol.Seq, _ int64) *Op {
			return &Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: cloned + 1, Count: cloned,
				Source: 1}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newRig(t, 1, 64<<20)
			seq := vol.Seq(0)
			for round := range 8 {
				r.cfg.CheckpointBytes = limit
				s := r.start()
				if replayed := s.stats.ops.Load(); replayed*test.cost > limit+test.writes*test.cost {
					t.Errorf("start %d has replayed %d writes", round, replayed)
				}
				if round == 0 {
					mustCreate(t, s, 1, test.volume)
				}
				c := newClient(t, s)
				for i := range test.writes {
					seq++
					c.must(test.write(c, seq, i))
				}
				s.ckpt.wait()
				r = r.crash(devicetest.CrashOptions{})
				_ = s.Close() // its disks are no longer the pool's
			}
		})
	}
}

// TestReplayOfFreeing: a few short records free many pages. A start after them does not have to read those again
// (BOUNDED).
func TestReplayOfFreeing(t *testing.T) {
	const limit, leaves = 1 << 20, 8 * shedLeaves
	const most = limit / dedup.BlockSize / deadPageBlocks // pages
	for name, free := range map[string]func(*client){
		"unmap": func(c *client) {
			c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: leaves + 1},
				Count: leaves * format.WordsPerPage})
		},
		"delete": func(c *client) {
			if err := c.s.DeleteVolume(t.Context(), 1); err != nil {
				t.Error(err)
			}
			until(t, "the volume is freed", func() bool { return len(core{c.s}.wasteful()) == 0 })
		},
	} {
		r := newRig(t, 1, 64<<20)
		r.cfg.CheckpointBytes = limit
		s := r.start()
		c := storeLeaves(t, s, leaves, small)
		free(c)
		mustCreate(t, s, 2, 1) // flushes
		until(t, "checkpoints have ended", func() bool {
			s.ckpt.wait()
			return !s.ckpt.due()
		})
		s.ckpt.wait()
		after := r.crash(devicetest.CrashOptions{}).start()
		if n := after.pg.Reads(); most < n {
			t.Errorf("%s: the start reads %d pages", name, n)
		}
		mustClose(t, after)
		mustClose(t, s)
	}
}

// TestReplayOfScatteredWrites: a start with few frames reads the pages of many writes together, although all of them
// lack the same top page at first. The time is simulated.
func TestReplayOfScatteredWrites(t *testing.T) { synctest.Test(t, replayOfScatteredWrites) }

func replayOfScatteredWrites(t *testing.T) {
	const leaves = 400
	r := newRig(t, 1, 64<<20)
	s := r.start()
	mustCreate(t, s, 1, leaves*format.WordsPerPage)
	c := newClient(t, s)
	for seq := range vol.Seq(2 * leaves) {
		if seq == leaves {
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		c.must(c.write(1, seq+1, vol.BlockNo(seq%leaves*format.WordsPerPage), small(uint64(seq+1))))
	}
	r = r.crash(devicetest.CrashOptions{})
	_ = s.Close() // its disks are no longer the pool's
	r.slowDown()
	began := time.Now()
	s = r.start()
	defer mustClose(t, s)
	replayed, waits := s.stats.ops.Load(), time.Since(began)/remoteTime
	if replayed != leaves || waits > leaves/4 {
		t.Errorf("the start has replayed %d of %d writes, in the time of %d reads", replayed, leaves, waits)
	}
	got := make([]byte, dedup.BlockSize)
	for i := range uint64(leaves) {
		err := s.Volume(1).Read(t.Context(), i*format.WordsPerPage*dedup.BlockSize, got)
		if err != nil || !bytes.Equal(got, small(leaves+i+1)) {
			t.Fatalf("leaf %d does not have its second write: %v", i, err)
		}
	}
	mustCheck(t, s)
}
