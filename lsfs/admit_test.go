package lsfs

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// admits asks what the owner of a volume asks before it gives an operation a number.
func admits(v *Volume, op *Op) bool {
	switch op.Kind {
	case OpWrite:
		op.Admitted = takenBy(op.Blocks) == 0 && !v.Kept(op.Start, op.Count) || v.Admit(op.Start, op.Blocks)
	case OpClone:
		op.Admitted = v.AdmitClone(op.Start, op.Source, op.SourceStart, op.Count)
	case OpUnmap:
		return !v.Kept(op.Start, op.Count) || v.AdmitUnmap(op.Start, op.Count)
	case OpSnapshot:
		return v.AdmitSnapshot() == nil
	case OpRollback:
		return v.AdmitRollback(op.Snapshot) == nil
	case OpState:
		return v.AdmitState()
	}
	return op.Admitted
}

// burst queues all operations that an owner admits, and then commits them. The store has to take each. burst returns
// their number.
func (b *brimming) burst(n int, next func() *Op) (admitted int) {
	b.t.Helper()
	time.Sleep(cleanTick)
	b.spoil()
	var done sync.WaitGroup
	for range n {
		op := next()
		if !admits(b.Volume(1), op) {
			b.client.unpin(op)
			continue
		}
		admitted++
		b.seq++
		op.ID = vol.OpID{Epoch: 1, Seq: b.seq}
		op.Done = func(_ *Op, err error) {
			if err != nil && !b.t.Failed() {
				b.t.Errorf("an admitted operation of kind %d, with %d free segments: %v", op.Kind, b.segs.Free(), err)
			}
			done.Done()
		}
		done.Add(1)
		b.Append(op)
	}
	b.Kick()
	done.Wait()
	return admitted
}

// anyChange returns a change of blocks that brings no new data.
func (b *brimming) anyChange() *Op {
	switch b.rng.IntN(4) {
	case 0:
		return b.client.write(1, 0, b.spot(), make([]byte, dedup.BlockSize))
	case 1:
		return b.unmap()
	case 2:
		return &Op{Kind: OpClone, Volume: 1, Start: b.spot(), Count: 1, Source: 1}
	}
	return b.duplicate()
}

// TestAdmittedIsStored: a full pool takes all that an owner admits, however much of it is queued. A refusal would make
// the owner's node withdraw.
func TestAdmittedIsStored(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, c := range []struct {
		name           string
		halted, shared bool
	}{{"full", false, false}, {"full, with a snapshot", false, true}, {"halted", true, false}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBrimming(t, c.halted)
				if c.shared && b.burst(1, func() *Op { return &Op{Kind: OpSnapshot, Volume: 1, Snapshot: 2} }) == 0 {
					t.Fatal("no room for a snapshot")
				}
				admitted := 0
				for range 20 {
					admitted += b.burst(1, b.anyChange)
				}
				for free := b.segs.Free(); free >= cleanSegments; free-- {
					takeFree(b.Store, free)
					admitted += b.burst(brimLeaves, b.anyChange)
				}
				if admitted == 0 && !c.shared { // in this small pool, the copy of one leaf may need all room
					t.Error("nothing is admitted")
				}
			})
		})
	}
}

// TestFullCopiesNothing: a full pool admits no write that copies shared metadata, even if it brings no data. A write
// that was admitted before the pool became full is still stored.
func TestFullCopiesNothing(t *testing.T) {
	t.Parallel()
	s := newRig(t, 1, 32<<20).start()
	defer mustClose(t, s)
	v, c := mustCreate(t, s, 1, 4096), newClient(t, s)
	c.must(c.write(1, 1, 0, small(1)))
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Snapshot: 2})
	early := c.write(1, 3, 1, small(1))
	if !admits(v, early) {
		t.Fatal("an empty pool admits no duplicate")
	}
	s.rooms().cleaner.stopNow()
	takeFree(s, s.reserve())
	s.shortage.full.Store(true)
	if v.Admit(early.Start, early.Blocks) {
		t.Error("a full pool admits a write to a shared leaf")
	}
	c.must(early)
}

// TestAdmittedClone: a clone is stored although the usable size has shrunk since it was admitted, as by a drain.
func TestAdmittedClone(t *testing.T) {
	t.Parallel()
	s := newRig(t, 1, 32<<20).start()
	defer mustClose(t, s)
	v, c := mustCreate(t, s, 1, 4096), newClient(t, s)
	c.must(c.write(1, 1, 0, small(1)))
	op := &Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Start: 1024, Count: 1, Source: 1}
	if !admits(v, op) {
		t.Fatal("an empty pool admits no clone")
	}
	s.usable.Store(-s.slack)
	c.must(op)
}

