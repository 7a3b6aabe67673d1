package lsfs

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// lostModel is what volumes hold: pattern numbers, and of which blocks the content may be lost.
type lostModel struct {
	t       *testing.T
	s       *Store
	c       *client
	content map[vol.ID][]uint64
	lost    map[vol.ID][]bool
	seq     vol.Seq // of volume 1
}

// copyLost stores blocks as a resync does that knows no more than their fingerprints.
func (m *lostModel) copyLost(start, n uint64, rng *rand.Rand) {
	op := &Op{Kind: OpCopy, Volume: 1, ID: vol.OpID{Epoch: 0, Seq: m.seq}, Start: vol.BlockNo(start), Count: uint32(n)}
	for i := range n {
		k := rng.Uint64N(60) + 1
		op.Blocks = append(op.Blocks, dedup.LostBlock(m.c.red.Fingerprint(pattern(k))))
		op.Pinned = append(op.Pinned, 0)
		m.content[1][start+i], m.lost[1][start+i] = k, true
	}
	m.c.must(op)
}

// spoil damages a stored block, has all that stand there given up, and notes where they are mapped.
func (m *lostModel) spoil(r *rig, no uint64) {
	s := m.s
	l, err := s.Volume(1).locate(vol.BlockNo(no), nil)
	if err != nil || l.bid == 0 || dedup.IsLost(l.e.Encoding, int(l.e.Len)) {
		return // of a name nothing is left to be damaged
	}
	d, off := s.segs.Locate(l.e.Addr)
	r.disks[d.Path()].FlipBit(off, 3)
	var list []suspect
	_ = core{s}.eachEntryPage(nil, func(first BID, page []byte) {
		for i := range format.EntriesPerPage {
			if e := format.EntryAt(page, i); format.EntryAddr(e) == l.e.Addr {
				list = append(list, suspect{bid: identityAt(first, i, e)})
				format.ParseEntry(e, &list[len(list)-1].e)
			}
		}
	})
	if err := (core{s}).markDamaged(list...); err != nil {
		m.t.Fatal(err)
	}
	for id := range m.lost {
		v := s.holderOf(id)
		for i := range m.lost[id] {
			x, err := v.locate(vol.BlockNo(i), nil)
			if err != nil {
				m.t.Fatal(err)
			}
			m.lost[id][i] = m.lost[id][i] || x.e.Addr == l.e.Addr && x.bid != 0
		}
	}
}

// verify reads all blocks: a lost one is right or refused, every other one is right, and the fingerprints are those of
// the model. It returns what became of each block.
func (m *lostModel) verify() (state []suspect) {
	m.t.Helper()
	ctx := context.Background()
	buf := make([]byte, dedup.BlockSize)
	for _, id := range []vol.ID{1, 2, 10} {
		v := m.s.holderOf(id)
		for i, n := range m.content[id] {
			l, err := v.locate(vol.BlockNo(i), nil)
			if err != nil {
				m.t.Fatal(err)
			}
			e := format.Entry{Fingerprint: l.e.Fingerprint, Damaged: l.e.Damaged}
			if l.e.Lost() { // a power cut may undo the packing of other blocks: moves are not flushed at once
				e.Encoding = l.e.Encoding
			}
			state = append(state, suspect{e: e})
			if want := fingerprintOf(m.c.red, n); l.e.Fingerprint != want {
				m.t.Fatalf("volume %d block %d has another fingerprint than pattern %d", id, i, n)
			}
			var ce *CorruptError
			switch err = v.Read(ctx, uint64(i)*dedup.BlockSize, buf); {
			case err == nil && dedup.IsLost(l.e.Encoding, int(l.e.Len)):
				m.t.Fatalf("volume %d block %d is read, and nobody has it", id, i)
			case err == nil && n != 0 && !bytes.Equal(buf, pattern(n)) || err == nil && n == 0 && !dedup.IsZero(buf):
				m.t.Fatalf("volume %d block %d is not pattern %d", id, i, n)
			case err != nil && (!errors.As(err, &ce) || !m.lost[id][i] || !l.e.Lost()):
				m.t.Fatalf("volume %d block %d: %v", id, i, err)
			}
		}
	}
	rep, err := m.s.check(ctx, true)
	if err != nil {
		m.t.Fatal(err)
	}
	for _, p := range rep.Problems {
		if p.Kind != FoundLost {
			m.t.Fatal(p)
		}
	}
	return state
}

func fingerprintOf(red *dedup.Reducer, n uint64) (fp dedup.Fingerprint) {
	if n != 0 {
		fp = red.Fingerprint(pattern(n))
	}
	return fp
}

