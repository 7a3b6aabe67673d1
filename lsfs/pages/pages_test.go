package pages

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// memory is a device for pages that a test keeps in a map.
type memory struct {
	pages map[format.Addr][]byte
	next  format.Addr
	held  int
}

var errNoPage = errors.New("no page there")

func (m *memory) Hold(a format.Addr) bool {
	if m.pages[a] != nil {
		m.held++
	}
	return m.pages[a] != nil
}

func (m *memory) Release(format.Addr) { m.held-- }

func (m *memory) ReadPage(buf []byte, e format.DirEntry) (moved bool, err error) {
	p := m.pages[e.Addr]
	if p == nil || format.Checksum(p) != e.Sum {
		return false, errNoPage
	}
	copy(buf, p)
	return false, nil
}

// Plan leaves the read to fail, so that FaultAll goes on with single reads.
func (m *memory) Plan(*device.Read, format.Addr) {}

func (m *memory) ReadBatch(batch []*device.Read) {
	for _, r := range batch {
		r.Err = errNoPage
	}
}

// append stores pages side by side, as a commit does.
func (m *memory) append(buf []byte, n int) (base format.Addr, sums []uint32) {
	base = m.next
	for i := range n {
		p := slices.Clone(buf[i*format.PageSize:][:format.PageSize])
		m.pages[m.next] = p
		m.next += format.PageSize
		sums = append(sums, format.Checksum(p))
	}
	return base, sums
}

// checkpoint writes a cut. change runs after the cut was taken and after each piece that is written.
func checkpoint(m *memory, c *Cut, change func()) {
	buf := make([]byte, 4*format.PageSize)
	c.Begin()
	change()
	c.Sort()
	for {
		n := len(c.TakePages(buf, 1))
		if n == 0 {
			break
		}
		change()
		n += len(c.TakePages(buf[n*format.PageSize:], 3))
		base, sums := m.append(buf, n)
		change()
		c.PlacePages(base, sums)
	}
	c.End()
	for list := c.TakeDirectory(buf, 4); len(list) > 0; list = c.TakeDirectory(buf, 4) {
		base, sums := m.append(buf, len(list))
		c.PlaceDirectory(base, sums)
	}
}

// load makes a pager of the last checkpoint.
func load(m *memory, c *Cut) (*Pager, error) {
	var root format.Root
	c.Describe(&root)
	c.DescribeEntries(&root)
	pg := New(&sync.RWMutex{}, m, 0)
	for _, d := range pg.Load(&root) {
		pg.LoadDirectory(d.Number, m.pages[d.Addr], false)
	}
	return pg, pg.LoadPages(root.Amendments, func(a format.Addr) bool { return m.pages[a] != nil })
}

// read is the content of a tree of words.
func read(t *testing.T, pg *Pager, tree Tree) map[uint64]uint64 {
	t.Helper()
	all := map[uint64]uint64{}
	for i := uint64(0); i != ^uint64(0); {
		data, _, missing, span := pg.Lookup(tree, WordShift, i)
		if missing != 0 {
			if err := pg.Fault(missing, false); err != nil {
				t.Fatal(err)
			}
			continue
		}
		for k := 0; data != nil && k < format.WordsPerPage; k++ {
			if w := format.Word(data, k); w != 0 {
				all[i>>WordShift<<WordShift+uint64(k)] = w
			}
		}
		i = NextSpan(i, max(span, WordShift))
	}
	return all
}

func mustEqual(t *testing.T, what string, have, want map[uint64]uint64) {
	t.Helper()
	for i, w := range want {
		if have[i] != w {
			t.Fatalf("%s: word %d is %d, want %d", what, i, have[i], w)
		}
	}
	if len(have) != len(want) {
		t.Fatalf("%s: %d words, want %d", what, len(have), len(want))
	}
}

