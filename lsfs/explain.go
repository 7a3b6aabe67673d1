package lsfs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Explanation says what the bytes of a pool are used for.
type Explanation struct {
	// Size is the size of all segments, and the sum of the eleven fields that follow.
	Size      int64
	Volumes   int64 // blocks that some volume maps, each once, as they are stored
	Snapshots int64 // blocks that snapshots map and no volume does
	Leaving   int64 // blocks of deleted volumes and snapshots, which are being freed
	Salvaged  int64 // blocks that a salvage kept and no volume maps; see Store.Salvaged
	Unsettled int64 // blocks that no map names: written during the count, or about to be freed
	Metadata  int64 // pages of maps, identities, directory and root
	Garbage   int64 // dead bytes in used segments
	Returning int64 // former garbage that is free after two checkpoints
	Reserved  int64 // free, but kept for cleaning, checkpoints and the bound of garbage
	Promised  int64 // free, but kept for reserved volumes
	Available int64 // free, for new data

	Usable int64 // the size up to which blocks and metadata may grow
	Live   int64 // their present size, as Room counts it

	// The bytes that volumes map are Deduplicated + Compressed + Volumes.
	Mapped       int64
	Deduplicated int64 // saved by storing equal blocks once, clones included
	Compressed   int64
	// Zeros is the number of bytes of zeros that were written since Open. They take no space.
	Zeros int64

	// Sample is 1 when every block was counted. If it is n, one block of n was counted, and the block counts from
	// Volumes to Unsettled and in List are estimates.
	Sample int
	// List has a share for each volume, and for each deleted volume that still has snapshots, in the order of their
	// ids.
	List []VolumeShare
}

// VolumeShare is what a volume and its snapshots take of a pool, in bytes.
type VolumeShare struct {
	ID        vol.ID
	Deleted   bool  // only its snapshots are left
	Size      int64 // the size that hosts see
	Mapped    int64 // blocks that it maps, its annex included
	Reduced   int64 // the stored bytes of these blocks, each as often as it is mapped
	Stored    int64 // the stored bytes of these blocks, each once
	Snapshots int   // their number
	// Stored bytes that a deletion would free: Own for the volume without its snapshots, SnapshotsOnly for its
	// snapshots alone, Frees for all of them.
	Own           int64
	SnapshotsOnly int64
	Frees         int64
	// FreesMetadata is the size of the metadata pages that the deletion of all of them would free as well.
	FreesMetadata int64
}

// Free is the size of the free segments.
func (e *Explanation) Free() int64 { return e.Reserved + e.Promised + e.Available }

const (
	// explainWindow is the number of identities that are looked at in one walk of the maps: 100 MiB of RAM.
	explainWindow = 16 << 20
	// explainTellEvery is the number of pages between two reports of progress.
	explainTellEvery = 1024
)

// explainStore is what explaining needs of the store.
type explainStore interface {
	entriesAt(i uint64, f func(page []byte, next uint64)) (next uint64, lost uint32, err error)
	identityPageCount() uint64
	identityWindow(low, limit, stride uint64) *slotWindow
	holders() []*Volume
	standing(v *Volume) standing
	ownerWalk() *ownerWalk
	usage() usage
	yield(y *yielding, worked time.Duration, stop <-chan struct{})
}

func explain(ctx context.Context, c explainStore, exact bool, window uint64,
	progress func(float64)) (*Explanation, error) {
	x := newExplainer(c, window, exact, progress)
	defer x.walk.close()
	for low := uint64(0); ; low = x.slots.end {
		if err := x.window(ctx, low); err != nil {
			return nil, err
		}
		if x.stride > 1 || x.slots.end == lastSlot {
			return x.result(), nil
		}
	}
}

// explainer finds out which volumes use which blocks. It keeps the owners and the stored bytes of each identity in a
// window.
type explainer struct {
	core     explainStore
	walk     *ownerWalk
	progress func(float64)
	steps    float64 // pages that were looked at, out of expected
	expected float64

	limit  uint64 // identity pages of a window
	stride uint64 // one identity page in stride is looked at
	slots  *slotWindow
	owners []owners
	lens   []uint16
	met    []uint64 // bitmap: mapped by the volume that is being walked

	groups []VolumeShare
	index  map[vol.ID]int

	// Sums of all windows so far.
	unique                                           int64 // blocks of volumes
	volumes, snapshots, leaving, salvaged, unsettled int64
	identityPages                                    []int64 // by group: pages that only this group uses
	mapped                                           []int64 // by group: words of the volume that were counted
	reduced, stored, own, only, whole                []int64
}

