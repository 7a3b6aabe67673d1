package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// household is volume 1, full of different blocks, and its snapshots.
type household struct {
	*testing.T
	r    *rig
	s    *Store
	c    *client
	seq  vol.Seq // of the next operation
	want []uint64
	next uint64 // number of the next new block
}

func newHousehold(t *testing.T, leaves int, version uint32) *household {
	x := &household{T: t, r: newRig(t, 1, 64<<20), want: make([]uint64, leaves*format.WordsPerPage)}
	x.r.opts = func(c *Config) { c.ScrubInterval, c.RootVersion = -1, version }
	x.r.configure()
	x.start()
	mustCreate(t, x.s, 1, uint64(len(x.want)))
	x.seq, x.next = putRun(x.c, 1, 1, 0, 1, len(x.want)), uint64(len(x.want))+1
	for i := range x.want {
		x.want[i] = uint64(i + 1)
	}
	return x
}

func (x *household) start() {
	x.s = x.r.start()
	x.c = newClient(x, x.s)
}

func (x *household) crash() {
	old := x.s
	x.r = x.r.crash(devicetest.CrashOptions{})
	mustClose(x, old)
	x.start()
}

func (x *household) do(op *Op) error {
	op.Volume, op.ID = 1, vol.OpID{Epoch: 1, Seq: x.seq}
	err := x.c.do(op)
	if err == nil {
		x.seq++
	}
	return err
}

func (x *household) must(errs ...error) {
	x.Helper()
	if err := errors.Join(errs...); err != nil {
		x.Fatal(err)
	}
}

func (x *household) snapshot(id vol.ID) { x.must(x.do(&Op{Kind: OpSnapshot, Snapshot: id})) }

func (x *household) delete(id vol.ID) {
	x.must(x.s.DeleteSnapshot(x.Context(), id), x.s.trimmer.wait(x.Context()))
}

// write puts a new block at one place.
func (x *household) write(block int) error {
	err := x.do(x.c.write(1, 0, vol.BlockNo(block), small(x.next)))
	if err == nil {
		x.want[block] = x.next
		x.next++
	}
	return err
}

// writeEach writes the same word of each leaf.
func (x *household) writeEach(word int) {
	for block := word; block < len(x.want); block += format.WordsPerPage {
		x.must(x.write(block))
	}
}

// forget writes two checkpoints, and takes all pages out of RAM.
func (x *household) forget() {
	<-x.s.filled
	x.must(x.s.checkpoint(), x.s.checkpoint())
	forgetPages(x.s)
}

// leaf returns the first leaf of the volume.
func (x *household) leaf() uint32 {
	x.must(x.s.Volume(1).ReadOld(x.Context(), 0, 1))
	x.s.mu.RLock()
	defer x.s.mu.RUnlock()
	leaf, _, _, _ := x.s.pg.LeafOf(x.s.volumes[1].mapTree, 0)
	return leaf
}

func (x *household) mustBeWhole() {
	x.Helper()
	mustEqualAs(x, x.s.Volume(1), x.want, small)
	mustCheck(x, x.s)
}

