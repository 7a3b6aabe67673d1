package lsfs

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestWalksSkipInnerPage: a walk tries once to read a page above the leaves, and not again for each leaf that could be
// below it. These may be millions, and a disk takes seconds to refuse a read.
func TestWalksSkipInnerPage(t *testing.T) {
	t.Parallel()
	const below = format.WordsPerPage * format.WordsPerPage // blocks below a page of leaves
	r := newRig(t, 3, 32<<20)
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, 2*below)
	c := newClient(t, s)
	for i := range uint64(2 * format.EntriesPerPage * 10) {
		c.must(c.write(1, vol.Seq(1+i), vol.BlockNo(i%2*below+i/2%format.WordsPerPage), pattern(i)))
	}
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	inner := []uint32{uint32(format.Word(s.pg.Data(s.volumes[1].mapTree.Top), 0)), s.identities.Top}
	s.mu.RUnlock()
	for _, id := range inner {
		r.spoilPage(s, id)
	}
	forgetPages(s)
	disk := r.disks[r.names[0]]
	before := disk.Counts(devicetest.Read)
	attempt := s.pg.Fault(inner[0], false)
	each := disk.Counts(devicetest.Read) - before

	var leaves []uint64
	unhurried := func(context.Context, int, time.Duration) error { return nil }
	err := core{s}.eachCountedLeaf(t.Context(), unhurried, nil, func(_ vol.ID, first uint64, _ uint32, _ []byte) {
		leaves = append(leaves, first)
	})
	if !unreadable(attempt) || !unreadable(err) || !slices.Equal(leaves, []uint64{below}) {
		t.Errorf("the walk of the map met leaves %v: %v", leaves, err)
	}
	if reads := disk.Counts(devicetest.Read) - before; reads > 5*each {
		t.Errorf("%d reads, and one attempt takes %d", reads, each)
	}
	if next, _, err := (core{s}).entriesAt(0, func([]byte, uint64) {}); !unreadable(err) || next != lastSlot {
		t.Errorf("the walk of identities goes on at %d: %v", next, err)
	}
	var unread error
	if met := slices.Collect(s.identityPages(0, &unread)); len(met) > 0 || !unreadable(unread) {
		t.Errorf("pages of identities at %v: %v", met, unread)
	}
}