// TestCutIsOneMoment changes a tree at random, also while a checkpoint is written and with pages evicted in
// between, and loads what each checkpoint left: it must be the tree as it was at the cut.
func TestCutIsOneMoment(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 1))
	var mu sync.RWMutex
	m := &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}
	pg := New(&mu, m, 0)
	defer pg.Close()
	needs, c := pg.Needs(), pg.Cut()
	var tree Tree
	want := map[uint64]uint64{}
	change := func() {
		pg.NextRound()
		for id := uint32(1); id < pg.End(); id++ {
			if rng.IntN(2) == 0 {
				pg.Evict(id)
			}
		}
		for range 40 {
			i, w := rng.Uint64N(1<<rng.IntN(22)), rng.Uint64N(3)
			for {
				needs.Reset()
				if needs.Path(tree, WordShift, i); len(needs.Missing) == 0 {
					break
				}
				if err := pg.FaultAll(needs.Missing, true); err != nil {
					t.Fatal(err)
				}
			}
			if old := pg.SetWord(&tree, i, w); old != want[i] {
				t.Fatalf("word %d was %d, want %d", i, old, want[i])
			}
			if want[i] = w; w == 0 {
				delete(want, i)
			}
		}
	}
	for range 15 {
		change()
		at, then := tree, map[uint64]uint64{}
		maps.Copy(then, want)
		checkpoint(m, c, change)
		loaded, err := load(m, c)
		if err != nil {
			t.Fatal(err)
		}
		mustEqual(t, "loaded", read(t, loaded, at), then)
		loaded.Close()
		mustEqual(t, "changed", read(t, pg, tree), want)
	}
	if m.held != 0 || c.Left() != 0 {
		t.Errorf("%d reads hold a segment, %d pages are not written", m.held, c.Left())
	}
}

// TestWalk walks many ways through two trees at once, with some pages missing: each must end as it does alone.
func TestWalk(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 1))
	var mu sync.RWMutex
	m := &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}
	pg := New(&mu, m, 8<<20)
	defer pg.Close()
	trees := [3]Tree{}
	for range 300 {
		pg.SetWord(&trees[0], rng.Uint64N(1<<16), 1)
		pg.SetWord(&trees[1], rng.Uint64N(1<<22), 1)
	}
	checkpoint(m, pg.Cut(), func() {})
	pg.NextRound()
	for id := uint32(1); id < pg.End(); id += 3 {
		pg.Evict(id)
	}
	all, alone := pg.Needs(), pg.Needs()
	for range 50 {
		ways := make([]Way, 10)
		for i := range ways {
			ways[i] = Way{Tree: trees[rng.IntN(3)], Index: rng.Uint64N(1 << 23)}
		}
		all.Reset()
		alone.Reset()
		pg.NextRound()
		all.Walk(ways, WordShift)
		held := pg.Held()
		pg.NextRound()
		for _, w := range ways {
			leaf, _ := alone.Path(w.Tree, WordShift, w.Index)
			if (leaf == 0) != (w.Leaf == nil) || leaf != 0 && &pg.Data(leaf)[0] != &w.Leaf[0] {
				t.Fatalf("index %d of tree %v ends elsewhere", w.Index, w.Tree)
			}
		}
		slices.Sort(all.Missing)
		slices.Sort(alone.Missing)
		if !slices.Equal(all.Missing, alone.Missing) || held > pg.Held() {
			t.Fatalf("missing %v, alone %v; %d pages held, alone %d", all.Missing, alone.Missing, held, pg.Held())
		}
	}
}