func newExplainer(c explainStore, window uint64, exact bool, progress func(float64)) *explainer {
	x := &explainer{core: c, progress: progress, stride: 1, limit: window / format.EntriesPerPage,
		index: map[vol.ID]int{}, walk: c.ownerWalk()}
	x.expected = float64(x.walk.inUse)
	if windows := max(1, roundUpTo(c.identityPageCount(), x.limit)/x.limit); exact {
		x.expected *= float64(windows)
	} else {
		x.stride = windows
	}
	return x
}

func (x *explainer) step(n float64) {
	was := int(x.steps / explainTellEvery)
	if x.steps += n; x.progress != nil && was != int(x.steps/explainTellEvery) {
		x.progress(min(x.steps/max(x.expected, 1), 1))
	}
}

// group returns the index of a volume's share, and makes the share if there is none.
func (x *explainer) group(id vol.ID) int {
	i, ok := x.index[id]
	if !ok {
		i = len(x.groups)
		x.index[id] = i
		x.groups = append(x.groups, VolumeShare{ID: id, Deleted: true})
		for _, list := range []*[]int64{&x.identityPages, &x.mapped, &x.reduced, &x.stored, &x.own, &x.only, &x.whole} {
			*list = append(*list, 0)
		}
	}
	return i
}

// window looks at one window of identities.
func (x *explainer) window(ctx context.Context, low uint64) error {
	x.slots = x.core.identityWindow(low, x.limit, x.stride)
	if x.slots.unread != nil {
		return x.slots.unread
	}
	n := x.slots.slots()
	x.owners, x.lens, x.met = zeroed(x.owners, n), zeroed(x.lens, n), zeroed(x.met, n/64)
	x.walk.begin()
	if err := x.lengths(ctx); err != nil {
		return err
	}
	holders := x.core.holders()
	slices.SortStableFunc(holders, func(a, b *Volume) int {
		if a.bare == b.bare {
			return 0
		}
		if b.bare {
			return -1 // volumes first: they are walked whole
		}
		return 1
	})
	for _, v := range holders {
		if err := x.holder(ctx, v); err != nil {
			return err
		}
	}
	x.sum()
	return nil
}

// zeroed returns n zero values, in the memory of list if they fit. The runtime cannot interrupt a clear or an append,
// so a long one would stop all goroutines when a garbage collection begins.
func zeroed[T any](list []T, n uint64) []T {
	if uint64(cap(list)) < n {
		return make([]T, n)
	}
	for part := range slices.Chunk(list[:n], 64<<10) {
		clear(part)
	}
	return list[:n]
}

// lengths reads how many stored bytes each identity of the window has.
func (x *explainer) lengths(ctx context.Context) error {
	var y yielding
	for i, first := range x.slots.firsts {
		if err := ctx.Err(); err != nil {
			return err
		}
		began := time.Now()
		_, _, err := x.core.entriesAt(first, func(page []byte, _ uint64) {
			for k := 0; page != nil && k < format.EntriesPerPage; k++ {
				if e := format.EntryAt(page, k); format.EntryAddr(e) != 0 {
					x.lens[i*format.EntriesPerPage+k] = uint16(min(format.EntryShare(e), dedup.BlockSize))
				}
			}
		})
		if err != nil {
			return err
		}
		x.core.yield(&y, time.Since(began), ctx.Done())
		x.step(1)
	}
	return ctx.Err()
}

// holder walks the maps of one volume or snapshot, and the trees that it is about to give back.
func (x *explainer) holder(ctx context.Context, v *Volume) error {
	st := x.core.standing(v)
	mine := ownedByLeaving
	g := -1
	switch {
	case st.leaving:
	case st.of == SalvageVolume:
		mine = ownedBySalvage // it has no owner: its blocks are freed when no volume maps them
	default:
		g = x.group(st.of)
		mine = owners(g+1)<<ownerShift | ownedByVolume
		share := &x.groups[g]
		if st.snapshot {
			mine = owners(g+1)<<ownerShift | ownedBySnapshot
			if x.slots.low == 0 {
				share.Snapshots++
			}
		} else {
			share.Deleted, share.Size, share.Mapped = false, st.size*dedup.BlockSize, st.mapped*dedup.BlockSize
		}
	}
	whole := mine&ownedByVolume != 0
	if whole {
		clear(x.met)
	}
	slots := x.slots.cursor()
	// count counts the words of a leaf.
	count := func(leaf []byte, mine owners, whole bool) {
		x.step(1)
		for i := range format.WordsPerPage {
			w := BID(format.Word(leaf, i))
			if w == 0 {
				continue
			}
			at, ok := slots.number(w.slot())
			if !ok {
				continue
			}
			x.owners[at] = x.owners[at].join(mine)
			if !whole {
				continue
			}
			x.mapped[g]++
			x.reduced[g] += int64(x.lens[at])
			if bit := uint64(1) << (at % 64); x.met[at/64]&bit == 0 {
				x.met[at/64] |= bit
				x.stored[g] += int64(x.lens[at])
			}
		}
	}
	return x.walk.holder(ctx, v, mine, ownedByLeaving, whole,
		func(leaf []byte) { count(leaf, mine, whole) },
		func(leaf []byte) { count(leaf, ownedByLeaving, false) })
}

