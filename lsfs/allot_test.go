package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// overwriter writes blocks to volume 1 that are all different, and knows what is there.
type overwriter struct {
	c       *client
	seq     vol.Seq
	next    uint64
	content []uint64
}

func (w *overwriter) write(start, n uint64) {
	w.c.tb.Helper()
	data := make([]byte, 0, n*dedup.BlockSize)
	for i := range n {
		w.next++
		w.content[start+i] = w.next
		data = append(data, tiny(w.next)...)
	}
	w.seq++
	w.c.must(w.c.write(1, w.seq, vol.BlockNo(start), data))
}

// TestIdentityPagesStayDense: overwriting at random many times over leaves at most a
// little over twice as many identity pages as the live entries need; without slots being
// used again there would be nearly five times as many. The count survives a crash.
func TestIdentityPagesStayDense(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 48<<20)
	s := r.start()
	const blocks = 24 << 10
	mustCreate(t, s, 1, blocks)
	w := &overwriter{c: newClient(t, s), content: make([]uint64, blocks)}
	rng := rand.New(rand.NewPCG(1, 7))
	for at := uint64(0); at < blocks; at += 256 {
		w.write(at, 256)
	}
	worst := 0.0
	rounds := 4
	if brief() {
		rounds = 2
	}
	for i := range uint64(blocks) / 4 * uint64(rounds) {
		w.write(rng.Uint64N(blocks-4), 4)
		if i%512 == 0 {
			st := s.Stats()
			worst = max(worst, float64(st.IdentityPages*64)/blocks)
		}
		if i == blocks/2 {
			r2 := r.crash(devicetest.CrashOptions{Seed: 1})
			mustClose(t, s)
			r = r2
			s = r.start()
			w.c, w.seq = newClient(t, s), s.Volume(1).Meta().Durable.Seq
			if s.Stats().IdentityPages*64 > 2*blocks+128*64 {
				t.Fatalf("%d identity pages after a crash", s.Stats().IdentityPages)
			}
		}
	}
	t.Logf("%d blocks overwritten %d times over: at most %.2f slots in pages per identity", blocks, rounds, worst)
	if worst > 2.2 {
		t.Errorf("%.2f slots in pages per identity", worst)
	}
	mustEqualAs(t, s.Volume(1), w.content, tiny)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestSearchForSparsePagesGoesOn: a search looks at a bounded number of pages, and the next one begins behind them.
func TestSearchForSparsePagesGoesOn(t *testing.T) {
	oneClient(t)
	t.Parallel()
	s := newRig(t, 1, 48<<20).start()
	const blocks = 3 * sparseSteps * format.EntriesPerPage
	mustCreate(t, s, 1, blocks)
	w := &overwriter{c: newClient(t, s), content: make([]uint64, blocks)}
	for at := uint64(0); at < blocks; at += 256 {
		w.write(at, 256)
	}
	for i := range uint64(2) {
		if err := s.bids.findSparse(); err != nil {
			t.Fatal(err)
		}
		if want := (i + 1) * sparseSteps * format.EntriesPerPage; s.bids.allotted.hand != want {
			t.Errorf("search %d ended at slot %d, want %d", i, s.bids.allotted.hand, want)
		}
	}
	mustClose(t, s)
}

// tiny is small without remembering what it made.
func tiny(n uint64) []byte {
	b := make([]byte, dedup.BlockSize)
	for i := range 8 {
		b[i*512] = byte(n >> (8 * i))
	}
	b[4095] = 1
	return b
}