// TestSharedTreesStayApart makes a second tree of the first one's pages and changes both.
func TestSharedTreesStayApart(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 1))
	var mu sync.RWMutex
	pg := New(&mu, &memory{}, 0)
	defer pg.Close()
	const annex = 1 << 40
	var trees [2]Tree
	var want [2]map[uint64]uint64
	set := func(k int, i, w uint64) {
		// A leaf that is shared is the caller's to copy: it knows what the words mean.
		pg.Own(&trees[k], i, 0)
		pg.SetWord(&trees[k], i, w)
		if want[k][i] = w; w == 0 {
			delete(want[k], i)
		}
	}
	want[0] = map[uint64]uint64{}
	for range 400 {
		set(0, rng.Uint64N(1<<21), 1+rng.Uint64N(9))
	}
	trees[1], want[1] = pg.ShareMain(trees[0], annex), map[uint64]uint64{}
	maps.Copy(want[1], want[0])
	if pg.SharedPages() != 1 {
		t.Fatalf("%d pages are shared, want the top", pg.SharedPages())
	}
	for range 2000 {
		set(rng.IntN(2), rng.Uint64N(1<<21), rng.Uint64N(2))
	}
	for k := range trees {
		mustEqual(t, "tree", read(t, pg, trees[k]), want[k])
		for i := range want[k] {
			set(k, i, 0)
		}
	}
	if pg.Pages() != 0 || trees != [2]Tree{} {
		t.Errorf("%d pages are left of two empty trees %v", pg.Pages(), trees)
	}
}

// inRuns is a memory that reads several pages at once, and counts the reads.
type inRuns struct {
	*memory
	before func()      // called once, before the next read
	bad    format.Addr // a read that includes it fails
	reads  int
	mu     sync.Mutex
}

func (m *inRuns) Hold(a format.Addr) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.memory.Hold(a)
}

func (m *inRuns) Release(a format.Addr) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.memory.Release(a)
}

func (m *inRuns) Plan(r *device.Read, a format.Addr) { r.Off = int64(a) }

func (m *inRuns) ReadBatch(batch []*device.Read) {
	if f := m.before; f != nil {
		m.before = nil
		f()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range batch {
		m.reads++
		if r.Err = nil; r.Off <= int64(m.bad) && int64(m.bad) < r.Off+int64(len(r.P)) {
			r.Err = errNoPage
		}
		for i := 0; i < len(r.P); i += format.PageSize {
			copy(r.P[i:], m.pages[format.Addr(r.Off+int64(i))])
		}
	}
}

// TestPreload loads a tree of 300 leaves with a few reads. A damaged page is left out, and reported when it is needed.
func TestPreload(t *testing.T) {
	var mu sync.RWMutex
	m := &inRuns{memory: &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}}
	pg := New(&mu, m, 8<<20)
	defer pg.Close()
	c, tree, want := pg.Cut(), Tree{}, map[uint64]uint64{}
	for i := range uint64(300) {
		pg.SetWord(&tree, i<<WordShift, i+1)
		want[i<<WordShift] = i + 1
	}
	checkpoint(m.memory, c, func() {})
	pg.NextRound()
	for id := uint32(1); id < pg.End(); id++ {
		pg.Evict(id)
	}
	if pg.ResidentPages() != 0 {
		t.Fatalf("%d pages are still in RAM", pg.ResidentPages())
	}
	const damaged = 17
	at := pg.Entry(damaged).Addr
	good := m.pages[at]
	m.pages[at] = make([]byte, format.PageSize)
	if pg.Preload(1, 2, func() bool { return m.reads == 0 }); m.reads != 2 || m.held != 0 {
		t.Errorf("ended after one batch of two reads, it has made %d and holds %d segments", m.reads, m.held)
	}
	pg.Preload(1, 4, func() bool { return true })
	if !pg.Missing(damaged) || pg.ResidentPages() != pg.Pages()-1 {
		t.Errorf("%d of %d pages are in RAM, want all but one", pg.ResidentPages(), pg.Pages())
	}
	if m.reads > 10 {
		t.Errorf("it took %d reads", m.reads)
	}
	if err := pg.Fault(damaged, false); !errors.Is(err, errNoPage) {
		t.Errorf("the damaged page: %v", err)
	}
	m.pages[at] = good
	mustEqual(t, "loaded", read(t, pg, tree), want)
	if m.held != 0 {
		t.Errorf("%d reads hold a segment", m.held)
	}
}

