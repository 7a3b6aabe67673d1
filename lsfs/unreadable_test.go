package lsfs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// TestUnreadableDormant: the page of an identity that lived by a pin alone, and went with the power, is
// damaged. Nothing needs it, and the store opens.
func TestUnreadableDormant(t *testing.T) {
	r := newRig(t, 3, 24<<20)
	s := r.start()
	mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 5, pattern(1)))
	_, pinned := c.reduce(pattern(1), true)
	c.must(c.write(1, 2, 5, pattern(2)))
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	_, page, _ := s.entryOf(pinned)
	at := s.pg.Entry(page).Addr
	s.mu.RUnlock()
	r = r.crash(devicetest.CrashOptions{})
	sb := *s.supers.Last()
	s.Unpin(pinned)
	mustClose(t, s)
	r.spoil(&sb, format.Extent{Addr: at, Len: format.PageSize})
	mustClose(t, r.start())
}

// TestUnreadableMetadata damages a page of a volume's map where parity does not help, and has it
// needed by every kind of operation that changes a map. Such an operation is refused before anything is logged, so the
// store goes on, opens again, and the other volumes are whole.
func TestUnreadableMetadata(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	const blocks = 3 * unmapSlice
	trimmed := func(s *Store) error { return errors.Join(s.trimmer.wait(ctx), s.trimmer.why()) }
	for name, do := range map[string]func(c *client) error{
		"write": func(c *client) error { return c.do(c.write(1, 2, 600, pattern(9))) },
		"unmap": func(c *client) error {
			return c.do(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Start: 600, Count: 1})
		},
		"huge unmap": func(c *client) error {
			return c.do(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Start: 100,
				Count: 2 * unmapSlice})
		},
		"clone": func(c *client) error {
			return c.do(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Start: 600, Count: 1, Source: 2,
				SourceStart: 600})
		},
		"resize": func(c *client) error {
			v := c.s.Volume(1)
			return errors.Join(v.Resize(ctx, 100), v.Resize(ctx, blocks))
		},
		"delete": func(c *client) error { return errors.Join(c.s.DeleteVolume(ctx, 1), trimmed(c.s)) },
		"delete snapshot": func(c *client) error {
			c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Snapshot: 7})
			return errors.Join(c.s.DeleteVolume(ctx, 1), c.s.DeleteSnapshot(ctx, 7), trimmed(c.s))
		},
	} {
		r, c := unreadableLeaf(t, blocks)
		s := c.s
		var damage *CorruptError
		if err := do(c); !errors.As(err, &damage) {
			t.Errorf("%s: %v", name, err)
		}
		mustClose(t, s)
		s = r.start()
		want := make([]uint64, blocks)
		want[600] = 5
		mustEqual(t, s.Volume(2), want)
		mustClose(t, s)
	}
}

// unreadableLeaf starts a store with volumes 1 and 2, which have one operation and something in block 600 each. The
// page of the first one's map that leads there is gone.
func unreadableLeaf(t *testing.T, blocks uint64) (*rig, *client) {
	r := newRig(t, 3, 32<<20)
	s := r.start()
	mustCreate(t, s, 1, blocks)
	mustCreate(t, s, 2, blocks)
	c := newClient(t, s)
	c.must(c.write(1, 1, 600, pattern(1)))
	c.must(c.write(2, 1, 600, pattern(5)))
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	leaf, _, _, _ := s.pg.LeafOf(s.volumes[1].mapTree, 600)
	at := s.pg.Entry(leaf).Addr
	s.mu.RUnlock()
	r.spoil(s.supers.Last(), format.Extent{Addr: at, Len: format.PageSize})
	s.enter()
	s.nextRound()
	s.leave()
	evict(s)
	return r, c
}