// TestIdentitiesAreNeverGivenTwice: a slot that is used again has another generation, so a cache that is keyed by
// identity cannot take one block for another.
func TestIdentitiesAreNeverGivenTwice(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 24<<20)
	s := r.start()
	const blocks = 4096
	v := mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	rng := rand.New(rand.NewPCG(1, 8))
	given := map[BID]uint64{}
	reused := 0
	for n := uint64(1); n <= 40000; n += 8 {
		start := rng.Uint64N(blocks - 8)
		var data []byte
		for i := range uint64(8) {
			data = append(data, tiny(n+i)...)
		}
		c.must(c.write(1, vol.Seq(n/8+1), vol.BlockNo(start), data))
		rc, err := s.lease(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		err = v.resolve(context.Background(), rc, lookup{first: start, count: 8, have: func(i int, bid BID) bool {
			if was, ok := given[bid]; ok {
				t.Errorf("identity %x of block %d is given again to %d", uint64(bid), was, n+uint64(i))
			}
			given[bid] = n + uint64(i)
			if bid.generation() > 0 {
				reused++
			}
			return true
		}})
		s.letGo(rc)
		s.giveBack(rc)
		if err != nil || t.Failed() {
			t.Fatal(err)
		}
	}
	if reused < 1000 {
		t.Errorf("only %d slots were used again: the test shows nothing", reused)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestIdentitiesStayTogether overwrites single blocks at random, with snapshots that come and go. The identities
// of a leaf of the map are still on few pages: a copy of the leaf has to change all of these pages.
func TestIdentitiesStayTogether(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 64<<20)
	s := r.start()
	const blocks = 16 * format.WordsPerPage
	v := mustCreate(t, s, 1, blocks)
	w := &overwriter{c: newClient(t, s), content: make([]uint64, blocks)}
	rng := rand.New(rand.NewPCG(1, 9))
	for at := uint64(0); at < blocks; at += 256 {
		w.write(at, 256)
	}
	pages := func() (most int) {
		s.mu.RLock()
		defer s.mu.RUnlock()
		for at := uint64(0); at < blocks; at += format.WordsPerPage {
			data, _, _, _ := s.pg.Lookup(v.mapTree, pages.WordShift, at)
			on := map[uint64]bool{}
			for i := range format.WordsPerPage {
				on[BID(format.Word(data, i)).slot()/format.EntriesPerPage] = true
			}
			most = max(most, len(on))
		}
		return most
	}
	for round := range vol.ID(6) {
		for range blocks / 2 {
			w.write(rng.Uint64N(blocks), 1)
		}
		t.Logf("round %d: the identities of a leaf are on up to %d pages", round, pages())
		if round > 1 {
			if err := s.DeleteSnapshot(t.Context(), 100+round-2); err != nil {
				t.Fatal(err)
			}
		}
		w.seq++
		w.c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: w.seq}, Snapshot: 100 + round})
	}
	if n := pages(); n > 64 {
		t.Errorf("the identities of a leaf are on %d pages", n)
	}
	mustEqualAs(t, v, w.content, tiny)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestOnePageForALeaf: blocks that are written to a leaf right after a snapshot, by one operation or by several of one
// batch, get their identities on one new page.
func TestOnePageForALeaf(t *testing.T) {
	r := newRig(t, 1, 24<<20)
	r.withoutFamilies() // else a leaf gets no page of its own before its identities have spread
	s := r.start()
	mustCreate(t, s, 1, format.WordsPerPage)
	c := newClient(t, s)
	w := &overwriter{c: c, content: make([]uint64, format.WordsPerPage)}
	w.write(0, format.WordsPerPage)
	snapshot := func(id vol.ID) int64 {
		w.seq++
		c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: w.seq}, Snapshot: id})
		return s.Stats().IdentityPages
	}
	was := snapshot(2)
	w.write(100, nearMost)
	if n := s.Stats().IdentityPages - was; n != 1 {
		t.Errorf("one write of %d blocks began %d pages", nearMost, n)
	}
	w.write(0, format.WordsPerPage) // no page has room beside what the next snapshot keeps
	was = snapshot(3)
	done := make(chan error, 32)
	for i := range cap(done) {
		w.next++
		w.seq++
		w.content[i] = w.next
		op := c.write(1, w.seq, vol.BlockNo(i), tiny(w.next))
		op.Done = func(_ *Op, err error) { done <- err }
		s.Append(op)
	}
	s.Kick()
	for range cap(done) {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	if n := s.Stats().IdentityPages - was; n > 2 {
		t.Errorf("%d writes of one block began %d pages", cap(done), n)
	}
	mustEqualAs(t, s.Volume(1), w.content, tiny)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestAllotBelowUnreadable: the next identities lie below an unreadable page. A write goes on behind all slots of that
// page, or is refused if that is the top. Neither takes many reads.
func TestAllotBelowUnreadable(t *testing.T) {
	t.Parallel()
	const frontier = 1 << (pages.EntryShift + pages.WordShift) // the first slot below the second child of the top
	for _, top := range []bool{false, true} {
		r := newRig(t, 1, 16<<20)
		var heal func()
		r.cfg.Event = func(e Event) {
			if top && e.Code == "corrupt" {
				heal() // then the write could make the tree higher
			}
		}
		s := r.start()
		mustCreate(t, s, 1, 8)
		c := newClient(t, s)
		s.enter()
		s.bids.allotted.frontier = frontier
		s.leave()
		c.must(c.write(1, 1, 0, pattern(1)))
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		<-s.filled
		s.mu.RLock()
		page := s.identities.Top
		if !top {
			page = uint32(format.Word(s.pg.Data(page), 1))
		}
		at := s.pg.Entry(page).Addr
		s.mu.RUnlock()
		r.spoilPage(s, page)
		heal = sync.OnceFunc(func() { r.spoilAt(s, at) }) // the same bit again
		forgetPages(s)
		if err := c.do(c.write(1, 2, 1, pattern(2))); unreadable(err) != top || !top && err != nil {
			t.Errorf("top %t: the write ends with %v", top, err)
		}
		if n := s.Stats().ChecksumErrors; n > 8 {
			t.Errorf("top %t: the page was read %d times", top, n)
		}
		if heal(); top {
			c.must(c.write(1, 2, 1, pattern(2)))
		}
		mustEqual(t, s.Volume(1), []uint64{1, 2})
		mustClose(t, s)
	}
}
