package lsfs

import (
	"bytes"
	"errors"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// TestSharedLeafInBatch writes single blocks to leaves that a snapshot shares, many in one commit, as a resync does.
// Each leaf is checked once for room for references. A leaf without room refuses every one of the writes.
func TestSharedLeafInBatch(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 32<<20)
	r.withoutFamilies()
	s := r.start()
	v := mustCreate(t, s, 1, 2048)
	c := newClient(t, s)
	seq := vol.Seq(0)
	fillEqual(c, v, &seq, 0, 1024) // one identity
	seq++
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 100})
	old := make([]byte, dedup.BlockSize)
	if err := v.Read(t.Context(), 0, old); err != nil {
		t.Fatal(err)
	}

	const each = 50
	at := func(i int) vol.BlockNo { return vol.BlockNo(i%2*512 + i*3) }
	together := func(refsLast uint32) (failed []error) {
		done := make(chan error, each)
		s.enter()
		was := s.refsLast
		s.refsLast = refsLast
		for i := range each {
			op := c.write(1, seq, at(i), small(uint64(i+2)))
			op.Kind, op.Done = OpCopy, func(_ *Op, err error) { done <- err }
			s.Append(op)
		}
		s.leave()
		s.Kick()
		for range each {
			if err := <-done; err != nil {
				failed = append(failed, err)
			}
		}
		s.enter()
		s.refsLast = was
		s.leave()
		return failed
	}
	if failed := together(1000); len(failed) != each || !errors.Is(errors.Join(failed...), ErrReferences) {
		t.Fatalf("%d of %d writes to leaves without room are refused: %v", len(failed), each, errors.Join(failed...))
	}
	if failed := together(refsLast); len(failed) > 0 {
		t.Fatal(errors.Join(failed...))
	}
	s.enter()
	checked := len(s.batch.roomy)
	s.leave()
	if checked != 2 {
		t.Errorf("%d leaves were checked, want 2", checked)
	}
	got := make([]byte, dedup.BlockSize)
	for i := range each {
		off := uint64(at(i)) * dedup.BlockSize
		if err := v.Read(t.Context(), off, got); err != nil || !bytes.Equal(got, small(uint64(i+2))) {
			t.Fatalf("block %d: %v", at(i), err)
		}
		if err := s.Snapshot(100).Read(t.Context(), off, got); err != nil || !bytes.Equal(got, old) {
			t.Fatalf("block %d of the snapshot: %v", at(i), err)
		}
	}
	mustCheck(t, s)
	mustClose(t, s)
}
