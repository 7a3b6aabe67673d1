//go:build simruntime

package replication

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/vol"
)

// model is what the volumes of an ordeal must hold. An actor claims the sectors that it uses, so it alone knows and
// changes their content. Actors may share a block.
type model struct {
	mu      sync.Mutex
	content map[area]*content
	claims  []*claim
	pending map[vol.ID]vol.ID // volumes of snapshots that may have been taken
	next    vol.ID            // of a snapshot
}

// area is a volume, its annex or a snapshot.
type area struct {
	vol   vol.ID
	annex bool
}

// rank puts an annex behind its volume.
func (a area) rank() vol.ID {
	if a.annex {
		return 2*a.vol + 1
	}
	return 2 * a.vol
}

// content is that of an area.
type content struct {
	of      vol.ID // the volume
	data    []byte
	unknown []bool // by sector: a change of it had no answer, and it could not be read afterwards
}

// claim is a range of bytes of an area.
type claim struct {
	area
	off, n int
}

func (c claim) String() string { return fmt.Sprintf("%v at %#x+%#x", c.area, c.off, c.n) }

func newModel() *model {
	return &model{content: map[area]*content{}, pending: map[vol.ID]vol.ID{}, next: 100}
}

func newContent(of vol.ID, size int) *content {
	return &content{of: of, data: make([]byte, size), unknown: make([]bool, size/sectorSize)}
}

// create adds a volume with an empty annex.
func (m *model) create(c *content) {
	m.put(area{c.of, false}, c)
	m.put(area{c.of, true}, newContent(c.of, ordealAnnex))
}

// put sets the content of an area; nil deletes it.
func (m *model) put(a area, c *content) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pending, a.vol)
	if m.content[a] = c; c == nil {
		delete(m.content, a)
	}
}

func (m *model) at(a area) *content {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.content[a]
}

// images yields all areas, in order.
func (m *model) images() iter.Seq2[area, *content] {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := maps.Clone(m.content)
	return func(yield func(area, *content) bool) {
		for _, a := range slices.SortedFunc(maps.Keys(all), func(a, b area) int {
			return cmp.Compare(a.rank(), b.rank())
		}) {
			if !yield(a, all[a]) {
				return
			}
		}
	}
}

func (m *model) volumes() iter.Seq[vol.ID] {
	return func(yield func(vol.ID) bool) {
		for a := range m.images() {
			if a.annex && !yield(a.vol) {
				return
			}
		}
	}
}

func (m *model) snapshots() (ids []vol.ID) {
	for a, c := range m.images() {
		if a.vol != c.of {
			ids = append(ids, a.vol)
		}
	}
	return ids
}

// announce gives out an id: that of a pending snapshot of a volume, or with 0 that of a volume.
func (m *model) announce(of vol.ID) vol.ID {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pending[m.next] = of
	m.next++
	return m.next - 1
}

// known is the cluster's record of snapshots.
func (m *model) known() KnownSnapshots {
	m.mu.Lock()
	defer m.mu.Unlock()
	of := maps.Clone(m.pending)
	for a, c := range m.content {
		of[a.vol] = c.of
	}
	return known(m.next, of)
}

// claim puts ranges in line. Their turn has come when free returns true.
func (m *model) claim(list ...claim) (free func() bool, release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var mine, before []*claim
	for _, c := range list {
		mine = append(mine, &c)
		for _, x := range m.claims {
			if x.area == c.area && x.off < c.off+c.n && c.off < x.off+x.n {
				before = append(before, x)
			}
		}
	}
	m.claims = append(m.claims, mine...)
	return func() bool {
			m.mu.Lock()
			defer m.mu.Unlock()
			return !slices.ContainsFunc(before, func(x *claim) bool { return slices.Contains(m.claims, x) })
		}, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.claims = slices.DeleteFunc(m.claims, func(x *claim) bool { return slices.Contains(mine, x) })
		}
}

// part returns a copy of n bytes at off. Beyond the end they are empty.
func (c *content) part(off, n int) *content {
	p := newContent(c.of, n)
	copy(p.data, c.data[off:])
	copy(p.unknown, c.unknown[off/sectorSize:])
	return p
}

func (c *content) set(off int, p *content) {
	copy(c.data[off:], p.data)
	copy(c.unknown[off/sectorSize:], p.unknown)
}

// differs returns the offset of the first sector from off on that is known and is not what got has, or -1.
func (c *content) differs(off int, got []byte) int {
	for at := 0; at < len(got); at += sectorSize {
		if !c.unknown[(off+at)/sectorSize] && !bytes.Equal(got[at:][:sectorSize], c.data[off+at:][:sectorSize]) {
			return off + at
		}
	}
	return -1
}
