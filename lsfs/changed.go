package lsfs

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// changedSteps bounds the subtrees that one call of ChangedRanges compares or skips. That takes some milliseconds if
// the differing pages are in RAM.
const changedSteps = 4096

// ChangedRanges lists the differences between from and to, each a volume or a snapshot, as runs of blocks from start
// on, without gaps. Same says that a run has equal content in both. For a run that differs, Mapped says that to has
// data there. If from is 0, it stands for an empty volume: then every mapped block is a change. Blocks behind the end
// of from count as holes. The runs end with to's last block at the latest.
//
// Pages that both maps share are not read, so the cost is that of the changes. The list replaces dst's content, up to
// its capacity. It ends early when dst is full or changedSteps are done; the caller goes on at the returned block,
// which is to's size at the end. Each call makes progress if dst has room for two runs. The list describes one moment
// only if neither side changes meanwhile. ErrNoVolume: one of the two is not here.
func (s *Store) ChangedRanges(ctx context.Context, from, to vol.ID, start vol.BlockNo,
	dst []Extent) ([]Extent, vol.BlockNo, error) {
	dst = dst[:0]
	at := uint64(start)
	for steps := 0; ; {
		if err := s.Failure(); err != nil {
			return dst, vol.BlockNo(at), err
		}
		if err := ctx.Err(); err != nil {
			return dst, vol.BlockNo(at), err
		}
		full := cap(dst) == 0
		s.mu.RLock()
		d, end, err := newDiff(s, from, to)
		if err != nil {
			s.mu.RUnlock()
			return dst, vol.BlockNo(at), err
		}
		for hold := 0; at < end && hold < extentHold && !full && d.missing == 0; hold++ {
			steps++
			next, done := d.compare(at, end)
			if !done {
				break
			}
			for !full && at < next && d.missing == 0 {
				x := d.run(at, next)
				if x.Blocks == 0 {
					break
				}
				if dst, full = addChange(dst, x); !full {
					at += x.Blocks
				}
			}
		}
		s.mu.RUnlock()
		if d.missing != 0 {
			if err := s.pg.Fault(d.missing, false); err != nil {
				return dst, vol.BlockNo(at), err
			}
			continue
		}
		if full || end <= at || changedSteps <= steps {
			return dst, vol.BlockNo(at), nil
		}
	}
}

// UnsharedChunks returns the chunks of the volume that may differ from those of a snapshot, without the annex: the two
// maps have no common leaf for them. It reads no leaf. ErrNoVolume: one of the two is not here.
func (v *Volume) UnsharedChunks(ctx context.Context, snapshot vol.ID) (chunks vol.Chunks, err error) {
	s := v.s
	for at, end := uint64(0), v.size.Load(); at < end; {
		if err := cmp.Or(s.Failure(), ctx.Err()); err != nil {
			return nil, err
		}
		s.mu.RLock()
		d, _, err := newDiff(s, snapshot, v.id)
		for hold := 0; err == nil && at < end && hold < emptyHold; hold++ {
			a, b, next := d.leaves(at, end)
			if d.missing != 0 {
				break
			}
			if a != b {
				chunks.Add(uint32(at>>chunkShift), uint32((next+ChunkBlocks-1)>>chunkShift))
			}
			at = next
		}
		s.mu.RUnlock()
		if d.missing != 0 {
			err = s.pg.Fault(d.missing, false)
		}
		if err != nil {
			return nil, err
		}
	}
	return chunks, nil
}

func addChange(dst []Extent, x Extent) (_ []Extent, full bool) {
	if n := len(dst); n > 0 && dst[n-1].Mapped == x.Mapped && dst[n-1].Same == x.Same {
		dst[n-1].Blocks += x.Blocks
		return dst, false
	}
	if len(dst) == cap(dst) {
		return dst, true
	}
	return append(dst, x), false
}

// diff compares two maps at one instant.
type diff struct {
	s        *Store
	from, to pages.Tree
	fromEnd  uint64
	missing  uint32

	same bool   // compare found the whole span alike
	a, b []byte // if not: the two leaves, nil for a hole
}