// TestNoSnapshotAtLast: an owner takes no snapshot, and goes back to none, when its log may find no room for that.
func TestNoSnapshotAtLast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBrimming(t, true)
		id := vol.ID(1)
		snapshot := func() *Op { id++; return &Op{Kind: OpSnapshot, Volume: 1, Snapshot: id} }
		rollback := func() *Op { return &Op{Kind: OpRollback, Volume: 1, Snapshot: 2} }
		if b.burst(1, snapshot)+b.burst(1, rollback) != 2 {
			t.Fatalf("refused with %d free segments", b.segs.Free())
		}
		b.leave(cleanSegments)
		if n := b.burst(1, snapshot) + b.burst(1, rollback); n != 0 {
			t.Errorf("%d admitted with %d free segments", n, b.segs.Free())
		}
	})
}

// TestStateAtLast: an owner admits changes of the ordered state when blocks change no more, but none that its log would
// have no room for.
func TestStateAtLast(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for name, halted := range map[string]bool{"full": false, "halted": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBrimming(t, halted)
				long := func() *Op { return &Op{Kind: OpState, Volume: 1, State: make([]byte, 60<<10)} }
				outlasted := false
				for free := b.segs.Free(); free > 0; free-- {
					takeFree(b.Store, free)
					for range 4 {
						outlasted = b.burst(1, b.unmap) < b.burst(1, long) || outlasted
					}
				}
				if !outlasted {
					t.Error("changes of the state end as early as unmaps")
				}
			})
		})
	}
}

// TestPagesEstimated: no operation changes more pages than admission counts for it, however its old and new identities
// are scattered.
func TestPagesEstimated(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const leaf, count = format.WordsPerPage, 256
	e := newShuffled(t, 32<<20)
	write := func(start vol.BlockNo, count int, number func() uint64) *Op {
		return e.client.write(1, 0, start, e.content(count, number))
	}
	clone := func(start, from vol.BlockNo, count uint32) *Op {
		return &Op{Kind: OpClone, Start: start, Count: count, Source: 1, SourceStart: from}
	}
	for _, c := range []struct {
		name string
		op   *Op
	}{
		{"a write of duplicates", write(0, count, e.oldNumber)},
		{"a write", write(leaf, count, e.newNumber)},
		{"an unmap", &Op{Kind: OpUnmap, Start: 2 * leaf, Count: count}},
		{"a clone", clone(3*leaf, 4*leaf, count)},
		{"a clone of two leaves", clone(6*leaf, 8*leaf, 2*leaf)},
		{"a write to the first copies of both", write(7*leaf-1, 2, e.newNumber)},
		{"another clone of them", clone(10*leaf, 8*leaf, 2*leaf)},
		{"a write to their second copies", write(11*leaf-1, 2, e.newNumber)},
	} {
		e.rest()
		e.seq++
		c.op.Volume, c.op.ID = 1, vol.OpID{Epoch: 1, Seq: e.seq}
		e.client.must(c.op)
		if changed := e.pg.DirtyPages() + e.cut.Left(); c.op.pages < changed {
			t.Errorf("%s changes %d pages, counted as %d", c.name, changed, c.op.pages)
		}
	}
}

// TestLongInParts: without room for the pages of a long operation, an owner admits no such clone. It unmaps in parts
// that end with a leaf, until no room is left.
func TestLongInParts(t *testing.T) {
	oneClient(t)
	t.Parallel()
	e := newShuffled(t, 32<<20)
	v := e.Volume(1)
	clone := &Op{Kind: OpClone, Count: ClonedBlocksMax, Source: 1, SourceStart: shuffledBlocks/2 + 1}
	if n := v.UnmapPart(1, shuffledBlocks/2); n != shuffledBlocks/2 || !admits(v, clone) {
		t.Fatalf("with ample room a part has %d blocks, or a clone is refused", n)
	}
	e.doubts.low.Store(true) // the cleaner makes no room
	takeFree(e.Store, e.reserve()+1)
	if admits(v, clone) {
		t.Error("a long clone is admitted")
	}
	at := vol.BlockNo(1)
	for {
		op := &Op{Kind: OpUnmap, Volume: 1, Start: at, Count: v.UnmapPart(at, shuffledBlocks/2)}
		if !admits(v, op) {
			break
		}
		e.seq++
		op.ID = vol.OpID{Epoch: 1, Seq: e.seq}
		e.client.must(op)
		if at += vol.BlockNo(op.Count); at%format.WordsPerPage != 0 {
			t.Errorf("a part ends at block %d", at)
		}
	}
	if at == 1 {
		t.Error("no part is admitted")
	}
}
