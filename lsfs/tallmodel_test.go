package lsfs

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// The model of the largest volumes. Their maps have all levels, and blocks only near the borders between the pages of
// each level.

const (
	level1 = format.WordsPerPage // blocks below a page of that level
	level2 = level1 * level1
	level3 = level2 * level1
	// nearBorder is how far from a border blocks are used: more than a leaf.
	nearBorder = level1 + 100
)

var borders = []uint64{0, level1, level2, 2 * level2, level3, level3 + level2, 2 * level3, 5 * level3, VolumeBlocksMax}

// tall is a volume with its annex, or a snapshot.
type tall struct {
	size       uint64
	at         map[uint64]uint64  // content of the mapped blocks
	changed    map[uint64]vol.Seq // by block: the newest operation that gave it other content
	seq, floor vol.Seq            // floor: the version that all chunks have at least
}

func newTall(size uint64) *tall {
	return &tall{size: size, at: map[uint64]uint64{}, changed: map[uint64]vol.Seq{}}
}

// within returns the mapped blocks of [start, end) in order.
func (p *tall) within(start, end uint64) []uint64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.at)), func(no uint64) bool { return no < start || end <= no })
}

func (p *tall) set(no, content uint64) {
	if p.at[no] != content {
		p.changed[no] = p.seq
	}
	if p.at[no] = content; content == 0 {
		delete(p.at, no)
	}
}

func (p *tall) unmap(start, end uint64) {
	for _, no := range p.within(start, end) {
		p.set(no, 0)
	}
}

// become replaces all but the annex by the content of from.
func (p *tall) become(from *tall) *tall {
	p.unmap(0, VolumeBlocksMax)
	for _, no := range from.within(0, from.size) {
		p.set(no, from.at[no])
	}
	p.floor = p.seq
	return p
}

// forest is a store with such volumes and their snapshots, and the model of them.
type forest struct {
	t           *testing.T
	rng         *rand.Rand
	s           *Store
	c           *client
	vols, snaps map[vol.ID]*tall
	last        vol.ID
}

func (f *forest) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *forest) pick(of map[vol.ID]*tall) (vol.ID, *tall) {
	id := pickOf(f.rng, of)
	return id, of[id]
}

// any picks a volume or a snapshot.
func (f *forest) any() (vol.ID, *tall) {
	if len(f.snaps) > 0 && f.rng.IntN(2) == 0 {
		return f.pick(f.snaps)
	}
	return f.pick(f.vols)
}

// near returns a number up to most, near a border or near most.
func (f *forest) near(most uint64) uint64 {
	at := min(borders[f.rng.IntN(len(borders))], most) + f.rng.Uint64N(2*nearBorder)
	return min(max(at, nearBorder)-nearBorder, most)
}

// size is large enough for every clone.
func (f *forest) size() uint64 { return max(f.near(VolumeBlocksMax), 3*level1) }

// place returns the start of count blocks in p, or in its annex if that is allowed.
func (f *forest) place(p *tall, count uint64, annex bool) uint64 {
	if annex && f.rng.IntN(3) == 0 {
		return uint64(AnnexStart) + f.near(AnnexBlocks-count)
	}
	return f.near(p.size - count)
}

func (f *forest) do(id vol.ID, op *Op) {
	f.t.Helper()
	op.Volume, op.ID = id, vol.OpID{Epoch: 1, Seq: f.vols[id].seq}
	f.c.must(op)
}

func (f *forest) write(id vol.ID, p *tall) {
	count := 1 + f.rng.Uint64N(30)
	start := f.place(p, count, false)
	var data []byte
	for i := range count {
		content := f.rng.Uint64N(500)
		p.set(start+i, content)
		data = append(data, small(content)...)
	}
	f.do(id, f.c.write(id, 0, vol.BlockNo(start), data))
}

func (f *forest) unmap(id vol.ID, p *tall) {
	first, size := uint64(0), p.size
	if f.rng.IntN(4) == 0 {
		first, size = uint64(AnnexStart), AnnexBlocks
	}
	a, b := f.near(size-1), f.near(size-1)
	start, count := first+min(a, b), min(max(a, b)-min(a, b)+1, 4*level2)
	p.unmap(start, start+count)
	f.do(id, &Op{Kind: OpUnmap, Start: vol.BlockNo(start), Count: uint32(count)})
}

