package lsfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// TestTimedCheckpoints: time alone asks for a checkpoint while operations are few, and else only after many intervals.
func TestTimedCheckpoints(t *testing.T) {
	t.Parallel()
	const much = quietBytes
	var x ticks
	for i, step := range []struct {
		cuts uint64
		log  int64 // since the cut
		due  bool
	}{
		{1, 0, true},
		{1, much - 1, true},
		{2, much, false},
		{2, 2 * much, false},
		{2, 3*much - 1, true}, // the load has ended
		{3, 4 * much, false},  // longer than at the last tick, but of another cut
		{3, 5 * much, false}, {3, 6 * much, false}, {3, 7 * much, false}, {3, 8 * much, false}, {3, 9 * much, false},
		{3, 10 * much, false}, {3, 11 * much, false}, {3, 12 * much, false},
		{3, 13 * much, true}, // the tenth tick
		{4, 20 * much, false},
	} {
		if due := x.due(step.cuts, step.log); due != step.due {
			t.Errorf("step %d: due is %v", i, due)
		}
	}
}

// TestIdleStoreFrees: the last thing that hosts do is to unmap much. The segments become free and are discarded without
// any further operation. Then the store writes nothing any more.
func TestIdleStoreFrees(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 1000
		r := newRig(t, 1, 256<<20)
		r.cfg.Discard, r.cfg.ScrubInterval = true, -1
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		fillNoise(c, &seq, blocks, 1)
		before := s.segs.Free()
		c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Count: blocks})
		time.Sleep(5 * s.cfg.CheckpointInterval)
		synctest.Wait()
		disk := r.disks["disk0"]
		if freed, told := s.segs.Free()-before, disk.Counts(devicetest.Discard); freed < 10 || told < int(freed) {
			t.Errorf("%d segments became free, %d were discarded", freed, told)
		}
		writes := disk.Counts(devicetest.Write)
		time.Sleep(5 * s.cfg.CheckpointInterval)
		if more := disk.Counts(devicetest.Write) - writes; more != 0 {
			t.Errorf("%d writes of an idle store", more)
		}
	})
}
