package lsfs

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// enqueue is Append, also for the operation of a task.
func enqueue(s *Store, op *Op) {
	if op.Kind != opTask {
		s.Append(op)
		return
	}
	s.queue.mu.Lock()
	s.queue.push(op)
	s.queue.mu.Unlock()
}

// atOneTime queues operations so that they may share a commit. It returns their errors and the number of flushes.
func atOneTime(s *Store, ops ...*Op) (errs []error, flushes uint64) {
	was := flushed(s)
	done := make(chan error, len(ops))
	s.enter()
	for _, op := range ops {
		op.Done = func(_ *Op, err error) { done <- err }
		enqueue(s, op)
	}
	s.leave()
	s.Kick()
	for range ops {
		errs = append(errs, <-done)
	}
	return errs, flushed(s) - was
}

// together is atOneTime with all errors as one.
func together(s *Store, ops []*Op) error {
	errs, _ := atOneTime(s, ops...)
	return errors.Join(errs...)
}

// TestClaimsShareCommit: tasks, snapshots and writes of different volumes take one flush, and are durable after it.
func TestClaimsShareCommit(t *testing.T) {
	r := newRig(t, 1, 32<<20)
	s := r.start()
	defer mustClose(t, s)
	c := newClient(t, s)
	for id := range vol.ID(6) {
		mustCreate(t, s, id+1, 100)
		c.must(c.write(id+1, 1, 0, pattern(1)))
	}
	second := vol.OpID{Epoch: 1, Seq: 2}
	errs, flushes := atOneTime(s,
		(&task{kind: taskMeta, volume: 1, meta: &Meta{Promised: 7}}).op(),
		c.write(2, 2, 0, noise(2)),
		&Op{Kind: OpSnapshot, Volume: 3, ID: second, Snapshot: 13},
		(&task{kind: taskDelete, volume: 99}).op(),
		(&task{kind: taskResize, volume: 4, blocks: 200}).op(),
		(&task{kind: taskForge, volume: 15, of: 5, base: 5, blocks: 100}).op(),
		c.write(6, 2, 0, noise(6)),
		(&task{kind: taskCreate, volume: 7, blocks: 50}).op())
	for i, err := range errs {
		if (i == 3) != errors.Is(err, ErrNoVolume) || i != 3 && err != nil {
			t.Errorf("operation %d: %v", i, err)
		}
	}
	if flushes != 1 || s.Forged(15) == nil {
		t.Errorf("%d flushes, forged %v", flushes, s.Forged(15))
	}
	after := r.crash(devicetest.CrashOptions{}).start()
	defer mustClose(t, after)
	if after.Volume(1).Meta().Promised != 7 || after.Snapshot(13) == nil || after.Volume(4).Blocks() != 200 ||
		after.Volume(7) == nil {
		t.Error("a task or the snapshot is lost")
	}
	for _, id := range []vol.ID{2, 6} {
		got := make([]byte, dedup.BlockSize)
		if err := after.Volume(id).Read(context.Background(), 0, got); err != nil ||
			string(got) != string(noise(uint64(id))) {
			t.Errorf("volume %d lacks its write: %v", id, err)
		}
	}
	mustCheck(t, after)
}

// TestRecloneIsAlone: a reclone takes what its source has at its place in the log. It shares its commit with no change
// of that source, and takes no number.
func TestRecloneIsAlone(t *testing.T) {
	r := newRig(t, 1, 32<<20)
	s := r.start()
	defer mustClose(t, s)
	c := newClient(t, s)
	mustCreate(t, s, 1, 100)
	mustCreate(t, s, 2, 100)
	errs, flushes := atOneTime(s, c.write(1, 1, 5, noise(1)),
		&Op{Kind: OpReclone, Volume: 2, ID: vol.OpID{Seq: 77}, Count: 10, Source: 1, SourceStart: 5},
		c.write(1, 2, 5, noise(2)))
	if err := errors.Join(errs...); err != nil || flushes != 3 {
		t.Errorf("%d flushes: %v", flushes, err)
	}
	after := r.crash(devicetest.CrashOptions{}).start()
	defer mustClose(t, after)
	v, got, version := after.Volume(2), make([]byte, dedup.BlockSize), make([]vol.Seq, 1)
	err := errors.Join(v.Read(t.Context(), 0, got), v.ChunkVersions(t.Context(), 0, version))
	if err != nil || string(got) != string(noise(1)) || version[0] != 77 || v.Meta().Durable != (vol.OpID{}) {
		t.Errorf("the clone begins with %x, has version %d, and stands at %v: %v", got[:8], version[0],
			v.Meta().Durable, err)
	}
	mustCheck(t, after)
}

// TestClaimsKeepOrder: each operation finds what the one before has made of its volumes.
func TestClaimsKeepOrder(t *testing.T) {
	first := vol.OpID{Epoch: 1, Seq: 1}
	snapshot := func() *Op { return &Op{Kind: OpSnapshot, Volume: 1, ID: first, Snapshot: 9} }
	for name, tt := range map[string]struct {
		first, second *Op
		want          error // of the second
	}{
		"same volume": {(&task{kind: taskResize, volume: 1, blocks: 10}).op(),
			&Op{Kind: OpUnmap, Volume: 1, ID: first, Start: 50, Count: 1}, ErrRange},
		"claim comes second": {&Op{Kind: OpEpoch, Volume: 1, ID: first},
			(&task{kind: taskDelete, volume: 1}).op(), nil},
		"source of a clone": {(&task{kind: taskResize, volume: 1, blocks: 10}).op(),
			&Op{Kind: OpClone, Volume: 2, ID: first, Count: 1, Source: 1, SourceStart: 50}, ErrRange},
		"new snapshot":     {snapshot(), (&task{kind: taskForget, volume: 9}).op(), nil},
		"base of a volume": {snapshot(), (&task{kind: taskFrom, volume: 3, blocks: 100, base: 9}).op(), nil},
		"base is the first": {(&task{kind: taskForge, volume: 9, of: 1, base: 1, blocks: 100}).op(),
			&Op{Kind: OpUnmap, Volume: 1, ID: first, Count: 1}, nil},
	} {
		// In simulated time the steps of the trimmer bring no flush meanwhile.
		synctest.Test(t, func(t *testing.T) {
			s := newRig(t, 1, 32<<20).start()
			defer mustClose(t, s)
			mustCreate(t, s, 1, 100)
			mustCreate(t, s, 2, 100)
			errs, flushes := atOneTime(s, tt.first, tt.second)
			if errs[0] != nil || !errors.Is(errs[1], tt.want) || tt.want == nil && flushes != 2 {
				t.Errorf("%s: %v after %d flushes, want %v", name, errs, flushes, tt.want)
			}
			mustCheck(t, s)
		})
	}
}