func (f *forest) clone(id vol.ID, p *tall) {
	source, from := f.any()
	count := level1 + f.rng.Uint64N(2*level1)
	start, origin := f.place(p, count, true), f.place(from, count, f.vols[source] != nil)
	if f.rng.IntN(2) == 0 { // the maps share leaves
		start, origin = start&^(level1-1), origin&^(level1-1)
	}
	was := maps.Clone(from.at)
	for i := range count {
		p.set(start+i, was[origin+i])
	}
	f.do(id, &Op{Kind: OpClone, Start: vol.BlockNo(start), Count: uint32(count), Source: source,
		SourceStart: vol.BlockNo(origin)})
}

// operate makes one operation of a volume's stream.
func (f *forest) operate() {
	id, p := f.pick(f.vols)
	p.seq++
	switch k := f.rng.IntN(20); {
	case k < 2 && len(f.snaps) < 5:
		f.last++
		f.snaps[f.last] = newTall(p.size).become(p)
		f.do(id, &Op{Kind: OpSnapshot, Snapshot: f.last})
	case k < 4 && len(f.snaps) > 0:
		to, x := f.pick(f.snaps)
		p.become(x).size = max(p.size, x.size)
		f.do(id, &Op{Kind: OpRollback, Snapshot: to, Start: vol.BlockNo(p.size)})
		f.must(f.s.Volume(id).Resize(f.t.Context(), p.size))
	case k < 6:
		f.unmap(id, p)
	case k < 11:
		f.clone(id, p)
	default:
		f.write(id, p)
	}
}

// create makes a volume: an empty one, or one that begins as a snapshot.
func (f *forest) create() {
	f.last++
	p := newTall(f.size())
	f.vols[f.last] = p
	if len(f.snaps) == 0 || f.rng.IntN(3) == 0 {
		mustCreate(f.t, f.s, f.last, p.size)
		return
	}
	from, x := f.pick(f.snaps)
	p.seq = 1
	p.become(x).size = max(p.size, x.size)
	_, err := f.s.CreateVolumeFrom(f.t.Context(), f.last, p.size, [16]byte{1}, from)
	f.must(err)
}

// administer creates, resizes or deletes something.
func (f *forest) administer() {
	id, p := f.pick(f.vols)
	switch k := f.rng.IntN(5); {
	case k == 0 && len(f.vols) < 4:
		f.create()
	case k == 1 && len(f.vols) > 1:
		f.must(f.s.DeleteVolume(f.t.Context(), id))
		delete(f.vols, id)
	case k < 4 && len(f.snaps) > 1:
		id, _ = f.pick(f.snaps)
		f.must(f.s.DeleteSnapshot(f.t.Context(), id))
		delete(f.snaps, id)
	default:
		p.size = f.size()
		p.unmap(p.size, VolumeBlocksMax)
		maps.DeleteFunc(p.changed, func(no uint64, _ vol.Seq) bool { return p.size <= no && no < VolumeBlocksMax })
		f.must(f.s.Volume(id).Resize(f.t.Context(), p.size))
	}
}

// mapReader is a volume or a snapshot.
type mapReader interface {
	Extents(ctx context.Context, start, end vol.BlockNo, dst []Extent) ([]Extent, error)
	Read(ctx context.Context, off uint64, dst []byte) error
}

// mustHold compares which blocks of [start, end) are mapped, and their content.
func (f *forest) mustHold(id vol.ID, r mapReader, p *tall, start, end uint64) {
	f.t.Helper()
	var mapped []uint64
	for at := start; at < end; {
		runs, err := r.Extents(f.t.Context(), vol.BlockNo(at), vol.BlockNo(end), make([]Extent, 0, 64))
		f.must(err)
		for _, x := range runs {
			for i := uint64(0); x.Mapped && i < x.Blocks; i++ {
				mapped = append(mapped, at+i)
			}
			at += x.Blocks
		}
	}
	if want := p.within(start, end); !slices.Equal(mapped, want) {
		f.t.Fatalf("%d has the blocks %v, want %v", id, mapped, want)
	}
	got := make([]byte, dedup.BlockSize)
	for _, no := range mapped {
		if f.must(r.Read(f.t.Context(), no*dedup.BlockSize, got)); !bytes.Equal(got, small(p.at[no])) {
			f.t.Fatalf("block %d of %d has other content", no, id)
		}
	}
}