// TestLostModel runs random operations among blocks whose content is lost: damaged here, or
// known by name only. No write refers to them. They move and are shared like all others, no duplicate is merged into
// them, a power cut does not change them, and a donor heals all of them.
func TestLostModel(t *testing.T) {
	oneClient(t)
	t.Parallel()
	eachSeed(t, 6, func(t *testing.T, seed uint64) {
		ctx := context.Background()
		rng := rand.New(rand.NewPCG(seed, 8))
		r := newRig(t, seed, 16<<20, 12<<20)
		if seed%2 == 0 {
			r.cold = &coldStores{}
		}
		r.opts = func(c *Config) {
			c.ScrubInterval = -1
			c.Event = func(e Event) {
				var ce *CorruptError
				if errors.As(e.Err, &ce) && e.Code == "corrupt" && ce.Expected == dedup.LostBlock(ce.Fingerprint).Sum {
					t.Errorf("nothing is wrong with the device: %v", ce)
				}
			}
		}
		r.configure()
		s := r.start()
		const blocks = 600
		m := &lostModel{t: t, s: s, c: newClient(t, s), content: map[vol.ID][]uint64{}, lost: map[vol.ID][]bool{}}
		for _, id := range []vol.ID{1, 2, 10} {
			m.content[id], m.lost[id] = make([]uint64, blocks), make([]bool, blocks)
		}
		mustCreate(t, s, 1, blocks)
		mustCreate(t, s, 2, blocks)
		cloned := vol.Seq(0)
		snapshot := func() {
			if s.Snapshot(10) != nil {
				if err := s.DeleteSnapshot(ctx, 10); err != nil {
					t.Fatal(err)
				}
				if err := s.trimmer.wait(ctx); err != nil {
					t.Fatal(err)
				}
			}
			m.seq++
			m.c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: m.seq}, Snapshot: 10})
			m.content[10], m.lost[10] = slices.Clone(m.content[1]), slices.Clone(m.lost[1])
		}
		snapshot()
		for range 120 {
			n := rng.Uint64N(20) + 1
			start := rng.Uint64N(blocks - n)
			switch k := rng.IntN(20); {
			case k < 9:
				var data []byte
				for i := range n {
					k := rng.Uint64N(60) + 1
					data = append(data, pattern(k)...)
					m.content[1][start+i], m.lost[1][start+i] = k, false
				}
				m.seq++
				m.c.must(m.c.write(1, m.seq, vol.BlockNo(start), data))
			case k < 12:
				m.copyLost(start, n, rng)
			case k == 12:
				m.spoil(r, start)
			case k == 13:
				cloned++
				m.c.must(&Op{Kind: OpClone, Volume: 2, ID: vol.OpID{Epoch: 1, Seq: cloned}, Start: vol.BlockNo(start),
					Count: uint32(n), Source: 1, SourceStart: vol.BlockNo(start)})
				copy(m.content[2][start:start+n], m.content[1][start:])
				copy(m.lost[2][start:start+n], m.lost[1][start:])
			case k == 14:
				snapshot()
			case k == 15:
				if err := s.checkpoint(); err != nil {
					t.Fatal(err)
				}
			case k == 16:
				if err := (core{s}).turnTheLog(); err != nil {
					t.Fatal(err)
				}
				chill(s, 4, rng.IntN(2) == 0)
			case k == 17:
				mustMerge(t, s)
			case k == 18: // a read that finds no donor
				fp := fingerprintOf(m.c.red, m.content[1][start])
				if !m.lost[1][start] {
					continue
				}
				if _, err := s.Volume(1).GiveUp(ctx, vol.BlockNo(start), fp, ForNow); err != nil {
					t.Fatal(err)
				}
			default:
				was := m.verify()
				if rng.IntN(2) == 0 {
					mustClose(t, s)
				} else {
					old := s
					r = r.crash(devicetest.CrashOptions{Seed: seed})
					mustClose(t, old)
				}
				s = r.start()
				m.s, m.c = s, newClient(t, s)
				if now := m.verify(); !slices.Equal(was, now) {
					t.Fatal("a start made something else of the log")
				}
			}
		}
		m.verify()
		if _, err := s.Explain(ctx, true, nil); err != nil {
			t.Fatal(err)
		}
		red := dedup.NewReducer(testKey)
		s.setBlockDonor(func(_ context.Context, fp dedup.Fingerprint, _ []Place) (dedup.Block, error) {
			for n := uint64(1); n <= 60; n++ {
				if red.Fingerprint(pattern(n)) == fp {
					enc, data := red.Encode(make([]byte, 0, dedup.EncodeRoom), pattern(n), true)
					return dedup.Block{Fingerprint: fp, Encoding: enc, Data: data, Sum: dedup.Sum(data)}, nil
				}
			}
			return dedup.Block{}, ErrNotFound
		})
		mustScrub(t, s)
		for id := range m.lost {
			clear(m.lost[id])
		}
		m.verify()
		mustCheck(t, s)
		if lost := s.Scrub().Lost; len(lost) != 0 {
			t.Fatalf("still lost: %v", lost)
		}
		mustClose(t, s)
	})
}