// newDiff begins to compare two volumes or snapshots, and returns the size of to. from may be 0. The caller has
// Store.mu while it uses the result.
func newDiff(s *Store, from, to vol.ID) (d diff, end uint64, err error) {
	a, b := s.holderOf(from), s.holderOf(to)
	if b == nil || b.deleting || b.forging || from != 0 && (a == nil || a.deleting || a.forging) {
		return d, 0, fmt.Errorf("changes from %d to %d: %w", from, to, ErrNoVolume)
	}
	if d.s, d.to = s, b.mapTree; a != nil {
		d.from, d.fromEnd = a.mapTree, a.size.Load()
	}
	return d, b.size.Load(), nil
}

// pageAt returns the page of a tree at a level that covers block i, 0 if nothing is mapped there. above says that the
// tree is lower than this level: its top is somewhere below.
func (d *diff) pageAt(t pages.Tree, i uint64, level uint8) (id uint32, above bool) {
	if t.Top == 0 || i>>(pages.WordShift+9*uint(t.Height-1)) != 0 {
		return 0, false
	}
	if t.Height <= level {
		return 0, true
	}
	id = t.Top
	for l := t.Height - 1; l > level; l-- {
		data := d.s.pg.Data(id)
		if data == nil {
			d.missing = id
			return 0, false
		}
		w := format.Word(data, int(i>>(pages.WordShift+9*uint(l-1)))&(format.WordsPerPage-1))
		if w == 0 {
			return 0, false
		}
		id = uint32(w)
	}
	return id, false
}

// leaves returns the leaves of block i in the two maps, and the block up to which they count. If the maps share a page
// on the way there, both are 0 and next is the end of that page's span. The result is void if it sets missing.
func (d *diff) leaves(i, end uint64) (a, b uint32, next uint64) {
	from := d.from
	if d.fromEnd <= i {
		from = pages.Tree{}
	} else {
		end = min(end, d.fromEnd) // behind its end from has holes, even if its map still names blocks
	}
	for level := max(from.Height, d.to.Height, 1); level > 0; {
		level--
		var aboveA, aboveB bool
		if a, aboveA = d.pageAt(from, i, level); d.missing != 0 {
			break
		}
		if b, aboveB = d.pageAt(d.to, i, level); d.missing != 0 {
			break
		}
		if a == b && !aboveA && !aboveB {
			return 0, 0, min(end, pages.NextSpan(i, pages.WordShift+9*uint(level)))
		}
	}
	return a, b, min(end, pages.NextSpan(i, pages.WordShift))
}

// compare finds how far the maps are alike from block i on. If the leaves of i differ, it puts them into a and b.
// done is false when a page is missing.
func (d *diff) compare(i, end uint64) (next uint64, done bool) {
	a, b, next := d.leaves(i, end)
	d.same = a == b
	d.a, d.b = d.leaf(a), d.leaf(b)
	return next, d.missing == 0
}

// leaf returns the content of a leaf; nil for 0, and if this page or an earlier one is missing.
func (d *diff) leaf(id uint32) []byte {
	if id == 0 || d.missing != 0 {
		return nil
	}
	data := d.s.pg.Data(id)
	if data == nil {
		d.missing = id
	}
	return data
}

// run returns the longest run of one kind from block i on and before next. If it sets missing, the run ends before
// the block that needs the page: the identities of a leaf may be on more pages than the RAM holds.
func (d *diff) run(i, next uint64) Extent {
	if d.same {
		return Extent{Blocks: next - i, Same: true}
	}
	var x Extent
	for n := i; n < next; n++ {
		k := int(n) & (format.WordsPerPage - 1)
		var a, b BID
		if d.a != nil {
			a = BID(format.Word(d.a, k))
		}
		if d.b != nil {
			b = BID(format.Word(d.b, k))
		}
		same := a == b || a != 0 && b != 0 && d.equal(a, b)
		if d.missing != 0 {
			break
		}
		y := Extent{Blocks: 1, Same: same, Mapped: !same && b != 0}
		if n == i {
			x = y
		} else if x.Same != y.Same || x.Mapped != y.Mapped {
			break
		} else {
			x.Blocks++
		}
	}
	return x
}

// equal says whether two identities have the same content.
func (d *diff) equal(a, b BID) bool {
	x, _, missing := d.s.entryOf(a)
	if missing == 0 {
		var y []byte
		if y, _, missing = d.s.entryOf(b); missing == 0 {
			return x != nil && y != nil && [32]byte(x[:32]) == [32]byte(y[:32])
		}
	}
	d.missing = missing
	return false
}
