package lsfs

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// A clan is the model of volumes and snapshots whose leaves are copies of each other. They have two leaves, and use
// three words of each. The words name few blocks. So equal words meet in one place all the time, and leaves get empty.
const (
	clanLeaves = 2
	clanWords  = 3
	clanBlocks = clanLeaves * format.WordsPerPage
	// The palette is a volume with the blocks that are written again and again. Each has its identity on a page of its
	// own, so no page is in RAM by chance.
	paletteID      = vol.ID(1)
	paletteColours = 6
)

// clanMap has the numbers of blocks; 0 is a hole.
type clanMap [clanLeaves][clanWords]uint64

type clan struct {
	*testing.T
	rng         *rand.Rand
	r           *rig
	s           *Store
	c           *client
	vols, snaps map[vol.ID]clanMap
	seqs        map[vol.ID]vol.Seq
	last        vol.ID
	unique      uint64 // number of the last block that is not in the palette

	flaky bool // pages count as unreadable until they are read again
	mixed bool // the volumes are being filled, so they may forget blocks on such pages

	doubted bool // the store has said since the last scrub that counts may be too high; a start forgets that
}

func newClan(t *testing.T, seed uint64) *clan {
	x := &clan{T: t, rng: testRand(seed), r: newRig(t, seed, 128<<20), last: paletteID, unique: 1 << 20,
		vols: map[vol.ID]clanMap{}, snaps: map[vol.ID]clanMap{}, seqs: map[vol.ID]vol.Seq{}}
	x.r.opts = func(c *Config) { c.ScrubInterval, c.RootVersion = -1, format.RootOfGroups }
	x.r.configure()
	x.start()
	mustCreate(t, x.s, paletteID, paletteColours*format.EntriesPerPage)
	putRun(x.c, paletteID, 1, 0, 1, paletteColours*format.EntriesPerPage)
	x.last++
	mustCreate(t, x.s, x.last, clanBlocks)
	x.vols[x.last] = clanMap{}
	return x
}

// start opens the pool. Until it has a root with families, it replays without them.
func (x *clan) start() {
	x.s = x.r.start()
	x.s.RaiseRoot(format.RootOfFamilies)
	x.c = newClient(x, x.s)
}

func (x *clan) must(errs ...error) {
	x.Helper()
	if err := errors.Join(errs...); err != nil {
		x.Fatal(err)
	}
}

func (x *clan) pick(m map[vol.ID]clanMap) vol.ID {
	return slices.Sorted(maps.Keys(m))[x.rng.IntN(len(m))]
}

func (x *clan) block() uint64 {
	switch k := x.rng.IntN(8); k {
	case 0, 1:
		return 0
	case 2:
		x.unique++
		return x.unique
	}
	return 1 + x.rng.Uint64N(paletteColours)*format.EntriesPerPage
}

// op makes the next operation of a volume, and applies it to the model.
func (x *clan) op(id vol.ID) *Op {
	x.seqs[id]++
	m, leaf := x.vols[id], x.rng.IntN(clanLeaves)
	defer func() { x.vols[id] = m }()
	first := vol.BlockNo(leaf * format.WordsPerPage)
	op := &Op{Volume: id, ID: vol.OpID{Epoch: 1, Seq: x.seqs[id]}, Start: first, Count: format.WordsPerPage}
	switch k := x.rng.IntN(32); {
	case k < 2: // the last word of the first leaf is a hole
		m[1][0] = x.block()
		return x.c.write(id, op.ID.Seq, format.WordsPerPage-1, slices.Concat(small(0), small(m[1][0])))
	case k < 19:
		word := x.rng.IntN(clanWords)
		m[leaf][word] = x.block()
		return x.c.write(id, op.ID.Seq, first+vol.BlockNo(word), small(m[leaf][word]))
	case k == 19:
		data := make([]byte, format.WordsPerPage*dedup.BlockSize)
		for word := range clanWords {
			m[leaf][word] = x.block()
			copy(data[word*dedup.BlockSize:], small(m[leaf][word]))
		}
		return x.c.write(id, op.ID.Seq, first, data)
	case k < 24:
		op.Kind, m[leaf] = OpUnmap, [clanWords]uint64{}
		if k < 22 {
			op.Count = clanWords
		}
	case k < 27:
		from := x.rng.IntN(clanLeaves)
		op.Kind, op.Source, op.SourceStart = OpClone, x.pick(x.vols), vol.BlockNo(from*format.WordsPerPage)
		if m[leaf] = x.vols[op.Source][from]; k == 26 {
			op.Count = clanWords
		} else if k == 25 && len(x.snaps) > 0 {
			op.Source = x.pick(x.snaps)
			m[leaf] = x.snaps[op.Source][from]
		}
	case k == 27 && len(x.snaps) > 0:
		op.Kind, op.Start, op.Count, op.Snapshot = OpRollback, 0, 0, x.pick(x.snaps)
		m = x.snaps[op.Snapshot]
	default:
		x.last++
		op.Kind, op.Start, op.Count, op.Snapshot = OpSnapshot, 0, 0, x.last
		x.snaps[x.last] = m
	}
	return op
}