// TestUnreadableSole: no other good copy is there to take over. An operation that needs the page changes nothing; the
// others of its batch, and all later ones, are stored.
func TestUnreadableSole(t *testing.T) {
	t.Parallel()
	for name, op := range map[string]Op{
		"write":      {Kind: OpWrite, Start: 600, Count: 1},
		"unmap":      {Kind: OpUnmap, Start: 600, Count: 1},
		"huge unmap": {Kind: OpUnmap, Start: 100, Count: 2 * unmapSlice},
		"clone":      {Kind: OpClone, Start: 600, Count: 1, Source: 2, SourceStart: 600},
	} {
		const blocks = 3 * unmapSlice
		r, c := unreadableLeaf(t, blocks)
		if op.Kind == OpWrite {
			op = *c.write(1, 2, 600, pattern(9))
		}
		op.Volume, op.ID, op.Sole = 1, vol.OpID{Epoch: 1, Seq: 2}, true
		op.Done = func(_ *Op, err error) {
			if err != nil || !unreadable(op.Refused) {
				t.Errorf("%s: %v, refused for: %v", name, err, op.Refused)
			}
		}
		c.s.Append(&op)
		c.must(&Op{Kind: OpState, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, State: []byte("later")})
		mustClose(t, c.s)
		s := r.start()
		if m := s.Volume(1).Meta(); string(m.State) != "later" || m.Durable != (vol.OpID{Epoch: 1, Seq: 3}) {
			t.Errorf("%s: after a start the volume is at %v with state %q", name, m.Durable, m.State)
		}
		want := make([]uint64, blocks)
		want[600] = 5
		mustEqual(t, s.Volume(2), want)
		mustClose(t, s)
	}
}

// TestUnreadableMixed: a copy is being filled, and an operation of the resync changes a part of a leaf of its map. The
// leaf, or what the rest of it names, cannot be read. So the resync has to compare everything, after a start too.
func TestUnreadableMixed(t *testing.T) {
	for _, identities := range []bool{false, true} {
		r := newRig(t, 3, 32<<20)
		if identities {
			r.withoutFamilies() // a copy that joins a family would not need them
		}
		s := r.start()
		mustCreate(t, s, 1, 2048)
		c := newClient(t, s)
		c.must(c.write(1, 1, 600, pattern(1)))
		// the next identities are on another page
		c.must(c.write(1, 2, 1536, many(100, 2*format.EntriesPerPage)))
		// a copy of the leaf refers to all that it names
		c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Snapshot: 7})
		m := s.Volume(1).Meta()
		m.Inconsistent, m.SyncFrom = true, vol.OpID{Epoch: 1, Seq: 1}
		if err := errors.Join(s.Volume(1).SetMeta(t.Context(), m), s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		s.mu.RLock()
		page, _, _, _ := s.pg.LeafOf(s.volumes[1].mapTree, 600)
		if identities {
			_, page, _ = s.entryOf(BID(format.Word(s.pg.Data(page), 600%format.WordsPerPage)))
		}
		s.mu.RUnlock()
		r.spoilPage(s, page)
		forgetPages(s)
		c.must(c.write(1, 4, 100, pattern(2)))
		if from := s.Volume(1).Meta().SyncFrom; from != (vol.OpID{Epoch: 1, Seq: 1}) {
			t.Errorf("another leaf was written, and everything is to be compared (%v)", from)
		}
		c.must(c.write(1, 5, 700, pattern(3)))
		for range 2 {
			if m := s.Volume(1).Meta(); !m.Inconsistent || m.SyncFrom != (vol.OpID{}) {
				t.Errorf("identities %t: %+v", identities, m)
			}
			mustClose(t, s)
			s = r.start()
		}
		mustClose(t, s)
	}
}

// spoilPage damages a page of metadata and the parity that could make it again, and nothing else.
func (r *rig) spoilPage(s *Store, id uint32) {
	s.mu.RLock()
	a := s.pg.Entry(id).Addr
	s.mu.RUnlock()
	r.spoilParity(s, a)
	r.spoilAt(s, a)
}

// spoilAt flips a bit at an address.
func (r *rig) spoilAt(s *Store, a format.Addr) {
	d, off := s.segs.Locate(a)
	r.disks[d.Path()].FlipBit(off, 3)
}

