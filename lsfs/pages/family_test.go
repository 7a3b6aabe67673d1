package pages

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// siblingsOf lists the siblings of all pages that have any, as lists of ids say.
func siblingsOf(lists [][]uint32) map[uint32]Siblings {
	all := map[uint32]Siblings{}
	for _, list := range lists {
		padded := slices.Concat([]uint32{0}, list, []uint32{0})
		for i := 0; len(list) > 1 && i < len(list); i++ {
			all[list[i]] = Siblings{Elder: padded[i], Younger: padded[i+2]}
		}
	}
	return all
}

func mustHaveSiblings(t *testing.T, what string, pg *Pager, want map[uint32]Siblings) {
	t.Helper()
	have, younger := map[uint32]Siblings{}, int64(0)
	for id := range pg.End() {
		if s := pg.Siblings(id); s.Any() {
			have[id] = s
		}
		if want[id].Elder != 0 {
			younger++
		}
	}
	if !maps.Equal(have, want) || pg.YoungerPages() != younger {
		t.Fatalf("%s: %d younger pages in %v, want %d in %v", what, pg.YoungerPages(), have, younger, want)
	}
}

// TestFamiliesAreOneMoment lets pages join, leave and go, also while a checkpoint is written. Each checkpoint must have
// the families as they were at its cut.
func TestFamiliesAreOneMoment(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 1))
	m := &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}
	pg := New(&sync.RWMutex{}, m, 0)
	defer pg.Close()
	pg.AllowFamilies()
	lists, c := [][]uint32{{pg.Create(format.WordPage)}}, pg.Cut()
	change := func() {
		n := rng.IntN(len(lists))
		list := lists[n]
		i := rng.IntN(len(list))
		switch k := rng.IntN(5); {
		case k < 3:
			id := pg.Create(format.WordPage)
			pg.Join(list[i], id)
			lists[n] = slices.Insert(list, i+1, id)
		case len(list) == 1:
		case k == 3:
			pg.Drop(list[i])
			lists[n] = slices.Delete(list, i, i+1)
		default:
			pg.Leave(list[i])
			lists = append(lists, []uint32{list[i]})
			lists[n] = slices.Delete(list, i, i+1)
		}
	}
	for round := range 12 {
		if round == 4 { // the next page of elders stays empty
			for range 2 * format.EldersPerPage {
				pg.Create(format.WordPage)
			}
		}
		for range 20 {
			change()
		}
		then := siblingsOf(lists)
		checkpoint(m, c, change)
		loaded, err := load(m, c)
		if err != nil {
			t.Fatal(err)
		}
		mustHaveSiblings(t, "loaded", loaded, then)
		loaded.Close()
		mustHaveSiblings(t, "changed", pg, siblingsOf(lists))
	}
}

// TestImpossibleFamilies: a directory with elders that no pager writes is refused.
func TestImpossibleFamilies(t *testing.T) {
	const identities, none = 4, 5
	for name, elders := range map[string]map[int]uint32{
		"its own elder":        {2: 2},
		"two younger siblings": {2: 1, 3: 1},
		"an elder that is not": {2: none},
		"a page that is not":   {none: 1},
		"far behind all pages": {2: 1 << 31},
		"a page of identities": {2: identities},
	} {
		m := &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}
		pg := New(&sync.RWMutex{}, m, 0)
		pg.AllowFamilies()
		pg.Join(pg.Create(format.WordPage), pg.Create(format.WordPage))
		pg.Create(format.WordPage)
		pg.Create(format.EntryPage)
		c := pg.Cut()
		checkpoint(m, c, func() {})
		var words [format.EldersPerPage]uint32
		for id, elder := range elders {
			words[id] = elder
		}
		format.PutElders(m.pages[pg.DirectoryPage(format.FirstElders).Addr], &words)
		loaded, err := load(m, c)
		if !errors.Is(err, format.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
		loaded.Close()
		pg.Close()
	}
}
