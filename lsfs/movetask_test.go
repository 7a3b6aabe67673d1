package lsfs

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

// TestFlushOfMoves: a move of the cleaner waits for no flush of the log. A power cut takes it back, and the block is
// still at its old place. A repair and a mark of damage are durable at once.
func TestFlushOfMoves(t *testing.T) {
	content := noise(1)
	for name, tc := range map[string]struct {
		change  func(s *Store, b suspect) error
		durable bool
	}{
		"cleaned": {func(s *Store, b suspect) error {
			s.rooms().cleaner.empty(b.e.Addr.Segment(), toClean)
			return nil
		}, false},
		"repaired": {func(s *Store, b suspect) error {
			return core{s}.moveBlocks([]move{{bid: b.bid, old: b.e.Addr, sum: b.e.Sum, enc: dedup.Raw, data: content}})
		}, true},
		"damaged": {func(s *Store, b suspect) error {
			return core{s}.moveBlocks([]move{{bid: b.bid, old: b.e.Addr, sum: b.e.Sum, enc: dedup.Raw, at: b.e.Addr,
				len: b.e.Len}})
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, 24<<20)
				r.opts = neverFlush
				r.configure()
				s := r.start()
				defer mustClose(t, s)
				mustCreate(t, s, 1, 8)
				c := newClient(t, s)
				c.must(c.write(1, 1, 0, content))
				if err := errors.Join(core{s}.turnTheLog(), s.checkpoint()); err != nil {
					t.Fatal(err)
				}
				block := func(s *Store) suspect {
					b, err := core{s}.blockAt(1, 0)
					if err != nil {
						t.Fatal(err)
					}
					return b
				}
				want := block(s)
				if err := tc.change(s, want); err != nil || block(s).e == want.e {
					t.Fatalf("the entry has not changed: %v", err)
				}
				if tc.durable {
					want = block(s)
				}
				after := r.crash(devicetest.CrashOptions{}).start()
				defer mustClose(t, after)
				if got := block(after); got.e != want.e {
					t.Errorf("entry after the power cut: %+v, want %+v", got.e, want.e)
				}
				got := make([]byte, len(content))
				if err := after.Volume(1).Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, content) {
					t.Errorf("the block is lost: %v", err)
				}
				mustCheck(t, after)
			})
		})
	}
}