// spoilParity damages the parity of the commit that has a page.
func (r *rig) spoilParity(s *Store, a format.Addr) {
	c := commitAt(r.tb, s, a)
	d, off := s.segs.Locate(format.MakeAddr(c.Segment, c.Offset+c.Total-format.PageSize))
	r.disks[d.Path()].FlipBit(off+format.PageSize/2, int64(a>>12)%64)
}

// forgetPages takes all that is clean out of RAM.
func forgetPages(s *Store) {
	s.enter()
	s.nextRound()
	s.leave()
	evict(s)
}

// mustGiveBack deletes all volumes and snapshots, and has a scrub correct the reference counts: then nothing is left.
func mustGiveBack(t *testing.T, s *Store) {
	t.Helper()
	ctx := context.Background()
	for _, n := range s.Snapshots(0) {
		if err := s.DeleteSnapshot(ctx, n.ID()); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range s.Volumes() {
		if err := s.DeleteVolume(ctx, id); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(s.trimmer.wait(ctx), s.trimmer.why()); err != nil {
		t.Fatal(err)
	}
	s.StartScrub(true)
	if err := s.WaitScrub(ctx); err != nil {
		t.Fatal(err)
	}
	if st := s.Scrub(); !st.Reclaim || st.Last.Lost != 0 {
		t.Fatalf("%+v", st)
	}
	mustCheck(t, s)
	if n := s.stored.Load(); n != 0 {
		t.Fatalf("%d blocks are still stored", n)
	}
}

// TestUnreadableShared damages a page that several maps share, while the store runs. Operations go on, those
// that do not need it, and the power goes. The pool opens, with all that can be read as it was,
// and gives everything back.
func TestUnreadableShared(t *testing.T) {
	oneClient(t)
	t.Parallel()
	ctx := context.Background()
	eachSeed(t, 9, func(t *testing.T, seed uint64) {
		r := newRig(t, seed, 24<<20)
		s := r.start()
		w := &world{rng: testRand(seed), vols: map[vol.ID]*plane{}, many: 300}
		c := newClient(t, s)
		var damage *CorruptError
		var snaps []vol.ID
		step := func(damaged bool) {
			id := w.pick()
			p := w.vols[id]
			op, f := w.op(c, id)
			switch k := w.rng.IntN(12); {
			case k < 2:
				w.last++
				op, f = &Op{Kind: OpSnapshot, Volume: id, ID: vol.OpID{Epoch: 1, Seq: p.seq + 1}, Snapshot: w.last},
					func() {}
				snaps = append(snaps, w.last)
			case k == 2 && len(snaps) > 0:
				if err := s.DeleteSnapshot(ctx, snaps[0]); err != nil {
					t.Fatal(err)
				}
				snaps = snaps[1:]
				if err := s.trimmer.wait(ctx); err != nil {
					t.Fatal(err)
				}
				return
			}
			switch err := c.do(op); {
			case err == nil:
				p.seq++
				f()
			case !damaged || !errors.As(err, &damage):
				t.Fatal(err)
			}
		}
		for range 3 {
			w.create(t, s)
		}
		for range 15 {
			step(false)
		}
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		var shared []uint32
		s.mu.RLock()
		for id := uint32(1); id < s.pg.End(); id++ {
			if s.pg.Parents(id) > 1 {
				shared = append(shared, id)
			}
		}
		s.mu.RUnlock()
		if len(shared) == 0 {
			mustClose(t, s)
			return
		}
		r.spoilPage(s, shared[w.rng.IntN(len(shared))])
		forgetPages(s)
		for range 6 {
			step(true)
		}
		r = r.crash(devicetest.CrashOptions{})
		mustClose(t, s)
		s = r.start()
		buf := make([]byte, dedup.BlockSize)
		for id, p := range w.vols {
			for i, n := range p.main {
				if err := s.Volume(id).Read(ctx, uint64(i)*dedup.BlockSize, buf); err != nil &&
					!errors.As(err, &damage) {
					t.Fatal(err)
				} else if err == nil && !slices.Equal(buf, small(n)) {
					t.Fatalf("volume %d block %d is not %d", id, i, n)
				}
			}
		}
		mustClose(t, s)
	}, 23, 39, 55)
}

// TestUnreadableGone damages the leaf of a map that is in RAM. Its blocks are given back or replaced, other
// blocks get their identities, and the power goes: the start does without the leaf.
func TestUnreadableGone(t *testing.T) {
	oneClient(t)
	t.Parallel()
	ctx := context.Background()
	const blocks = 2 * format.WordsPerPage
	for name, do := range map[string]func(c *client) error{
		"unmap": func(c *client) error {
			return c.do(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 17}, Count: blocks})
		},
		"overwrite": func(c *client) error { return c.do(c.write(1, 17, 0, many(5000, blocks))) },
		"clone": func(c *client) error {
			return c.do(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 17}, Count: blocks, Source: 2})
		},
		"delete": func(c *client) error { return c.s.DeleteVolume(ctx, 1) },
		"shrink": func(c *client) error { return c.s.Volume(1).Resize(ctx, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 3, 32<<20)
			s := r.start()
			mustCreate(t, s, 1, blocks)
			mustCreate(t, s, 2, 8*blocks)
			c := newClient(t, s)
			// Each page of identities has some of both.
			const run = 64
			for i := range blocks / run {
				c.must(c.write(1, vol.Seq(1+i), vol.BlockNo(i*run), many(uint64(1+i*run), run)))
				c.must(c.write(2, vol.Seq(1+i), vol.BlockNo(i*run/8), many(uint64(3000+i*run/8), run/8)))
			}
			if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
				t.Fatal(err)
			}
			s.mu.RLock()
			leaf, _, _, _ := s.pg.LeafOf(s.volumes[1].mapTree, 600)
			s.mu.RUnlock()
			r.spoilPage(s, leaf)
			if err := errors.Join(do(c), s.trimmer.wait(ctx), s.trimmer.why()); err != nil {
				t.Fatal(err)
			}
			want := make([]uint64, 8*blocks)
			for i := range want {
				want[i] = uint64(10000 + i)
			}
			for i := range 8 {
				c.must(c.write(2, vol.Seq(17+i), vol.BlockNo(i*blocks), many(want[i*blocks], blocks)))
			}
			r = r.crash(devicetest.CrashOptions{})
			again := r.crash(devicetest.CrashOptions{})
			mustClose(t, s)
			s = again.start()
			mustGiveBack(t, s)
			mustClose(t, s)
			s = r.start()
			buf := make([]byte, dedup.BlockSize)
			for i, n := range want {
				if err := s.Volume(2).Read(ctx, uint64(i)*dedup.BlockSize, buf); err != nil ||
					!slices.Equal(buf, small(n)) {
					t.Fatalf("block %d is not %d: %v", i, n, err)
				}
			}
			mustClose(t, s)
			if _, err := RepairCounters(ctx, r.cfg); err != nil {
				t.Fatal(err)
			}
			if report, err := CheckPool(ctx, r.cfg); err != nil || !report.OK() {
				t.Fatal(report, err)
			}
		})
	}
}