// TestLostBlocks: lost blocks are named, also after a restart, move like others, and are good again a minute after a
// donor has them, or after the device reads well.
func TestLostBlocks(t *testing.T) {
	ctx := context.Background()
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	v := mustCreate(t, s, 1, 100)
	m := &lostModel{t: t, s: s, c: newClient(t, s)}
	m.c.must(m.c.write(1, 1, 0, append(pattern(1), pattern(2)...)))
	op := &Op{Kind: OpCopy, Volume: 1, ID: vol.OpID{Epoch: 0, Seq: 1}, Start: 5, Count: 3, Pinned: make([]BID, 3)}
	for _, n := range []uint64{3, 4, 2} {
		op.Blocks = append(op.Blocks, dedup.LostBlock(m.c.red.Fingerprint(pattern(n))))
	}
	m.c.must(op)
	block := func(no vol.BlockNo) suspect {
		t.Helper()
		l, err := v.locate(no, nil)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	if block(7).bid != block(1).bid {
		t.Error("a block that is here came as lost, and is")
	}
	was := block(5)
	if err := s.rooms().phases.blocks.move(ctx, []suspect{was}); err != nil {
		t.Fatal(err)
	}
	if now := block(5); now.e.Addr == was.e.Addr || !now.e.Lost() {
		t.Error("a lost block does not move, or is not lost any more")
	}
	flip := func() {
		_, off := s.segs.Locate(block(0).e.Addr)
		r.disks["disk0"].FlipBit(off, 9)
	}
	flip()
	if again, err := v.GiveUp(ctx, 0, block(0).e.Fingerprint, ForNow); again || err != nil {
		t.Fatal(again, err)
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	r.cfg.ScrubFrom = s.Scrub().ScrubState
	mustClose(t, s)
	s = r.start()
	v = s.Volume(1)
	if got, want := s.Scrub().Lost, []Place{{1, 0, 1}, {1, 5, 2}}; !slices.Equal(got, want) {
		t.Fatalf("%v are lost, want %v", got, want)
	}
	if s.rooms().scrub.retry(ctx); len(s.Scrub().Lost) != 2 {
		t.Fatalf("healed by nobody: %v", s.Scrub().Lost)
	}
	flip() // back
	s.setBlockDonor(func(_ context.Context, fp dedup.Fingerprint, at []Place) (dedup.Block, error) {
		b, _ := newClient(t, s).reduce(pattern(3), false)
		if b.Fingerprint != fp || !slices.Equal(at, []Place{{1, 5, 1}}) {
			return b, ErrNotFound
		}
		return b, nil
	})
	s.rooms().scrub.retry(ctx)
	if got, want := s.Scrub().Lost, []Place{{1, 6, 1}}; !slices.Equal(got, want) {
		t.Errorf("%v are lost, want %v", got, want)
	}
	m.s, m.c = s, newClient(t, s)
	m.c.must(m.c.write(1, 2, 50, pattern(4))) // the content turns up
	if again, err := v.GiveUp(ctx, 6, block(6).e.Fingerprint, ForNow); !again || err != nil {
		t.Error(again, err)
	}
	want := make([]uint64, 100)
	want[0], want[1], want[5], want[6], want[7], want[50] = 1, 2, 3, 4, 2, 4
	mustEqual(t, v, want)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestLostInSnapshot: a snapshot keeps lost blocks that are overwritten in its volume. They are named there, and
// repaired as soon as another node has them.
func TestLostInSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, 100)
		c := newClient(t, s)
		bringLost := func(seq vol.Seq, no vol.BlockNo, content uint64) {
			c.must(&Op{Kind: OpCopy, Volume: 1, ID: vol.OpID{Seq: seq}, Start: no, Count: 1, Pinned: []BID{0},
				Blocks: []dedup.Block{dedup.LostBlock(c.red.Fingerprint(pattern(content)))}})
		}
		expect := func(want ...Place) {
			t.Helper()
			if time.Sleep(2 * retryEvery); !slices.Equal(s.Scrub().Lost, want) {
				t.Errorf("%v are lost, want %v", s.Scrub().Lost, want)
			}
		}
		c.must(c.write(1, 1, 0, pattern(1)))
		bringLost(1, 5, 5)
		bringLost(1, 6, 6)
		c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Snapshot: 2})
		bringLost(2, 7, 7)
		bringLost(2, 6, 8)
		c.must(c.write(1, 3, 5, pattern(1)))
		c.must(c.write(1, 4, 7, pattern(1)))
		expect(Place{1, 6, 1}, Place{2, 5, 2})
		s.setBlockDonor(byPlaceOnly(func(_ vol.ID, no uint64) []byte { return pattern(no) }))
		expect(Place{1, 6, 1})
		got := make([]byte, 2*dedup.BlockSize)
		if err := s.Snapshot(2).Read(t.Context(), 5*dedup.BlockSize, got); err != nil ||
			!bytes.Equal(got, append(pattern(5), pattern(6)...)) {
			t.Errorf("the snapshot is not repaired: %v", err)
		}
	})
}

