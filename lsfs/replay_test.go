package lsfs

import (
	"bytes"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// TestReplayStaysBounded crashes a store again and again, each time before it has written a checkpoint's worth of log
// itself. The log that it has replayed counts too (BOUNDED).
func TestReplayStaysBounded(t *testing.T) {
	const limit, writes, commit = 1 << 20, 48, 2 * dedup.BlockSize
	r := newRig(t, 1, 64<<20)
	seq := vol.Seq(0)
	for round := range 8 {
		r.cfg.CheckpointBytes = limit
		s := r.start()
		if replayed := s.stats.ops.Load(); replayed*commit > limit+writes*commit {
			t.Errorf("start %d has replayed %d writes", round, replayed)
		}
		if round == 0 {
			mustCreate(t, s, 1, writes)
		}
		c := newClient(t, s)
		for i := range vol.BlockNo(writes) {
			seq++
			c.must(c.write(1, seq, i, noise(uint64(seq))))
		}
		s.ckpt.wait()
		r = r.crash(devicetest.CrashOptions{})
		_ = s.Close() // its disks are no longer the pool's
	}
}

// TestReplayBoundedByBlocks writes one block again and again. The log is short, because it holds references, but a
// start has to apply each of them (BOUNDED).
func TestReplayBoundedByBlocks(t *testing.T) {
	const limit, blocks, writes = 1 << 20, 32, 6
	data := bytes.Repeat(noise(1), blocks)
	r := newRig(t, 1, 64<<20)
	seq := vol.Seq(0)
	for round := range 8 {
		r.cfg.CheckpointBytes = limit
		s := r.start()
		if replayed := s.stats.ops.Load(); replayed > limit/int64(len(data))+writes {
			t.Errorf("start %d has replayed %d writes", round, replayed)
		}
		if round == 0 {
			mustCreate(t, s, 1, blocks)
		}
		c := newClient(t, s)
		for range writes {
			seq++
			c.must(c.write(1, seq, 0, data))
		}
		s.ckpt.wait()
		r = r.crash(devicetest.CrashOptions{})
		_ = s.Close() // its disks are no longer the pool's
	}
}