// many is a run of n blocks.
func many(first uint64, n int) (data []byte) {
	for i := range uint64(n) {
		data = append(data, small(first+i)...)
	}
	return data
}

// TestUnreadableIdentities damages pages of identities that have room for more. New blocks get theirs elsewhere.
func TestUnreadableIdentities(t *testing.T) {
	r := newRig(t, 3, 32<<20)
	s := r.start()
	const blocks = 6400
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	seq := vol.Seq(0)
	write := func(at, first, n int) error {
		seq++
		err := c.do(c.write(1, seq, vol.BlockNo(at), many(uint64(first), n)))
		if err != nil {
			seq--
		}
		return err
	}
	for at := 0; at < blocks; at += 64 {
		if err := write(at, 1+at, 64); err != nil {
			t.Fatal(err)
		}
	}
	// A few blocks of each page are left, and the last one is not full.
	for at := 0; at < blocks; at += 64 {
		seq++
		c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: vol.BlockNo(at + 4), Count: 60})
	}
	if err := errors.Join(write(10, 10000, 10), s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	var pages []uint32
	for _, slot := range []uint64{640, 700, 3000, uint64(s.nextBID) - 1} {
		_, page, _ := s.slotEntry(slot&^(format.EntriesPerPage-1) + 1)
		pages = append(pages, page)
	}
	s.mu.RUnlock()
	for _, id := range pages {
		if id != 0 {
			r.spoilPage(s, id)
		}
	}
	forgetPages(s)
	for i := range 100 {
		if err := write(20+i*64, 20000+i*30, 30); err != nil {
			t.Fatalf("write %d: %v", i, err)
		}
	}
	mustClose(t, s)
	mustClose(t, r.start())
}