// TestFamilySavesPages counts the pages that are read and written for each leaf: by its first write after a snapshot,
// and by the deletion of that snapshot.
func TestFamilySavesPages(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const leaves = 32
	for _, version := range []uint32{format.RootOfGroups, format.RootOfFamilies} {
		x := newHousehold(t, leaves, version)
		count := func(what string, readMost, writtenMost int64, work func()) {
			x.forget()
			read, written := x.s.pg.Reads(), x.s.stats.checkpoint.pages.Load()
			work()
			x.must(x.s.checkpoint())
			read, written = (x.s.pg.Reads()-read)/leaves, (x.s.stats.checkpoint.pages.Load()-written)/leaves
			if version == format.RootOfGroups && min(read, written) < 8 ||
				version == format.RootOfFamilies && (readMost < read || writtenMost < written) {
				t.Errorf("root version %d, %s: %d pages read and %d written", version, what, read, written)
			}
		}
		x.snapshot(10)
		count("first writes", 1, 1, func() { x.writeEach(10) })
		if version == format.RootOfFamilies {
			count("second writes", 2, 1, func() { x.writeEach(100) })
		}
		for id := vol.ID(11); id < 13; id++ {
			x.snapshot(id)
			count("first writes behind an elder", 2, 1, func() { x.writeEach(int(id)) })
		}
		count("deleting in the middle", 3, 0, func() { x.delete(11) })
		count("deleting the eldest", 4, 2, func() { x.delete(10) })
		count("deleting the last one", 3, 1, func() { x.delete(12) })
		x.mustBeWhole()
		mustClose(t, x.s)
	}
}

// TestFamiliesNeedTheirRoot: no leaf joins a family before the roots can hold it. A start from an older root replays
// without families, and one from a newer root keeps them, whatever its configuration says.
func TestFamiliesNeedTheirRoot(t *testing.T) {
	t.Parallel()
	x := newHousehold(t, 2, format.RootOfGroups)
	mustHave := func(when string, version uint32, younger int64) {
		t.Helper()
		if v, n := x.s.ckpt.version.Load(), x.s.pg.YoungerPages(); v != version || n != younger {
			t.Fatalf("%s: root version %d and %d younger leaves, want %d and %d", when, v, n, version, younger)
		}
		x.mustBeWhole()
	}
	x.snapshot(10)
	x.must(x.write(0), x.s.checkpoint())
	mustHave("at first", format.RootOfGroups, 0)
	x.s.RaiseRoot(format.RootOfFamilies)
	x.must(x.write(format.WordsPerPage))
	mustHave("raised", format.RootOfFamilies, 1)
	x.crash()
	mustHave("from the older root", format.RootOfGroups, 0)
	x.s.RaiseRoot(format.RootOfFamilies)
	x.snapshot(11)
	x.must(x.write(1), x.s.checkpoint(), x.write(format.WordsPerPage+1))
	x.crash()
	mustHave("from the newer root", format.RootOfFamilies, 2)
	mustClose(t, x.s)
}

// TestFamilyAtBothEnds: an operation begins and ends in the same shared leaf. It copies the leaf at one end, and finds
// it its own at the other. Replay has read the identities for that.
func TestFamilyAtBothEnds(t *testing.T) {
	t.Parallel()
	const from, count = 100, format.WordsPerPage + 100
	for _, kind := range []OpKind{OpWrite, OpUnmap, OpClone} {
		x := newHousehold(t, 2, format.RootOfFamilies)
		mustCreate(t, x.s, 2, 2*format.WordsPerPage)
		x.must(x.do(&Op{Kind: OpClone, Start: format.WordsPerPage, Count: format.WordsPerPage, Source: 1}))
		copy(x.want[format.WordsPerPage:], x.want)
		op := &Op{Kind: kind, Start: from, Count: count}
		switch kind {
		case OpWrite:
			op = x.c.write(1, 0, from, make([]byte, count*dedup.BlockSize))
		case OpClone:
			op.Source = 2
		}
		x.forget()
		x.must(x.do(op))
		clear(x.want[from : from+count])
		x.crash()
		x.mustBeWhole()
		mustClose(t, x.s)
	}
}

