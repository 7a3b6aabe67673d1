package lsfs

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// lossRig is a pool that has lost its capacity device, with more blocks than a scrub names. Only snapshot 2 has some of
// them.
type lossRig struct {
	*Store
	told heard
	held int // blocks that were on the device
}

const lossBlocks, lossOverwritten = scrubLostMax + 1500, 300

func lossContent(id vol.ID, block uint64) []byte {
	if id == 1 && block < lossOverwritten {
		return noise(lossBlocks + block)
	}
	return noise(block)
}

func newLossRig(t *testing.T) *lossRig {
	r := newTiers(t, 96<<20, 48<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, lossBlocks)
	c, seq := newClient(t, s), vol.Seq(0)
	pour(c, &seq, lossBlocks)
	demoteAll(s)
	l := &lossRig{held: where(t, s.Volume(1), 0, lossBlocks)[disks.Capacity]}
	if l.held <= scrubLostMax+1000 {
		t.Fatalf("only %d blocks on capacity", l.held)
	}
	seq++
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 2})
	fillNoise(c, &seq, lossOverwritten, lossBlocks)
	r.cfg.Forget, r.cfg.Event = []disks.ID{deviceAt(t, s, "capacity").ID}, l.told.hear
	mustClose(t, s)
	r.lose("capacity")
	l.Store = r.start()
	return l
}

func (l *lossRig) commits() (n uint64) {
	for _, count := range l.Stats().CommitMicros.Counts {
		n += count
	}
	return n
}

func (l *lossRig) mustBeWhole(t *testing.T) {
	t.Helper()
	mustHold(t, l.Volume(1), 0, lossBlocks, func(i uint64) []byte { return lossContent(1, i) })
	mustHold(t, &l.Snapshot(2).content, 0, lossBlocks, noise)
	mustCheck(t, l.Store)
}

// TestRefetch: the blocks of a device that was given up come back by themselves, soon after the other node does, and
// without an event or a commit for each.
func TestRefetch(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		l := newLossRig(t)
		defer mustClose(t, l.Store)
		var up atomic.Bool
		var unanswered atomic.Int64
		l.setBlockDonor(func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error) {
			if !up.Load() {
				unanswered.Add(1)
				return dedup.Block{}, ErrNoDonor
			}
			return byPlaceOnly(lossContent)(ctx, fp, places)
		})
		time.Sleep(3 * refetchLate)
		if n := unanswered.Load(); n == 0 || n > 2*int64(l.held) {
			t.Errorf("%d blocks were asked for in some minutes without the other node", n)
		}
		before := l.commits()
		up.Store(true)
		time.Sleep(refetchLate + time.Second)
		if n, commits := l.Stats().Repairs, l.commits()-before; n != int64(l.held) || int64(commits) > n/16 {
			t.Errorf("%d of %d blocks are repaired, with %d commits", n, l.held, commits)
		}
		time.Sleep(3 * l.cfg.CheckpointInterval)
		if len(l.Devices()) != 1 {
			t.Errorf("the device stays: %+v", l.Devices())
		}
		if events := l.told.of(""); len(events) > 5 {
			t.Errorf("%d events: %q", len(events), events[:5])
		}
		l.mustBeWhole(t)
	})
}