// mustList checks that a resync would find each block that has changed since some operation (Y1).
func (f *forest) mustList(id vol.ID, p *tall) {
	since := p.floor + vol.Seq(f.rng.Uint64N(uint64(p.seq-p.floor)+1))
	chunks, err := f.s.Volume(id).ChangedChunks(f.t.Context(), since)
	f.must(err)
	for no, seq := range p.changed {
		if since < seq && !chunks.Has(uint32(no>>chunkShift)) {
			f.t.Fatalf("operation %d has changed block %d of %d, whose chunk is not listed since %d", seq, no, id, since)
		}
	}
}

// mustLead checks that the differences between two images lead from one to the other, as a backup needs it.
func (f *forest) mustLead() {
	from, a := f.any()
	to, b := f.any()
	got := newTall(b.size).become(a)
	got.unmap(b.size, VolumeBlocksMax)
	for at := uint64(0); at < b.size; {
		runs, _, err := f.s.ChangedRanges(f.t.Context(), from, to, vol.BlockNo(at), make([]Extent, 0, 64))
		f.must(err)
		for _, x := range runs {
			if !x.Same && !x.Mapped {
				got.unmap(at, at+x.Blocks)
			}
			for i := uint64(0); !x.Same && x.Mapped && i < x.Blocks; i++ {
				got.set(at+i, b.at[at+i])
			}
			at += x.Blocks
		}
	}
	if !maps.Equal(got.at, newTall(b.size).become(b).at) {
		f.t.Fatalf("the differences do not lead from %d to %d", from, to)
	}
}

// mustShare checks that a volume equals another image wherever their maps have common leaves.
func (f *forest) mustShare(id vol.ID, p *tall) {
	other, q := f.any()
	unshared, err := f.s.Volume(id).UnsharedChunks(f.t.Context(), other)
	f.must(err)
	for _, blocks := range []map[uint64]uint64{p.at, q.at} {
		for no := range blocks {
			if no < p.size && p.at[no] != q.at[no] && !unshared.Has(uint32(no>>chunkShift)) {
				f.t.Fatalf("block %d differs between %d and %d, and its chunk is not listed", no, id, other)
			}
		}
	}
}

func (f *forest) mustMatch() {
	f.t.Helper()
	for _, id := range slices.Sorted(maps.Keys(f.vols)) {
		v, p := f.s.Volume(id), f.vols[id]
		f.mustHold(id, v, p, 0, p.size)
		f.mustHold(id, v, p, uint64(AnnexStart), annexEnd)
		f.mustList(id, p)
		f.mustShare(id, p)
	}
	for id, p := range f.snaps {
		f.mustHold(id, f.s.Snapshot(id), p, 0, p.size)
	}
	f.mustLead()
	mustCheck(f.t, f.s)
}

// TestTallModel runs random operations on volumes of up to 128 TiB, their annexes and their snapshots, with checkpoints,
// evicted pages, restarts and power cuts.
func TestTallModel(t *testing.T) {
	oneClient(t)
	t.Parallel()
	eachSeed(t, 6, func(t *testing.T, seed uint64) {
		r := newRig(t, seed, 64<<20)
		r.takeFew(seed)
		f := &forest{t: t, rng: rand.New(rand.NewPCG(seed, 31)), vols: map[vol.ID]*tall{}, snaps: map[vol.ID]*tall{}}
		start := func() {
			f.s = r.start()
			f.c = newClient(t, f.s)
		}
		start()
		defer func() { mustClose(t, f.s) }()
		f.create()
		for range 200 {
			switch k := f.rng.IntN(50); {
			case k < 34:
				f.operate()
			case k < 41:
				f.administer()
			case k < 44:
				f.must(f.s.checkpoint())
				displace(f.s)
			case k < 47:
				f.mustLead()
			default:
				if k > 47 {
					r = r.crash(devicetest.CrashOptions{Seed: f.rng.Uint64(), Keep: f.rng.Float64(), Tear: true})
				}
				mustClose(t, f.s)
				start()
				f.mustMatch()
			}
		}
		f.mustMatch()
	})
}