// TestFamilyKeepsBlocks: an overwrite frees a block with one reference only if no sibling names it. That is known once
// ReadOld has read the sibling.
func TestFamilyKeepsBlocks(t *testing.T) {
	t.Parallel()
	x := newHousehold(t, 1, format.RootOfFamilies)
	x.snapshot(10)
	x.must(x.write(0))
	v := x.s.Volume(1)
	block, _ := x.c.reduce(small(x.want[0]), false)
	grows := func(at vol.BlockNo) bool { return v.Grows(at, []dedup.Block{block}) }
	x.forget()
	if x.must(v.Fingerprints(t.Context(), 0, make([]dedup.Fingerprint, 2))); !grows(0) || !grows(1) {
		t.Error("a block counts as freed although the elder is not in RAM")
	}
	block.Data = block.Data[:1]
	if x.must(v.ReadOld(t.Context(), 0, 2)); grows(0) || !grows(1) {
		t.Errorf("overwriting grows: %t for the volume's own block, %t for the snapshot's", grows(0), grows(1))
	}
	mustClose(t, x.s)
}

// TestFamilyUnreadableElder: a leaf that only a snapshot has cannot be read. The volume's copy of that leaf is written
// as before, and needs the page only once. Everything comes back when the snapshot is gone.
func TestFamilyUnreadableElder(t *testing.T) {
	t.Parallel()
	x := newHousehold(t, 2, format.RootOfFamilies)
	elder := x.leaf()
	x.snapshot(10)
	x.must(x.write(0))
	x.forget()
	x.r.spoilPage(x.s, elder)
	x.must(x.write(1), x.write(0))
	if n := x.s.pg.YoungerPages(); n != 0 {
		t.Errorf("%d leaves still have an elder", n)
	}
	x.crash()
	mustEqualAs(t, x.s.Volume(1), x.want, small)
	x.delete(10)
	mustScrub(t, x.s)
	x.mustBeWhole()
	if n := x.s.stored.Load(); n != int64(len(x.want)) {
		t.Errorf("%d blocks are stored, want %d", n, len(x.want))
	}
	mustClose(t, x.s)
}

// TestFamilyUnreadableIdentity: a leaf gets into the middle of its family in the same commit in which a resync replaces
// a block whose identity is unreadable. That identity cannot get a reference for the split run. So the leaf leaves, and
// forgets the other blocks of that page.
func TestFamilyUnreadableIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, familyUnreadableIdentity) // no read is slow there, so the pager repeats no error
}

func familyUnreadableIdentity(t *testing.T) {
	x := newHousehold(t, 1, format.RootOfFamilies)
	x.snapshot(10)
	x.must(x.write(0))
	mustCreate(t, x.s, 2, format.WordsPerPage)
	x.c.must(&Op{Kind: OpClone, Volume: 2, ID: vol.OpID{Epoch: 1, Seq: 1}, Count: format.WordsPerPage, Source: 1})
	v := x.s.Volume(1)
	m := v.Meta()
	m.Inconsistent, m.SyncFrom = true, m.Durable
	x.must(v.SetMeta(t.Context(), m))
	x.s.mu.RLock()
	_, page, _ := x.s.entryOf(201)
	x.s.mu.RUnlock()
	ops := []*Op{x.c.write(2, 2, 1, small(1<<20)), x.c.write(1, x.seq, 200, small(0))}
	x.forget()
	x.r.spoilPage(x.s, page)
	x.must(together(x.s, ops))
	if low, from := x.s.doubts.low.Load(), v.Meta().SyncFrom; low || from != (vol.OpID{}) {
		t.Errorf("a count may be too low: %t; the resync compares from %v on", low, from)
	}
	x.r.spoilPage(x.s, page) // the same bits again
	x.want[1] = 1 << 20
	mustEqualAs(t, x.s.Volume(2), x.want, small)
	mustGiveBack(t, x.s)
	mustClose(t, x.s)
}