// TestPreloadWithinBound loads the pages of several slabs with several readers, as far as the pager may grow.
func TestPreloadWithinBound(t *testing.T) {
	const leaves = 3500
	for _, slabs := range []int{2, 8} {
		var mu sync.RWMutex
		m := &inRuns{memory: &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}}
		pg := New(&mu, m, 4*slabBytes)
		defer pg.Close()
		tree, want := Tree{}, map[uint64]uint64{}
		for i := range uint64(leaves) {
			pg.SetWord(&tree, i<<WordShift, i+1)
			want[i<<WordShift] = i + 1
		}
		checkpoint(m.memory, pg.Cut(), func() {})
		pg.NextRound()
		for id := uint32(1); id < pg.End(); id++ {
			pg.Evict(id)
		}
		pg.frames.free() // as after a start
		pg.frames = frames{}
		pg.SetFrames(slabs * slabFrames)
		pg.Preload(3, 16, func() bool { return true })
		if all := pg.ResidentPages() == pg.Pages(); all != (slabs == 8) || pg.FrameBytes() > int64(slabs)*slabBytes {
			t.Errorf("BOUNDED: %d of %d pages are in %d MiB, with room for %d slabs", pg.ResidentPages(), pg.Pages(),
				pg.FrameBytes()>>20, slabs)
		}
		mustEqual(t, "loaded", read(t, pg, tree), want)
		if m.held != 0 {
			t.Errorf("%d reads hold a segment", m.held)
		}
	}
}

// TestPreloadBesideChanges moves a page while Preload reads it, and evicts it. Its old place still has the old
// content, with the right checksum.
func TestPreloadBesideChanges(t *testing.T) {
	var mu sync.RWMutex
	m := &inRuns{memory: &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}}
	pg := New(&mu, m, 8<<20)
	defer pg.Close()
	c, tree, want := pg.Cut(), Tree{}, map[uint64]uint64{}
	set := func(leaf, word uint64) {
		pg.SetWord(&tree, leaf<<WordShift, word)
		want[leaf<<WordShift] = word
	}
	store := func() {
		checkpoint(m.memory, c, func() {})
		pg.NextRound()
		for id := uint32(1); id < pg.End(); id++ {
			pg.Evict(id)
		}
	}
	for leaf := range uint64(40) {
		set(leaf, 1)
	}
	store()
	pg.Preload(1, 4, func() bool { return false })
	if n := pg.ResidentPages(); n != 0 {
		t.Fatalf("%d pages were read after the end", n)
	}
	m.before = func() {
		read(t, pg, tree)
		set(20, 2)
		store()
	}
	pg.Preload(1, 4, func() bool { return true })
	if n := pg.ResidentPages(); n != pg.Pages()-1 {
		t.Errorf("%d of %d pages are in RAM, want all but the one that moved", n, pg.Pages())
	}
	mustEqual(t, "loaded", read(t, pg, tree), want)
}

// TestRewrite makes a page dirty that is not in RAM. It is read only if the caller's copy is damaged.
func TestRewrite(t *testing.T) {
	for name, damage := range map[string]byte{"intact": 0, "damaged": 1} {
		t.Run(name, func(t *testing.T) {
			var mu sync.RWMutex
			m := &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}
			pg := New(&mu, m, 0)
			defer pg.Close()
			var tree Tree
			pg.SetWord(&tree, 3, 7)
			checkpoint(m, pg.Cut(), func() {})
			pg.NextRound()
			pg.Evict(tree.Top)
			at := pg.Entry(tree.Top).Addr
			stored := slices.Clone(m.pages[at])
			stored[0] ^= damage
			if live, err := pg.Rewrite(tree.Top, at+format.PageSize, stored); live || err != nil || pg.DirtyPages() != 0 {
				t.Fatalf("at another place: live %v, %v, %d dirty pages", live, err, pg.DirtyPages())
			}
			if live, err := pg.Rewrite(tree.Top, at, stored); !live || err != nil || pg.DirtyPages() != 1 {
				t.Fatalf("live %v, %v, %d dirty pages", live, err, pg.DirtyPages())
			}
			if pg.Reads() != int64(damage) {
				t.Errorf("%d reads", pg.Reads())
			}
			mustEqual(t, "rewritten", read(t, pg, tree), map[uint64]uint64{3: 7})
		})
	}
}
