package lsfs

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// unreadStore has identities, and a device that cannot read any of them.
type unreadStore struct {
	blockStore
	tb   testing.TB
	read int
}

func (u *unreadStore) entriesAt(i uint64, _ func([]byte, uint64)) (uint64, uint32, error) {
	if u.read++; u.read > 3 {
		u.tb.Fatal("the scrub goes on reading")
	}
	return pages.NextSpan(i, pages.EntryShift), 0, errors.New("no answer")
}

func (u *unreadStore) entriesEnd() uint64   { return 1 << 30 }
func (u *unreadStore) storedBlocks() uint64 { return 1 << 30 }

// TestScrubStopsAtUnreadable: a scrub can be stopped while a device reads no page of identities.
func TestScrubStopsAtUnreadable(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	pass := &scrubPass{interval: time.Hour, full: true, failure: func() error { return nil },
		live: func() int64 { return 0 }, doubts: &doubts{}, retry: func(context.Context) {}}
	k := &blockScrub{core: &unreadStore{tb: t}, pass: pass, news: news{slog.New(slog.DiscardHandler), func(Event) {}},
		repairs: &scrubRepairs{}}
	defer k.close()
	if err := scrubBlocks(ctx, k, nil); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
}

// TestUnreadableTopOfIdentities: where the page above all pages of identities cannot be read, a walk still ends behind
// the last identity, and not at the end of the numbers that the page could lead to.
func TestUnreadableTopOfIdentities(t *testing.T) {
	r := newRig(t, 3, 32<<20)
	s := r.start()
	mustCreate(t, s, 1, 1000)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, many(1, 200)))
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	top := s.identities.Top
	s.mu.RUnlock()
	r.spoilPage(s, top)
	forgetPages(s)
	met := uint64(0)
	for i := uint64(0); i != lastSlot; met++ {
		var err error
		if i, _, err = (core{s}).entriesAt(i, func([]byte, uint64) {}); err == nil && i != lastSlot {
			t.Fatal("the page can be read")
		}
	}
	if end := (core{s}).entriesEnd(); met > end/format.EntriesPerPage+1 {
		t.Errorf("%d pages for %d identities", met, end)
	}
	r.spoilPage(s, top) // the same bits once more: it is whole again
	mustClose(t, s)
}

// TestScrubEndsUnderLoad: a host overwrites its volume faster than the scrub reads. The pass ends all the same, so that
// the next one gets to the old blocks again.
func TestScrubEndsUnderLoad(t *testing.T) {
	const blocks = 512
	r := newRig(t, 1, 32<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, blocks)
	c, seq, rounds := newClient(t, s), vol.Seq(0), uint64(0)
	fillNoise(c, &seq, blocks, 1)
	phases := &s.rooms().phases
	phases.blocks.core = afterEachRead{phases.blocks.core, func() {
		if rounds++; rounds < 30 {
			fillNoise(c, &seq, blocks, rounds*blocks+1)
		}
	}}
	if last := mustScrub(t, s); last.Blocks > blocks {
		t.Errorf("the pass has followed the host through %d blocks", last.Blocks)
	}
}

// afterEachRead calls a function when a scrub has read a page of identities.
type afterEachRead struct {
	blockStore
	do func()
}

func (a afterEachRead) entriesAt(i uint64, f func([]byte, uint64)) (uint64, uint32, error) {
	defer a.do()
	return a.blockStore.entriesAt(i, f)
}