// TestGivenUpIsDurable cuts the power right after a block was given up. Its mark, the last commit of the log, stands
// in the segment of the block. A write of the same content that comes later does not refer to it.
func TestGivenUpIsDurable(t *testing.T) {
	ctx := context.Background()
	r := newRig(t, 3, 12<<20)
	s := r.start()
	v := mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 7, noise(1)))
	l, err := v.locate(7, nil)
	if err != nil {
		t.Fatal(err)
	}
	d, off := s.segs.Locate(l.e.Addr)
	r.disks[d.Path()].FlipBit(off, 5)
	if again, err := v.GiveUp(ctx, 7, l.e.Fingerprint, ForNow); again || err != nil {
		t.Fatal(again, err)
	}
	r = r.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	s = r.start()
	<-s.filled
	c = newClient(t, s)
	c.must(c.write(1, 2, 8, noise(1)))
	buf := make([]byte, dedup.BlockSize)
	if err := s.Volume(1).Read(ctx, 8*dedup.BlockSize, buf); err != nil || !bytes.Equal(buf, noise(1)) {
		t.Errorf("what was written after the block was given up: %v", err)
	}
	mustClose(t, s)
}

// TestKnownDamageIsNotShared: a write does not refer to an equal block that a read, scrub or the cleaner has found
// damaged, but stores its content.
func TestKnownDamageIsNotShared(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	r.opts = func(c *Config) { c.ReadAhead, c.ScrubInterval = -1, -1 }
	r.configure()
	s := r.start()
	v := mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, noise(1)))
	if err := (core{s}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
	<-s.filled
	l, err := v.locate(0, nil)
	if err != nil {
		t.Fatal(err)
	}
	d, off := s.segs.Locate(l.e.Addr)
	r.disks[d.Path()].FlipBit(off, 77)
	s.rooms().cleaner.empty(l.e.Addr.Segment(), toClean)
	if n := s.Stats().ChecksumErrors; n != 1 {
		t.Fatalf("%d checksum errors", n)
	}
	c.must(c.write(1, 2, 5, noise(1)))
	buf := make([]byte, dedup.BlockSize)
	if err := v.Read(context.Background(), 5*dedup.BlockSize, buf); err != nil || !bytes.Equal(buf, noise(1)) {
		t.Errorf("written a moment ago: %v", err)
	}
	mustClose(t, s)
}

// TestFillLeavesDamage: a block that was found damaged after a start is not found by writes once the index is filled.
func TestFillLeavesDamage(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	s := r.start()
	mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, slices.Concat(noise(1), noise(2))))
	mustClose(t, s)
	s, err := open(t.Context(), r.cfg) // without goroutines
	if err != nil {
		t.Fatal(err)
	}
	defer s.free()
	l, err := s.Volume(1).locate(0, nil)
	if err != nil {
		t.Fatal(err)
	}
	d, off := s.segs.Locate(l.e.Addr)
	r.disks[d.Path()].FlipBit(off, 77)
	if err := s.Volume(1).Read(t.Context(), 0, make([]byte, dedup.BlockSize)); err == nil {
		t.Fatal("the damage was not found")
	}
	s.fillIndex()
	for i, found := range []bool{false, true} {
		fp := c.red.Fingerprint(noise(uint64(i + 1)))
		if _, ok := s.Pin(&fp); ok != found {
			t.Errorf("block %d is found: %v", i, ok)
		}
	}
}