// batch commits some operations together, with only those pages in RAM that they ask for.
func (x *clan) batch() {
	x.must(x.s.Volume(paletteID).ReadOld(x.Context(), 0, paletteColours*format.EntriesPerPage)) // equal blocks are found
	for _, id := range slices.Sorted(maps.Keys(x.vols)) {
		if m := x.s.Volume(id).Meta(); x.mixed && !m.Inconsistent {
			m.Inconsistent = true
			x.must(x.s.Volume(id).SetMeta(x.Context(), m))
		}
	}
	var ops []*Op
	for range 1 + x.rng.IntN(8) {
		ops = append(ops, x.op(x.pick(x.vols)))
	}
	x.forget()
	for i := 0; x.mixed && i < len(ops); i++ {
		if ops[i].Kind == OpSnapshot {
			x.must(together(x.s, ops[:i]))
			x.allowSnapshot(ops[i].Volume)
			ops, i = ops[i:], 0
		}
	}
	x.must(together(x.s, ops))
}

// allowSnapshot lets a volume have a snapshot with unknown blocks. The first release made such snapshots.
func (x *clan) allowSnapshot(id vol.ID) {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	x.s.volumes[id].forgotten = nil
}

// forget mostly takes all pages out of RAM. Otherwise the log grows for the next start.
func (x *clan) forget() {
	if x.rng.IntN(4) > 0 {
		x.must(x.s.checkpoint())
	}
	forgetPages(x.s)
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	for id := uint32(1); x.flaky && id < x.s.pg.End(); id++ {
		if x.s.pg.Missing(id) && x.rng.IntN(6) == 0 {
			x.s.pg.MarkUnreadable(id)
		}
	}
}

func (x *clan) step() {
	ctx := x.Context()
	switch k := x.rng.IntN(20); {
	case k < 3 && len(x.snaps) > 0, len(x.snaps) > 4:
		id := x.pick(x.snaps)
		x.forget()
		x.must(x.s.DeleteSnapshot(ctx, id), x.s.trimmer.wait(ctx))
		delete(x.snaps, id)
	case k == 3 && len(x.vols) > 2:
		id := x.pick(x.vols)
		x.must(x.s.DeleteVolume(ctx, id))
		delete(x.vols, id)
	case k < 6 && len(x.snaps) > 0 && len(x.vols) < 4:
		from := x.pick(x.snaps)
		x.last++
		_, err := x.s.CreateVolumeFrom(ctx, x.last, clanBlocks, [16]byte{1}, from)
		x.must(err)
		x.vols[x.last], x.seqs[x.last] = x.snaps[from], 1
	case k == 6:
		old := x.s
		x.r = x.r.crash(devicetest.CrashOptions{Seed: x.rng.Uint64(), Keep: x.rng.Float64(), Tear: true})
		mustClose(x, old)
		x.start()
	case k == 7:
		x.storeTwice()
	case k == 8:
		x.forget()
		x.must(mergePass(ctx, x.s, &mapCatalogue{}))
	default:
		x.batch()
	}
}

// storeTwice makes the index forget a block of the palette, so that there will be something to merge.
func (x *clan) storeTwice() {
	<-x.s.filled
	fp := x.c.red.Fingerprint(small(x.block()))
	unindex(x.s, &fp)
}

func (x *clan) mustHaveContent() {
	x.Helper()
	got := make([]byte, dedup.BlockSize)
	compare := func(id vol.ID, v reading, m clanMap) {
		for leaf, words := range m {
			for word, n := range words {
				err := v.Read(x.Context(), uint64((leaf*format.WordsPerPage+word)*dedup.BlockSize), got)
				if damage := (*CorruptError)(nil); x.mixed && errors.As(err, &damage) && damage.BID == unknownBlock {
					continue
				}
				if err != nil || !bytes.Equal(got, small(n)) {
					x.Fatalf("word %d of leaf %d of %d is not %d: %v", word, leaf, id, n, err)
				}
			}
		}
	}
	for id, m := range x.vols {
		compare(id, x.s.Volume(id), m)
	}
	for id, m := range x.snaps {
		compare(id, x.s.Snapshot(id), m)
	}
}