// sum adds up a window.
func (x *explainer) sum() {
	for first := 0; first < len(x.lens); first += format.EntriesPerPage {
		ends := -1 // the only group that uses the page; -1: none so far
		for i := first; i < min(first+format.EntriesPerPage, len(x.lens)); i++ {
			n, o := int64(x.lens[i]), x.owners[i]
			if n == 0 {
				continue
			}
			switch {
			case o&ownedByVolume != 0:
				x.volumes += n
				x.unique++
			case o&ownedBySnapshot != 0:
				x.snapshots += n
			case o&ownedByLeaving != 0:
				x.leaving += n
			case o&ownedBySalvage != 0:
				x.salvaged += n
			default:
				x.unsettled += n
			}
			g := o.group()
			if g == 0 || g == ownerMany {
				ends = ownerMany
				continue
			}
			x.whole[g-1] += n
			switch {
			case o&ownedByVolume == 0:
				x.only[g-1] += n
			case o&ownedBySnapshot == 0:
				x.own[g-1] += n
			}
			if ends == -1 {
				ends = g
			} else if ends != g {
				ends = ownerMany
			}
		}
		if ends != -1 && ends != ownerMany {
			x.identityPages[ends-1]++
		}
	}
}

// result computes the explanation from the sums and the present levels of the pool.
func (x *explainer) result() *Explanation {
	u := x.core.usage()
	data := u.data
	e := &Explanation{Sample: int(x.stride), Zeros: u.zeros, Size: u.size, Metadata: u.metadata, Returning: u.returning,
		Live: u.charged, Usable: u.usable}
	e.Available = min(u.free, max(0, e.Usable-e.Live))
	e.Reserved = u.free - e.Available
	e.Promised = min(e.Available, u.kept)
	e.Available -= e.Promised
	// The segments of a failed device hold data, but are not part of the size.
	e.Size = max(e.Size, u.free+data+e.Metadata)
	e.Returning = min(e.Returning, e.Size-u.free-data-e.Metadata)
	e.Garbage = e.Size - u.free - data - e.Metadata - e.Returning
	pages := make([]int64, len(x.groups))
	x.walk.pages(func(o owners) {
		if g := o.group(); 0 < g && g <= len(pages) {
			pages[g-1]++
		}
	})

	// Scale the sums to the data of the pool: they may come from a sample, and data was written and freed meanwhile.
	counted := x.volumes + x.snapshots + x.leaving + x.salvaged + x.unsettled
	scale := func(n int64) int64 { return proportion(n, data, counted) }
	e.Snapshots, e.Leaving, e.Salvaged, e.Unsettled = scale(x.snapshots), scale(x.leaving), scale(x.salvaged),
		scale(x.unsettled)
	e.Volumes = data - e.Snapshots - e.Leaving - e.Salvaged - e.Unsettled
	if counted == 0 {
		e.Volumes, e.Unsettled = 0, data
	}
	for g := range x.groups {
		share := x.groups[g]
		if x.stride > 1 {
			blocks := share.Mapped / dedup.BlockSize
			share.Reduced = proportion(x.reduced[g], blocks, x.mapped[g])
			share.Stored = min(scale(x.stored[g]), share.Reduced)
			share.Own, share.SnapshotsOnly, share.Frees = scale(x.own[g]), scale(x.only[g]), scale(x.whole[g])
		} else {
			share.Reduced, share.Stored = x.reduced[g], x.stored[g]
			share.Own, share.SnapshotsOnly, share.Frees = x.own[g], x.only[g], x.whole[g]
		}
		share.FreesMetadata = (pages[g] + x.identityPages[g]*int64(x.stride)) * format.PageSize
		e.Mapped += share.Mapped
		e.List = append(e.List, share)
	}
	slices.SortFunc(e.List, func(a, b VolumeShare) int { return cmp.Compare(a.ID, b.ID) })
	unique := min(scale(x.unique*dedup.BlockSize), e.Mapped)
	// Volumes cannot store more than they mapped when they were counted. The excess was written since.
	excess := max(e.Volumes-unique, 0)
	e.Volumes, e.Unsettled = e.Volumes-excess, e.Unsettled+excess
	e.Deduplicated = e.Mapped - unique
	e.Compressed = unique - e.Volumes
	if x.progress != nil {
		x.progress(1)
	}
	return e
}

// proportion is n * a / b without overflow, n when b is 0.
func proportion(n, a, b int64) int64 {
	if a == b || b == 0 {
		return n
	}
	return int64(float64(n) * (float64(a) / float64(b)))
}
