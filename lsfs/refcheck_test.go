package lsfs

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// countedStore is a page of identities and a leaf of a map, for a check of references without a store.
type countedStore struct {
	page, leaf  [format.PageSize]byte
	corrections [][]wrongCount
	checkpoints int
	yields      int
	watched     *refPass
	walked      func() // called after each walk of the maps, if set
}

func (c *countedStore) entriesAt(i uint64, f func([]byte, uint64)) (uint64, uint32, error) {
	if i > 0 {
		f(nil, lastSlot)
		return lastSlot, 0, nil
	}
	f(c.page[:], format.EntriesPerPage)
	return format.EntriesPerPage, 0, nil
}

func (c *countedStore) entriesEnd() uint64        { return 4 }
func (c *countedStore) ended(BID) bool            { return false }
func (c *countedStore) identityPageCount() uint64 { return 1 }

func (c *countedStore) identityWindow(uint64, uint64, uint64) *slotWindow {
	return &slotWindow{end: lastSlot, firsts: []uint64{0}}
}

func (c *countedStore) eachCountedLeaf(_ context.Context, _ readThrottle, skip func(uint32) bool,
	f func(vol.ID, uint64, uint32, []byte)) error {
	if !skip(7) {
		f(1, 0, 7, c.leaf[:])
	}
	if c.walked != nil {
		c.walked()
	}
	return nil
}

func (c *countedStore) watchRefs(r *refPass) { c.watched = r }

func (c *countedStore) recountMapped(context.Context, readThrottle) ([]string, bool, error) {
	return nil, true, nil
}

func (c *countedStore) yield(*yielding, time.Duration, <-chan struct{}) { c.yields++ }

func (c *countedStore) correctCounts(_ context.Context, wrong []wrongCount) (done corrected, err error) {
	c.corrections = append(c.corrections, slices.Clone(wrong))
	for _, w := range wrong {
		format.PutEntryRefs(format.EntryAt(c.page[:], int(w.bid.slot())), w.want)
		if done.changed++; w.have < w.want {
			done.low++
		}
	}
	done.wrong = wrong
	return done, nil
}

func (c *countedStore) checkpoint() error { c.checkpoints++; return nil }
func (c *countedStore) Failure() error    { return nil }

// check returns a check of the store's references.
func (c *countedStore) check(t *testing.T, event func(Event)) *refCheck {
	segs, err := disks.New(new(sync.RWMutex), nil, 0, format.SegmentMin)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { segs.Close() })
	pass := &scrubPass{interval: time.Hour, full: true, failure: c.Failure, live: func() int64 { return 0 }}
	return &refCheck{core: c, pass: pass, segs: segs, doubts: &doubts{}, lost: &lostList{}, dead: func(suspect) {},
		news: news{slog.New(slog.DiscardHandler), event}, most: wrongMax}
}

// TestRecount: a count that is too high changes during the first check, which therefore skips it. A pass with doubts
// finds it all the same.
func TestRecount(t *testing.T) {
	c := &countedStore{}
	format.PutEntry(format.EntryAt(c.page[:], 1), &format.Entry{Addr: format.MakeAddr(1, 4096), Refs: 2, Len: 9})
	format.PutWord(c.leaf[:], 0, 1)
	c.walked = func() {
		c.watched.touch(1)
		c.walked = nil
	}
	k := c.check(t, func(Event) {})
	k.pass.state.Recount = true
	if err := k.references(t.Context()); err != nil {
		t.Fatal(err)
	}
	if refs := format.EntryRefs(format.EntryAt(c.page[:], 1)); refs != 1 || k.pass.recounting() {
		t.Errorf("%d references, in doubt: %t", refs, k.pass.recounting())
	}
}