// TestUnreadableGivenBack: pages of identities cannot be read, and a reference count was too low. Once the volume was
// written anew, or is gone, no map needs them: scrubs find all counts right, and everything is given back.
func TestUnreadableGivenBack(t *testing.T) {
	for _, anew := range []bool{true, false} {
		r := newRig(t, 3, 32<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		const blocks = 2048
		mustCreate(t, s, 1, blocks)
		c := newClient(t, s)
		for i := range 4 {
			c.must(c.write(1, vol.Seq(1+i), vol.BlockNo(i*512), many(uint64(1+i*512), 512)))
		}
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		for _, slot := range []uint64{70, 200, 1500} {
			s.mu.RLock()
			_, page, _ := s.slotEntry(slot)
			s.mu.RUnlock()
			r.spoilPage(s, page)
		}
		forgetPages(s)
		s.doubts.low.Store(true)
		if mustScrub(t, s); s.Scrub().Reclaim {
			t.Fatal("counts that cannot be read were found right")
		}
		want := make([]uint64, blocks)
		if anew {
			for i := range want {
				want[i] = uint64(5000 + i)
			}
			for i := range 8 { // halves of leaves
				c.must(c.write(1, vol.Seq(5+i), vol.BlockNo(i*256), many(want[i*256], 256)))
			}
		} else if err := errors.Join(s.DeleteVolume(t.Context(), 1), s.trimmer.wait(t.Context())); err != nil {
			t.Fatal(err)
		}
		if mustScrub(t, s); !s.Scrub().Reclaim {
			t.Fatalf("no space is given back: %+v", s.Scrub())
		}
		mustScrub(t, s)
		mustCheck(t, s)
		buf := make([]byte, dedup.BlockSize)
		for i := 0; anew && i < blocks; i++ {
			n := want[i]
			if err := s.Volume(1).Read(t.Context(), uint64(i)*dedup.BlockSize, buf); err != nil ||
				!slices.Equal(buf, small(n)) {
				t.Fatalf("block %d is not %d: %v", i, n, err)
			}
		}
		mustGiveBack(t, s)
		mustClose(t, s)
	}
}

// TestUnreadableBatch clones a leaf and overwrites a block of it, or of its source, in one commit. One page of
// the leaf's identities cannot be read. Without families the write takes references to all of them: it is refused, and
// the store goes on. With families it succeeds.
func TestUnreadableBatch(t *testing.T) {
	for i := range 4 {
		to, families := vol.ID(1+i%2), i >= 2
		r := newRig(t, 3, 32<<20)
		if !families {
			r.withoutFamilies()
		}
		s := r.start()
		mustCreate(t, s, 1, format.WordsPerPage)
		mustCreate(t, s, 2, format.WordsPerPage)
		c := newClient(t, s)
		for i := range 8 {
			c.must(c.write(2, vol.Seq(1+i), vol.BlockNo(i*64), many(uint64(1+i*64), 64)))
		}
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		s.mu.RLock()
		_, page, _ := s.entryOf(200)
		s.mu.RUnlock()
		r.spoilPage(s, page)
		forgetPages(s)
		seq := map[vol.ID]vol.Seq{1: 2, 2: 9}[to]
		done := make(chan error, 2)
		for _, op := range []*Op{{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 1}, Count: format.WordsPerPage,
			Source: 2}, c.write(to, seq, 500, many(1000, 1))} {
			op.Done = func(_ *Op, err error) { done <- err }
			s.Append(op)
		}
		s.Kick()
		var damage *CorruptError
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if err := <-done; families && err != nil || !families && !errors.As(err, &damage) || s.Failure() != nil {
			t.Fatalf("%v; %v", err, s.Failure())
		}
		mustClose(t, s)
		mustClose(t, r.start())
	}
}

