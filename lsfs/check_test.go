package lsfs

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// falsified is a store that tells a checker something wrong. Its fields may be nil.
type falsified struct {
	core
	page    uint32                              // the page to which the next two apply
	content func(page []byte)                   // changes a copy of its content
	place   func(*pages.Info, *format.DirEntry) // changes what RAM and directory say about it
	rest    func(*resting)
	volume  func(*Volume) // changes counters of a copy of the volume
	unread  uint32        // a page that cannot be loaded
}

func (f falsified) loadPage(id uint32, buf []byte) (pages.Info, error) {
	if id == f.unread {
		return pages.Info{}, errors.New("no answer")
	}
	p, err := f.core.loadPage(id, buf)
	if id == f.page && f.content != nil {
		f.content(buf)
	}
	return p, err
}

func (f falsified) placeOf(id uint32) (pages.Info, format.DirEntry) {
	p, e := f.core.placeOf(id)
	if id == f.page && f.place != nil {
		f.place(&p, &e)
	}
	return p, e
}

func (f falsified) holders() []*Volume {
	v := f.Volume(1)
	told := &Volume{id: v.id}
	told.mapTree, told.versions, told.mapped = v.mapTree, v.versions, v.mapped
	told.size.Store(v.size.Load())
	if f.volume != nil {
		f.volume(told)
	}
	return []*Volume{told}
}

func (f falsified) check(t *testing.T) *Report {
	var k *checker
	err := f.atRest(func(st *resting) error {
		if f.rest != nil {
			f.rest(st)
		}
		k = newChecker(f, st)
		k.least = 1 // many windows
		return k.all(t.Context())
	})
	if err != nil {
		t.Fatal(err)
	}
	return k.r
}

// TestCheckFinds: most tests of the store end with a check, so they are only as good as the check. It finds each
// kind of wrong metadata, and gives it the kind whose remedy helps.
func TestCheckFinds(t *testing.T) {
	s := newRig(t, 1, 32<<20).start()
	defer mustClose(t, s)
	v, c, seq := mustCreate(t, s, 1, 5000), newClient(t, s), vol.Seq(0)
	fillNoise(c, &seq, 1024, 1)
	c.must(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Start: 2048, Count: 512, Source: 1})
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	if r := (falsified{core: core{s}}).check(t); !r.OK() {
		t.Fatal(r.Problems)
	}
	s.mu.RLock()
	shared, _, _, _ := s.pg.LeafOf(v.mapTree, 0)
	leaf, _, _, _ := s.pg.LeafOf(v.mapTree, 512)
	entries, _, _, _ := s.pg.LeafAt(s.identities, pages.EntryShift, format.EntriesPerPage)
	top, identities := v.mapTree.Top, s.identities.Top
	s.mu.RUnlock()
	word := func(id uint32, w uint64) falsified {
		return falsified{page: id, content: func(page []byte) { format.PutWord(page, 1, w) }}
	}
	entry := func(change func(*format.Entry)) falsified {
		return falsified{page: entries, content: func(page []byte) {
			var e format.Entry
			format.ParseEntry(format.EntryAt(page, 0), &e)
			change(&e)
			format.PutEntry(format.EntryAt(page, 0), &e)
		}}
	}
	place := func(change func(*pages.Info, *format.DirEntry)) falsified {
		return falsified{page: shared, place: change}
	}
	free := format.MakeAddr(s.segs.Count()-1, format.PageSize)
	for _, x := range []struct {
		store falsified
		kind  FindingKind
		text  string
	}{
		{word(top, 9999), FoundStructure, "names page 9999, which does not exist"},
		{word(top, 0), FoundStructure, "has no parent"}, // after more than ProblemsMax wrong counters
		{word(leaf, 0), FoundStructure, "holds 511, counts 512"},
		{word(leaf, 0), FoundCounter, "counts 1 references, 0 map entries name it"},
		{word(leaf, 1<<30), FoundStructure, "which was never made"},
		{falsified{page: leaf, content: word(leaf, 1<<30).content, rest: func(st *resting) { st.end = 1 << 31 }},
			FoundStructure, "which has no entry"},
		{word(leaf, uint64(unknownBlock)), FoundStructure, "of which nothing is known"},
		{word(identities, 0), FoundStructure, "has no entry but 1 map entries name it"},
		{falsified{page: identities, content: func(page []byte) { format.PutWord(page, 2, uint64(entries)) }},
			FoundStructure, "has more than one parent"},

		{entry(func(e *format.Entry) { e.Addr = 0 }), FoundStructure, "is dead but 1 map entries name it"},
		{entry(func(e *format.Entry) { e.Addr = 0 }), FoundStructure, "other free slots or generations"},
		{entry(func(e *format.Entry) { e.Addr = 1 << 62 }), FoundStructure, "identity 64 stands at"},
		{entry(func(e *format.Entry) { e.Addr = free }), FoundStructure, "live bytes but is in state"},
		{entry(func(e *format.Entry) { e.Addr = free }), FoundCounter, "counts 0 live bytes, holds 4096"},

		{place(func(p *pages.Info, _ *format.DirEntry) { p.Parents++ }), FoundStructure, "has 2 parents, counts 3"},
		{place(func(_ *pages.Info, e *format.DirEntry) { e.Refs++ }), FoundStructure, "its directory entry 3"},
		{place(func(_ *pages.Info, e *format.DirEntry) { e.Addr = 0 }), FoundStructure, "clean but stands nowhere"},
		{place(func(_ *pages.Info, e *format.DirEntry) { e.Addr = 0 }), FoundCounter, "bytes of pages, holds"},
		{place(func(_ *pages.Info, e *format.DirEntry) { e.Sum++ }), FoundDamage, "corrupt page"},
		{falsified{unread: leaf}, FoundDamage, "map of volume 1: no answer"},

		{falsified{rest: func(st *resting) { st.stored++ }}, FoundCounter, "counts 1025 identities, holds 1024"},
		{falsified{rest: func(st *resting) { st.pages = 1 }}, FoundCounter, "counts 1 pages"},
		{falsified{rest: func(st *resting) { st.shared++ }}, FoundCounter, "counts 2 shared pages, holds 1"},
		{falsified{rest: func(st *resting) { st.directory[0].Sum++ }}, FoundDamage, "directory page 0"},

		{falsified{volume: func(v *Volume) { v.mapped++ }}, FoundCounter, "maps 1536 blocks, counts 1537"},
		{falsified{volume: func(v *Volume) { v.annex++ }}, FoundCounter, "maps 0 blocks of its annex, counts 1"},
		{falsified{volume: func(v *Volume) { v.size.Store(2559) }}, FoundStructure, "maps block 2559 behind its end"},
	} {
		x.store.core = core{s}
		r := x.store.check(t)
		meant := func(f Finding) bool { return f.Kind == x.kind && strings.Contains(f.Text, x.text) }
		if !slices.ContainsFunc(r.Problems, meant) {
			t.Errorf("no finding of kind %s says %q: %q", x.kind, x.text, r.Problems[:min(3, len(r.Problems))])
		}
	}
}
