package replication

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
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
			if err := a.Volume(1).RollBack(t.Context(), 77, nil); err != nil {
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

// TestMissedRollback (Y16): a replica that has missed rollbacks compares the chunks that these have undone, and those
// that were written while it was away. An owner that has started since then compares all of them.
func TestMissedRollback(t *testing.T) {
	const chunks = 64
	for name, c := range map[string]struct {
		to       []vol.ID // 10 is older than the absence; 11 is taken in it
		restart  bool
		compared int // each write that is undone counts twice: a leaf of the map leads to two chunks
	}{
		"to an older snapshot":      {to: []vol.ID{10}, compared: 8},
		"to a missed snapshot":      {to: []vol.ID{11}, compared: 5},
		"back and forth":            {to: []vol.ID{10, 10, 11}, compared: 8},
		"before the owner restarts": {to: []vol.ID{10}, restart: true, compared: chunks + 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			next := b.watch("resync-started")
			nodes, start, leave := b.listing(chunks * chunkBytes)
			a, seed := nodes[1], uint64(0)
			write := func(off uint64) {
				seed++
				a.write(t, off, pattern(seed, blockSize))
			}
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			for chunk := range uint64(chunks) {
				write(chunk * chunkBytes)
			}
			must(a.Volume(1).TakeSnapshot(t.Context(), 10))
			write(4 * chunkBytes)
			b.inSync(1, 2) // a busy machine may have struck the replica
			leave(2)
			left := a.pool.Copy(1).Meta().Durable.Seq
			write(10 * chunkBytes)
			must(a.do(&Request{Op: OpClone, Off: AnnexOff, Len: blockSize, Source: 1}))
			must(a.Volume(1).TakeSnapshot(t.Context(), 11))
			write(20 * chunkBytes)
			for _, id := range c.to {
				must(a.Volume(1).RollBack(t.Context(), id, nil))
			}
			write(30 * chunkBytes)
			if c.restart {
				b.stop(1, a)
				start(1, false)
			}
			text := next(func() { start(2, false) })
			if want := fmt.Sprintf(": %d MiB to compare", c.compared); !strings.Contains(text, want) {
				t.Errorf("%s; want%s", text, want)
			}
			// A third copy may have left in between, so a chunk that was changed back needs a new version too.
			changed, err := nodes[2].pool.Copy(1).ChangedChunks(t.Context(), left)
			if err != nil || changed.Count() != c.compared {
				t.Errorf("chunks %v of the replica have a new version (%v)", changed, err)
			}
			b.equal()
		})
	}
}

// TestRollbackIsRecloned (Y16): a replica clones long runs that a missed rollback has undone from its own snapshot. It
// compares short ones, and all of them if it lacks the snapshot.
func TestRollbackIsRecloned(t *testing.T) {
	const chunks, long, short = 64, 20, 2 // the long run begins at chunk 0, the short one at 30
	for name, c := range map[string]struct {
		missed   bool // the snapshot is taken in the absence
		then     *Request
		compared int
	}{
		"the replica has the snapshot": {compared: short},
		"it has missed the snapshot":   {missed: true, compared: long + short},
		"a write follows": {compared: 1 + short,
			then: &Request{Op: OpWrite, Off: chunkBytes, Len: blockSize, Data: pattern(1000, blockSize)}},
		"a clone of the run follows": {compared: short,
			then: &Request{Op: OpClone, Off: 40 * chunkBytes, Len: long * chunkBytes, Source: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			next := b.watch("resync-done")
			nodes, start, leave := b.listing(chunks * chunkBytes)
			a := nodes[1]
			write := func(seed uint64) {
				for chunk := range (vol.Chunks{{End: long}, {First: 30, End: 30 + short}}).All() {
					a.write(t, uint64(chunk)*chunkBytes, pattern(seed+uint64(chunk), blockSize))
				}
			}
			snapshot := func() {
				if err := a.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
					t.Fatal(err)
				}
				write(200)
			}
			write(100)
			if !c.missed {
				snapshot()
			}
			b.inSync(1, 2) // a busy machine may have struck the replica
			leave(2)
			a.write(t, 30*chunkBytes, pattern(300, blockSize)) // it ends when the owner knows that it is alone
			if c.missed {
				snapshot()
			}
			if err := a.Volume(1).RollBack(t.Context(), 10, nil); err != nil {
				t.Fatal(err)
			}
			if c.then != nil {
				if err := a.do(c.then); err != nil {
					t.Fatal(err)
				}
			}
			text := next(func() { start(2, false) })
			if want := fmt.Sprintf(" %d chunks compared", c.compared); !strings.Contains(text, want) {
				t.Errorf("%s; want%s", text, want)
			}
			b.equal()
		})
	}
}

// TestRollbackOfAnotherHistory (Y16): the replica that has missed a rollback is promoted by force, so the numbers up to
// that rollback are given out again. The former owner must not take them for the operations that it knew.
func TestRollbackOfAnotherHistory(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	nodes, start, leave := b.listing(8 * chunkBytes)
	a := nodes[1]
	if err := a.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	leave(2)
	for i := range uint64(50) {
		a.write(t, 0, pattern(i, blockSize))
	}
	if err := a.Volume(1).RollBack(t.Context(), 10, nil); err != nil {
		t.Fatal(err)
	}
	b.promote()
	start(2, false)
	b.inSync(1, 2)
	nodes[2].moveTo(t, 1)
	leave(2)
	a.write(t, 5*chunkBytes, pattern(99, blockSize))
	start(2, false)
	b.inSync(1, 2)
	b.equal()
}