// TestUnreadableChanged damages a leaf that is in RAM: of a map, of a version tree, of identities. A part of it
// changes, and the power goes: no start can know the rest. The pool opens, what can be read is what was written, the
// copy says that it has to be compared, and once everything was copied anew nothing is wrong.
func TestUnreadableChanged(t *testing.T) {
	oneClient(t)
	t.Parallel()
	ctx := context.Background()
	eachSeed(t, 24, func(t *testing.T, seed uint64) {
		r := newRig(t, seed, 32<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		w := &world{rng: testRand(seed), vols: map[vol.ID]*plane{}, many: 300}
		c := newClient(t, s)
		step := func() {
			id := w.pick()
			op, f := w.op(c, id)
			if w.rng.IntN(8) == 0 {
				w.last++
				op, f = &Op{Kind: OpSnapshot, Volume: id, ID: vol.OpID{Epoch: 1, Seq: w.vols[id].seq + 1},
					Snapshot: w.last}, func() {}
			}
			c.must(op)
			w.vols[id].seq++
			f()
		}
		for range 3 {
			w.create(t, s)
		}
		for range 20 {
			step()
		}
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		// Any leaf that is named from one place or more.
		var leaves []uint32
		s.mu.RLock()
		for _, v := range s.volumes {
			for i := uint64(0); i < v.size.Load(); i += format.WordsPerPage {
				leaf, _, _, _ := s.pg.LeafOf(v.mapTree, i)
				versions, _, _, _ := s.pg.LeafOf(v.versions, i>>chunkShift)
				leaves = append(leaves, leaf, versions)
			}
		}
		for slot := uint64(0); slot < uint64(s.nextBID); slot += format.EntriesPerPage {
			leaf, _, _, _ := s.pg.LeafAt(s.identities, pages.EntryShift, slot)
			leaves = append(leaves, leaf, leaf)
		}
		s.mu.RUnlock()
		leaves = slices.DeleteFunc(leaves, func(id uint32) bool { return id == 0 })
		for range 1 + w.rng.IntN(3) {
			s.mu.RLock()
			id := leaves[w.rng.IntN(len(leaves))]
			a := s.pg.Entry(id).Addr
			s.mu.RUnlock()
			d, off := s.segs.Locate(a)
			r.disks[d.Path()].FlipBit(off, 3) // twice the same page is whole again
			r.spoilParity(s, a)
		}
		for range 10 {
			step()
		}
		r = r.crash(devicetest.CrashOptions{})
		mustClose(t, s)
		r.cfg.ScrubInterval = -1
		s = r.start()
		compared := false
		var damage *CorruptError
		buf := make([]byte, dedup.BlockSize)
		unread := 0
		for id, p := range w.vols {
			for i, n := range p.main {
				if err := s.Volume(id).Read(ctx, uint64(i)*dedup.BlockSize, buf); err != nil &&
					!errors.As(err, &damage) {
					t.Fatal(err)
				} else if err != nil {
					unread++
				} else if !slices.Equal(buf, small(n)) {
					t.Fatalf("volume %d block %d is not %d", id, i, n)
				}
			}
			compared = compared || s.Volume(id).Meta().Inconsistent
		}
		missed := s.loading.missed
		// It opens again, too, with the same.
		r = r.crash(devicetest.CrashOptions{})
		r.cfg.ScrubInterval, r.cfg.ScrubFrom.Recount = -1, s.Scrub().Recount
		mustClose(t, s)
		s = r.start()
		if s.loading.missed {
			t.Error("the next start had to do without metadata, too")
		}
		c = newClient(t, s)
		t.Logf("%d blocks cannot be read, missed %v, compared %v", unread, missed, compared)
		if !compared {
			mustClose(t, s)
			return
		}
		for id, p := range w.vols {
			for at := 0; at < len(p.main); at += 256 {
				var data []byte
				for _, n := range p.main[at:min(at+256, len(p.main))] {
					data = append(data, small(n)...)
				}
				op := c.write(id, p.seq, vol.BlockNo(at), data)
				op.Kind = OpCopy
				c.must(op)
			}
		}
		for _, n := range s.Snapshots(0) {
			if err := s.DeleteSnapshot(ctx, n.ID()); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.trimmer.wait(ctx); err != nil {
			t.Fatal(err)
		}
		for id, p := range w.vols {
			c.must(&Op{Kind: OpUnmap, Volume: id, ID: vol.OpID{Epoch: 1, Seq: p.seq + 1}, Start: AnnexStart,
				Count: annexModelled})
			clear(p.annex)
			p.seq++
		}
		mustScrub(t, s)
		if !s.Scrub().Reclaim {
			t.Errorf("%+v", s.Scrub())
		}
		w.mustMatch(t, s)
		mustClose(t, s)
	})
}

// TestUnreadableOnce: a leaf could not be read, and can again. A change of a part of it keeps the rest, also if the
// change had begun to do without the leaf, and also if a reader brought it back at that moment.
func TestUnreadableOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, unreadableOnce) // no read is slow there, so the pager repeats no error
}