// TestSplitWithoutIdentity: a run is split, but its identity is unreadable and gets no second reference. From then on
// the store frees nothing until a scrub has counted.
func TestSplitWithoutIdentity(t *testing.T) {
	t.Parallel()
	x := newHousehold(t, 1, format.RootOfFamilies)
	s := x.s
	s.mu.RLock()
	old, _, _ := s.Volume(1).identity(0)
	s.mu.RUnlock()
	sibling := make([]byte, format.PageSize)
	format.PutWord(sibling, 0, uint64(old))
	x.forget()

	s.enter()
	s.mu.Lock()
	_, _, page := s.entryOf(old)
	s.gaps.skip(page)
	s.exchange(kin{pages: [2][]byte{sibling, sibling}}, 0, uint64(old), 0)
	s.mu.Unlock()
	s.gaps.close()
	s.leave()
	if !s.doubts.low.Load() {
		t.Error("the counts are still trusted")
	}
	if mustScrub(t, s); s.doubts.low.Load() {
		t.Error("the counts are in doubt after a scrub")
	}
	mustClose(t, s)
}

// TestFamilyReferencesMax: a leaf leaves its family before it changes, if it is in the middle or its sibling cannot be
// read. That takes room for references.
func TestFamilyReferencesMax(t *testing.T) {
	t.Parallel()
	for _, middle := range []bool{true, false} {
		x := newHousehold(t, 1, format.RootOfFamilies)
		elder := x.leaf()
		x.snapshot(10)
		x.must(x.write(0))
		if middle {
			mustCreate(t, x.s, 2, format.WordsPerPage)
			x.c.must(&Op{Kind: OpClone, Volume: 2, ID: vol.OpID{Epoch: 1, Seq: 1}, Count: format.WordsPerPage, Source: 1})
			x.c.must(x.c.write(2, 2, 1, small(1<<20)))
		} else {
			x.forget()
			x.r.spoilPage(x.s, elder)
		}
		limit := func(n uint32) {
			x.s.enter()
			defer x.s.leave()
			x.s.refsLast = n
		}
		limit(1)
		if err := x.write(2); !errors.Is(err, ErrReferences) {
			t.Errorf("in the middle %t: a write without room for references: %v", middle, err)
		}
		limit(refsLast)
		younger := x.s.pg.YoungerPages()
		x.must(x.write(2))
		if n := x.s.pg.YoungerPages(); n != younger-1 {
			t.Errorf("in the middle %t: %d leaves have an elder, want %d", middle, n, younger-1)
		}
		if !middle {
			x.delete(10)
			mustScrub(t, x.s)
		}
		x.mustBeWhole()
		mustClose(t, x.s)
	}
}

// TestPageOfElders: a page of elders is a page of the directory like any other. The cleaner moves it, and a scrub and a
// start repair it.
func TestPageOfElders(t *testing.T) {
	t.Parallel()
	x := newHousehold(t, 2, format.RootOfFamilies)
	x.snapshot(10)
	x.writeEach(0)
	place := func() format.Addr {
		x.forget()
		x.s.mu.RLock()
		defer x.s.mu.RUnlock()
		return x.s.pg.DirectoryPage(format.FirstElders).Addr
	}
	damage := func(a format.Addr) {
		d, off := x.s.segs.Locate(a)
		x.r.disks[d.Path()].FlipBit(off, 3)
	}
	for _, cause := range []struct {
		name string
		do   func(a format.Addr)
	}{
		{"cleaner", func(a format.Addr) {
			for place() == a && x.s.segs.At(a.Segment()).State() == disks.SegmentOpen {
				x.must(x.write(5))
			}
			cleaner := &x.s.rooms().cleaner
			cleaner.mu.Lock()
			defer cleaner.mu.Unlock()
			cleaner.empty(a.Segment(), toClean)
		}},
		{"scrub", func(a format.Addr) {
			damage(a)
			mustScrub(t, x.s)
		}},
		{"start", func(a format.Addr) {
			damage(a)
			x.crash()
		}},
	} {
		was := place()
		cause.do(was)
		if was == 0 || place() == was || x.s.pg.YoungerPages() != 2 {
			t.Errorf("%s: the page is still at %x, with %d elders", cause.name, was, x.s.pg.YoungerPages())
		}
		x.mustBeWhole()
	}
	mustClose(t, x.s)
}
