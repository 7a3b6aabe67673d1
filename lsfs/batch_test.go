package lsfs

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// TestBlocksBesideRefused: uncompressed blocks are staged behind the records that a batch is expected to have. They
// reach the device intact, also if an operation in the middle fails when some of its blocks are staged already, and if
// the records are pages shorter without it.
func TestBlocksBesideRefused(t *testing.T) {
	for _, refused := range []int{2, 200} {
		r := newRig(t, 1, 256<<20)
		r.format(4 << 20)
		s := r.start()
		c := newClient(t, s)
		var long []byte
		for i := range uint64(refused) {
			long = append(long, noise(100+i)...)
		}
		content := [][]byte{slices.Concat(noise(1), small(2), noise(3)), long, slices.Concat(small(4), noise(5))}
		var ops []*Op
		for i, data := range content {
			mustCreate(t, s, vol.ID(1+i), 256)
			ops = append(ops, c.write(vol.ID(1+i), 1, 0, data))
		}
		ops[1].Blocks[refused-1].Sum++
		before, done := s.log.clock.Load(), make(chan error, len(ops))
		s.enter()
		for _, op := range ops {
			op.Done = func(_ *Op, err error) { done <- err }
			s.Append(op)
		}
		s.leave()
		for i, want := range []error{nil, ErrInvalidOp, nil} {
			if err := <-done; !errors.Is(err, want) {
				t.Fatalf("operation %d: %v, want %v", i, err, want)
			}
		}
		if n := s.log.clock.Load() - before; n != 1 {
			t.Fatalf("%d commits", n)
		}
		after := r.crash(devicetest.CrashOptions{}).start()
		content[1] = make([]byte, refused*dedup.BlockSize)
		for i, want := range content {
			got := make([]byte, len(want))
			if err := after.Volume(vol.ID(1+i)).Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, want) {
				t.Errorf("beside %d refused blocks volume %d has other content: %v", refused, 1+i, err)
			}
		}
		mustClose(t, after)
		mustClose(t, s)
	}
}