func unreadableOnce(t *testing.T) {
	for name, change := range map[string]func(c *client) *Op{
		"unmap":          func(*client) *Op { return &Op{Kind: OpUnmap, Start: 700, Count: 1} },
		"write of zeros": func(c *client) *Op { return c.write(1, 2, 700, small(0)) },
		"reader": func(c *client) *Op {
			c.s.enter()
			defer c.s.leave()
			leaf, _, _, _ := c.s.pg.LeafOf(c.s.volumes[1].mapTree, 600)
			c.s.gaps.skip(leaf)
			if err := c.s.pg.Fault(leaf, false); err != nil {
				t.Fatal(err)
			}
			return &Op{Kind: OpUnmap, Start: 700, Count: 1}
		},
	} {
		r := newRig(t, 3, 32<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		v := mustCreate(t, s, 1, 1024)
		c := newClient(t, s)
		c.must(c.write(1, 1, 600, pattern(1)))
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		s.mu.RLock()
		leaf, _, _, _ := s.pg.LeafOf(v.mapTree, 600)
		s.mu.RUnlock()
		r.spoilPage(s, leaf)
		forgetPages(s)
		if err := c.do(c.write(1, 2, 700, pattern(2))); !unreadable(err) {
			t.Fatalf("%s: a write to the damaged leaf: %v", name, err)
		}
		r.spoilPage(s, leaf) // the same bits again
		op := change(c)
		op.Volume, op.ID = 1, vol.OpID{Epoch: 1, Seq: 2}
		c.must(op)
		want := make([]uint64, 1024)
		want[600] = 1
		mustEqual(t, v, want)
		mustCheck(t, s)
		mustClose(t, s)
	}
}

// TestUnreadableComesBack has leaves that cannot be read for a while, and then can again, while operations and readers
// go on. Refused operations have no effect at all, and nothing else is lost: at the end every block is there, after a
// loss of power too.
func TestUnreadableComesBack(t *testing.T) {
	oneClient(t)
	t.Parallel()
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		r := newRig(t, seed, 32<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		w := &world{rng: testRand(seed), vols: map[vol.ID]*plane{}, many: 300}
		c := newClient(t, s)
		for range 3 {
			w.create(t, s)
		}
		type flip struct {
			disk *devicetest.Disk
			off  int64
			page [format.PageSize]byte // damaged
		}
		var flips []*flip
		heal := func() {
			var now [format.PageSize]byte
			for _, f := range flips {
				if f.disk.Peek(now[:], f.off); now == f.page { // else something else stands there
					f.disk.FlipBit(f.off, 3)
				}
			}
			flips = nil
		}
		stop := make(chan struct{})
		var readers sync.WaitGroup
		for id := range w.vols {
			v := s.Volume(id)
			readers.Go(func() {
				buf := make([]byte, 64*dedup.BlockSize)
				for off := uint64(0); ; off = (off + 7*uint64(len(buf))) % (1024 * dedup.BlockSize) {
					select {
					case <-stop:
						return
					default:
						_ = v.Read(t.Context(), off, buf)
					}
				}
			})
		}
		var damage *CorruptError
		refused := 0
		for i := range 150 {
			if i%12 == 6 {
				heal()
				if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
					t.Fatal(err)
				}
				s.mu.RLock()
				for range 3 {
					id := 1 + w.rng.Uint32N(s.pg.End()-1)
					if a := s.pg.Entry(id).Addr; a != 0 && !s.pg.Info(id).Dirty {
						d, off := s.segs.Locate(a)
						if slices.ContainsFunc(flips, func(f *flip) bool { return f.off == off }) {
							continue
						}
						f := &flip{disk: r.disks[d.Path()], off: off}
						f.disk.FlipBit(off, 3)
						f.disk.Peek(f.page[:], off)
						flips = append(flips, f)
					}
				}
				s.mu.RUnlock()
				forgetPages(s)
			}
			id := w.pick()
			op, f := w.op(c, id)
			switch err := c.do(op); {
			case err == nil:
				w.vols[id].seq++
				f()
			case !errors.As(err, &damage) || s.Failure() != nil:
				t.Fatal(err)
			default:
				refused++
			}
			if w.rng.IntN(6) == 0 {
				heal()
			}
		}
		heal()
		close(stop)
		readers.Wait()
		again := r.crash(devicetest.CrashOptions{})
		look := func(s *Store) {
			buf := make([]byte, dedup.BlockSize)
			for id, p := range w.vols {
				for i, n := range p.main {
					if err := s.Volume(id).Read(t.Context(), uint64(i)*dedup.BlockSize, buf); err != nil ||
						!slices.Equal(buf, small(n)) {
						t.Fatalf("volume %d block %d is not %d: %v", id, i, n, err)
					}
				}
			}
		}
		awaitReadable(t, s, w)
		look(s)
		mustScrub(t, s)
		mustScrub(t, s)
		look(s)
		mustClose(t, s)
		again.cfg.ScrubInterval = -1
		s = again.start()
		look(s)
		mustClose(t, s)
		t.Logf("%d operations were refused", refused)
	})
}

// awaitReadable waits until no read of a healed disk fails. The pager repeats the error of a slow read for a while, and
// on a busy machine any read may be slow.
func awaitReadable(t *testing.T, s *Store, w *world) {
	t.Helper()
	buf := make([]byte, dedup.BlockSize)
	for id, p := range w.vols {
		for i := range uint64(len(p.main)) {
			eventually(t, "a read of the healed disk", func() bool {
				return !unreadable(s.Volume(id).Read(t.Context(), i*dedup.BlockSize, buf))
			})
		}
	}
}

// TestScrubMendsFromShelf: a leaf is lost on the disk, and has no frame. The scrub stores its condensed form anew.
func TestScrubMendsFromShelf(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	<-x.s.filled
	leaf, _, _, _ := x.s.pg.LeafOf(x.s.Volume(1).mapTree, 0)
	forgetPages(x.s)
	x.mustHold() // misses leaves, so the shelf wants them
	x.spoilPage(x.s, leaf)
	eachPage(x.s, x.s.pg.Shelve)
	x.s.rooms().phases.pages.page(leaf, make([]byte, format.PageSize))
	x.overwrite(0)
	x.powerCut()
	x.mustHold()
}