// TestRefCheckAlone: a count that is too low stops the reuse of space until a second look finds all counts right; one that
// is too high is corrected.
func TestRefCheckAlone(t *testing.T) {
	c := &countedStore{}
	for slot, refs := range []uint32{1: 2, 2: 3, 3: 1} {
		if refs > 0 {
			format.PutEntry(format.EntryAt(c.page[:], slot), &format.Entry{Addr: format.MakeAddr(1, 4096), Refs: refs, Len: 9})
		}
	}
	for i, b := range []uint64{1, 1, 2, 3, 3} { // 2 counts too many, 3 too few
		format.PutWord(c.leaf[:], i, b)
	}
	var events []string
	k := c.check(t, func(e Event) { events = append(events, e.Code) })
	pass, d := k.pass, k.doubts
	if err := k.references(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := [][]wrongCount{{{bid: 2, have: 3, want: 1}, {bid: 3, have: 1, want: 2}}}
	if !slices.EqualFunc(c.corrections, want, slices.Equal) {
		t.Errorf("corrected %+v, want %+v", c.corrections, want)
	}
	if d.low.Load() || c.checkpoints != 1 || pass.state.Current.Counters != 2 {
		t.Errorf("in doubt: %v, %d checkpoints, %d counters", d.low.Load(), c.checkpoints, pass.state.Current.Counters)
	}
	if c.yields == 0 {
		t.Error("the comparison never yields to operations")
	}
	if told := []string{"refs-low", "counter-corrected", "counter-corrected", "reclaim-resumed"}; !slices.Equal(events, told) {
		t.Errorf("events %v, want %v", events, told)
	}
}

// blindWindows makes windows as if a page above the identities had been unreadable for a moment.
type blindWindows struct{ refStore }

func (blindWindows) identityWindow(low, _, _ uint64) *slotWindow {
	return &slotWindow{low: low, end: lastSlot, unread: errors.New("no answer")}
}

// TestRefsNeedAllPages: counts are not proven right by a window that lacks pages.
func TestRefsNeedAllPages(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	defer mustClose(t, s)
	poured(t, s, 20)
	s.doubts.low.Store(true)
	check := &s.rooms().phases.refs
	for _, check.core = range []refStore{blindWindows{core{s}}, core{s}} {
		mustScrub(t, s)
		if _, blind := check.core.(blindWindows); s.Scrub().Reclaim == blind {
			t.Errorf("blind: %v, and space is freed: %v", blind, s.Scrub().Reclaim)
		}
	}
}

// countedWindows counts the windows of a check of references.
type countedWindows struct {
	refStore
	n int
}

func (c *countedWindows) watchRefs(r *refPass) {
	if r != nil {
		c.n++
	}
	c.refStore.watchRefs(r)
}

// TestRefWindows: a pool with many times the identities of the smallest window takes no more than windowsMax of them.
// Wrong counts are found in each window, also where a block has hundreds of references.
func TestRefWindows(t *testing.T) {
	oneClient(t)
	const blocks, copies = 4 * windowsMax * format.EntriesPerPage, 300
	r := newRig(t, 1, 48<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, blocks+copies)
	c, seq := newClient(t, s), vol.Seq(0)
	fillNoise(c, &seq, blocks, 1)
	for at := vol.BlockNo(0); at < copies; at += 30 {
		seq++
		c.must(c.write(1, seq, blocks+at, bytes.Repeat(noiseAt(blocks/2), 30)))
	}
	check := &s.rooms().phases.refs
	windows := &countedWindows{refStore: check.core}
	check.core, check.least = windows, format.EntriesPerPage
	if last := mustScrub(t, s); last.Counters != 0 || windows.n < windowsMax/2 || windows.n > windowsMax {
		t.Errorf("%d windows: %+v", windows.n, last)
	}
	for _, no := range []vol.BlockNo{0, blocks / 2, blocks - 1} {
		l, err := core{s}.blockAt(1, no)
		if err != nil || no == blocks/2 && l.e.Refs != 1+copies {
			t.Fatal(l.e.Refs, err)
		}
		spoil(s, l.bid, +256)
	}
	if last := mustScrub(t, s); last.Counters != 3 {
		t.Errorf("%+v", last)
	}
	mustCheck(t, s)
}