// counting lists the words that count as references of each identity, by leaf and place.
func (x *clan) counting() map[BID][][2]int {
	all := map[BID][][2]int{}
	seen := &refPass{}
	never := func(context.Context, int, time.Duration) error { return nil }
	x.must(core{x.s}.eachCountedLeaf(x.Context(), never, seen.has, func(_ vol.ID, _ uint64, leaf uint32, data []byte) {
		seen.see(leaf)
		for place := range format.WordsPerPage {
			if b := BID(format.Word(data, place)); b != 0 && b != unknownBlock {
				all[b] = append(all[b], [2]int{int(leaf), place})
			}
		}
	}))
	for _, words := range all {
		slices.SortFunc(words, func(a, b [2]int) int { return slices.Compare(a[:], b[:]) })
	}
	return all
}

// watchedStep is step beside a count of references. That count walks the leaves one after the other. So it has to hear
// of each identity that another word counts than before, even if the sum stays.
func (x *clan) watchedStep() {
	x.must(x.s.trimmer.wait(x.Context()))
	const slots = 1 << 20
	s, before := x.s, x.counting()
	all := &slotWindow{end: lastSlot}
	for first := uint64(0); first < slots; first += format.EntriesPerPage {
		all.firsts = append(all.firsts, first)
	}
	pass := newRefPass(all)
	core{s}.watchRefs(pass)
	x.step()
	x.must(x.s.trimmer.wait(x.Context()))
	core{s}.watchRefs(nil)
	for b, words := range x.counting() {
		if _, untouched := pass.counted(b.slot()); s == x.s && !slices.Equal(words, before[b]) && untouched {
			x.Fatalf("identity %d was counted by %v, and now silently by %v", b, before[b], words)
		}
	}
}

// mustCountEnough checks that no count is too low, and that the store knows if one is too high.
func (x *clan) mustCountEnough() {
	x.Helper()
	x.must(x.s.trimmer.wait(x.Context()))
	x.doubted = x.doubted || x.s.doubts.high.Load()
	for b, words := range x.counting() {
		var e format.Entry
		alive, err := core{x.s}.entry(b, &e, nil)
		if n := uint32(len(words)); err != nil || !alive || e.Refs < n || n < e.Refs && !x.doubted {
			x.Fatalf("identity %d counts %d references, want %d: %v", b, e.Refs, n, err)
		}
	}
	if x.s.doubts.low.Load() {
		x.Fatal("the store fears that a count is too low")
	}
}

// TestFamilyModel: whatever happens to leaves in families, all counts are exact, each change has held the pages that it
// needs, and a scrub agrees.
func TestFamilyModel(t *testing.T) {
	oneClient(t)
	t.Parallel()
	eachSeed(t, 12, func(t *testing.T, seed uint64) {
		x := newClan(t, seed)
		most := int64(0)
		for i := 1; i <= 300; i++ {
			x.watchedStep()
			x.mustHaveContent()
			if r, err := x.s.Check(t.Context()); err != nil || !r.OK() || x.s.doubts.high.Load() {
				t.Fatalf("%v, %v; a count may be too high: %t", r, err, x.s.doubts.high.Load())
			}
			if most = max(most, x.s.pg.YoungerPages()); i%50 == 0 {
				x.forget()
				if last := mustScrub(t, x.s); last.Counters != 0 {
					t.Fatalf("%+v", last)
				}
			}
		}
		if mustGiveBack(t, x.s); most < 4 || x.s.pg.YoungerPages() != 0 {
			t.Errorf("%d leaves had an elder, %d still have", most, x.s.pg.YoungerPages())
		}
		mustClose(t, x.s)
	})
}

// TestFamilyUnreadable: changes go on without siblings and identities that cannot be read. No count gets too low, and a
// scrub finds the ones that are too high.
func TestFamilyUnreadable(t *testing.T) {
	oneClient(t)
	t.Parallel()
	eachSeed(t, 12, func(t *testing.T, seed uint64) {
		x := newClan(t, seed)
		x.flaky, x.mixed = true, seed%2 == 0
		for i := 1; i <= 200; i++ {
			if x.step(); i%10 == 0 {
				x.must(x.s.trimmer.wait(t.Context())) // a scrub leaves out the counts that change beside it
				mustScrub(t, x.s)
				x.doubted = false
			}
			x.mustHaveContent()
			x.mustCountEnough()
		}
		mustGiveBack(t, x.s)
		mustClose(t, x.s)
	})
}
