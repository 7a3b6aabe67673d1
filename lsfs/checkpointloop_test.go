package lsfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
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

// TestLargeRootWaits: it waits for as much log as it is long, but for ticksMost intervals at most.
func TestLargeRootWaits(t *testing.T) {
	t.Parallel()
	const root = 40 << 20
	for x, want := range map[ticks]bool{{n: ticksMost - 1}: false, {n: ticksMost}: true, {n: 1, log: root}: true} {
		if x.affords(root) != want {
			t.Errorf("%+v: want %v", x, want)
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

// TestLargePoolRests: a root that fills segments is written rarely beside heartbeats, and not at all without hosts.
// Space that hosts give back is freed as soon as in a small pool, if it is more than a few roots take.
func TestLargePoolRests(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 4000
		r := newRig(t, 1, 72<<30) // a root has 2.6 MiB
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		checkpoints := func(intervals int, each func()) int {
			before := s.Checkpoints()
			for range intervals {
				each()
				time.Sleep(s.cfg.CheckpointInterval)
				synctest.Wait()
			}
			return int(s.Checkpoints() - before)
		}
		idle, beat := func() {}, func() { fillNoise(c, &seq, 1, uint64(seq)) }
		fillNoise(c, &seq, blocks, 1)
		checkpoints(ticksMost, idle)
		if n := checkpoints(12, beat); n != 4 {
			t.Errorf("%d checkpoints in 12 intervals with a write each", n)
		}
		checkpoints(ticksMost, idle)
		if n := checkpoints(2*ticksMost, idle); n != 0 {
			t.Errorf("%d checkpoints of an idle store", n)
		}
		if s.segs.Returning() == 0 || s.reclaimable() { // the cleaner of a full pool would wait for them
			t.Errorf("%d segments of old roots count as room: %v", s.segs.Returning(), s.reclaimable())
		}
		free := s.Room().Free
		c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Count: blocks})
		checkpoints(tightRounds, idle)
		if freed := s.Room().Free - free; freed < blocks*dedup.BlockSize*9/10 {
			t.Errorf("%d bytes became free", freed)
		}
	})
}
