package replication

import (
	"fmt"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
)

// failingRollbacks is a pool in which each rollback fails with err.
type failingRollbacks struct {
	Pool
	err error
}

func (p failingRollbacks) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpRollback {
		failWith(op, p.err)
	}
	p.Pool.Append(op)
}

// TestFailedRollback (C7): a replica appends nothing behind a rollback. That ends when the rollback fails, too: for a
// reason of its own, or because an operation before it has failed (ErrGap). The replica is then filled.
func TestFailedRollback(t *testing.T) {
	t.Parallel()
	for _, reason := range []error{lsfs.ErrGap, lsfs.ErrNoSpace, lsfs.ErrNoVolume} {
		t.Run(fmt.Sprint(reason), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			b.wrap = func(id NodeID, p Pool) Pool {
				if id == 2 {
					return failingRollbacks{p, reason}
				}
				return p
			}
			a, _ := b.pair(4 << 20)
			a.write(t, 0, pattern(1, 64<<10))
			if err := a.Volume(1).TakeSnapshot(t.Context(), 77); err != nil {
				t.Fatal(err)
			}
			a.write(t, 0, pattern(2, 64<<10))
			epoch := b.record().Epoch
			if err := a.Volume(1).RollBack(t.Context(), 77); err != nil {
				t.Fatal(err)
			}
			b.inSync(1, 2)
			if b.record().Epoch == epoch {
				t.Error("the replica was not struck")
			}
			b.equal()
		})
	}
}
