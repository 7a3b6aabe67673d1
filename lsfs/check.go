package lsfs

import (
	"context"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// Report is what a check found.
type Report struct {
	Volumes, Pages, Identities, Mapped uint64 // counted
	Snapshots                          uint64
	Blocks                             uint64 // stored blocks whose checksum was verified
	// Problems lists what is wrong, at most ProblemsMax findings of each kind; Count is the number of all.
	Problems []Finding
	Count    int

	ofKind map[FindingKind]int
}

// ProblemsMax bounds the list of a Report for each kind apart: many wrong counters must not hide a lost block.
const ProblemsMax = 100

// OK says whether nothing is wrong.
func (r *Report) OK() bool { return r.Count == 0 }

// Finding is one problem: a description with its place, and a kind that determines the remedy.
type Finding struct {
	Kind FindingKind
	Text string
}

func (f Finding) String() string { return f.Text }

// FindingKind is the kind of a problem, as far as the remedy depends on it.
type FindingKind string

const (
	// FoundCounter: a counter disagrees with the maps. No data is wrong.
	FoundCounter FindingKind = "counter"
	// FoundDamage: bytes on a device are not what was written there.
	FoundDamage FindingKind = "damage"
	// FoundLost: the content of a block was lost before, and no node had it.
	FoundLost FindingKind = "lost"
	// FoundStructure: intact metadata contradicts itself.
	FoundStructure FindingKind = "structure"
)

// Remedy says what to do about a finding.
func (k FindingKind) Remedy() string {
	switch k {
	case FoundCounter:
		return "twinsan store check --repair-counters, or start the node: its scrub corrects all but the mapped " +
			"blocks of volumes"
	case FoundDamage:
		return "start the node, then: twinsan scrub start --full-speed; it is repaired from the other nodes"
	case FoundLost:
		return "start the node; twinsan status names the blocks: restore their data"
	}
	return "leave the devices as they are, and rebuild this node's replicas from the other nodes"
}

// add records a finding of kind structure, counter and damage one of the kind in their name.
func (r *Report) add(text string, args ...any)     { r.find(FoundStructure, text, args) }
func (r *Report) counter(text string, args ...any) { r.find(FoundCounter, text, args) }
func (r *Report) damage(text string, args ...any)  { r.find(FoundDamage, text, args) }

func (r *Report) find(kind FindingKind, text string, args []any) {
	r.Count++
	if r.ofKind[kind]++; r.ofKind[kind] <= ProblemsMax {
		r.Problems = append(r.Problems, Finding{kind, fmt.Sprintf(text, args...)})
	}
}

// Check walks all maps and verifies the references of each identity (REFS), the live bytes of each segment, and that
// no free segment has any (LIVE). It also verifies each page, with its checksum on the device and its number of
// parents, and the counters of volumes and snapshots. Operations wait meanwhile. An error means that the walk itself
// failed, for example because ctx ended; the problems of the pool are in the report.
func (s *Store) Check(ctx context.Context) (*Report, error) { return s.check(ctx, false) }

// CheckPool checks a pool that no process serves, as Check does, and also the checksum of every stored block. It
// replays the log in memory and writes nothing.
func CheckPool(ctx context.Context, c Config) (*Report, error) {
	s, err := open(ctx, readOnly(c))
	if err != nil {
		return nil, err
	}
	defer s.free()
	return s.check(ctx, true)
}

func (s *Store) check(ctx context.Context, blocks bool) (r *Report, err error) {
	err = core{s}.atRest(func(st *resting) error {
		k := newChecker(core{s}, st)
		if blocks {
			k.prover, k.list = newProver(s.segs, s.reads, s.cfg.Key, s.news.Logger), make([]suspect, 0, 512)
			defer k.prover.close()
		}
		r = k.r
		return k.all(ctx)
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// checkStore is what a check needs of a store at rest. Reads continue during the check and bring pages into RAM.
type checkStore interface {
	pageOf(id uint64) (p pages.Info, ok bool)
	loadPage(id uint32, buf []byte) (pages.Info, error)
	placeOf(id uint32) (pages.Info, format.DirEntry)
	readPage(buf []byte, e format.DirEntry) error
	agrees(id uint32, stored []byte) bool
	holders() []*Volume
	identityPageCount() uint64
	identityWindow(low, limit, stride uint64) *slotWindow
}

// checker walks all trees of a store at rest and counts again everything that the store counts.
type checker struct {
	core    checkStore
	st      *resting
	r       *Report
	parents []uint32          // of each page
	seen    []uint64          // bitmap of shared pages that this walk has met
	under   map[uint32]uint64 // mapped blocks below shared pages of maps
	live    []uint32          // by segment
	pages   []uint32
	least   uint64  // checkWindow
	prover  *prover // nil: stored blocks are not read
	list    []suspect
}

func newChecker(c checkStore, st *resting) *checker {
	return &checker{core: c, st: st, r: &Report{ofKind: make(map[FindingKind]int)}, under: make(map[uint32]uint64),
		parents: make([]uint32, st.ids), seen: make([]uint64, (st.ids+63)/64), live: make([]uint32, st.segs.Count()),
		pages: make([]uint32, st.segs.Count()), least: checkWindow}
}

func (k *checker) all(ctx context.Context) error {
	if err := k.trees(ctx); err != nil {
		return err
	}
	if err := k.identities(ctx); err != nil {
		return err
	}
	if n := k.st.stored; n != k.r.Identities {
		k.r.counter("the store counts %d identities, holds %d", n, k.r.Identities)
	}
	if err := k.directory(ctx); err != nil {
		return err
	}
	k.segments()
	return nil
}

// known says whether there is a page with this id.
func (k *checker) known(id uint64) bool {
	_, ok := k.core.pageOf(id)
	return ok && id < uint64(len(k.parents))
}

// reach counts a parent of a page and says whether the page may be walked. Without many, a second parent is an error:
// pages of identities have only one.
func (k *checker) reach(id uint64, many bool, from string) bool {
	if !k.known(id) {
		k.r.add("%s names page %d, which does not exist", from, id)
		return false
	}
	if k.parents[id]++; k.parents[id] > 1 && !many {
		k.r.add("page %d has more than one parent (%s)", id, from)
		return false
	}
	return true
}

// again says whether a shared page was met before on this walk of all trees.
func (k *checker) again(id uint32) bool {
	if p, _ := k.core.pageOf(uint64(id)); p.Parents <= 1 {
		return false
	}
	was := k.seen[id/64]&(1<<(id%64)) != 0
	k.seen[id/64] |= 1 << (id % 64)
	return was
}

// walk calls f for the leaves of a tree, with a copy of the page. A shared page and the pages below it are walked
// only once, from the first parent that is met. count says whether parents are counted.
func (k *checker) walk(ctx context.Context, t pages.Tree, shift uint, name string, count bool,
	f func(first uint64, leaf uint32, page []byte)) error {
	if t.Top == 0 {
		return nil
	}
	var visit func(id uint32, level uint8, first uint64) error
	visit = func(id uint32, level uint8, first uint64) error {
		if count && !k.reach(uint64(id), shift == pages.WordShift, name) || !k.known(uint64(id)) {
			return nil
		}
		if shift == pages.WordShift && k.again(id) {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		var page [format.PageSize]byte
		p, err := k.core.loadPage(id, page[:])
		if err != nil {
			k.r.damage("%s: %v", name, err)
			return nil
		}
		if n := pages.CountOf(p.Kind, page[:]); count && (n != p.Count || n == 0) {
			k.r.add("%s: page %d holds %d, counts %d", name, id, n, p.Count)
		}
		if count && p.Kind == format.EntryPage && !p.Slots.Describe(page[:]) {
			k.r.add("%s: page %d has other free slots or generations than RAM says", name, id)
		}
		if level == 0 {
			if f != nil {
				f(first, id, page[:])
			}
			return nil
		}
		for i := range format.WordsPerPage {
			if w := format.Word(page[:], i); w != 0 {
				if err := visit(uint32(w), level-1, first+uint64(i)<<(shift+9*uint(level-1))); err != nil {
					return err
				}
			}
		}
		return nil
	}
	return visit(t.Top, t.Height-1, 0)
}

// mapped counts the blocks that a subtree maps before end, and reports those that it maps behind end. A shared page
// that lies wholly before end is counted once, and the result is used again.
func (k *checker) mapped(id uint32, level uint8, first, end uint64, name string) (n uint64) {
	if !k.known(uint64(id)) {
		return 0 // walk has reported this
	}
	span := pages.WordShift + 9*uint(level)
	within := pages.NextSpan(first, span) <= end
	if n, ok := k.under[id]; ok && within {
		return n
	}
	var page [format.PageSize]byte
	p, err := k.core.loadPage(id, page[:])
	if err != nil {
		k.r.damage("page %d: %v", id, err)
		return 0
	}
	for i := range format.WordsPerPage {
		w := format.Word(page[:], i)
		switch at := first + uint64(i)<<(span-pages.WordShift); {
		case w == 0:
		case level > 0:
			n += k.mapped(uint32(w), level-1, at, end, name)
		case end <= at:
			k.r.add("%s maps block %d behind its end", name, at)
		default:
			n++
		}
	}
	if p.Parents > 1 && within {
		k.under[id] = n
	}
	return n
}

// counters compares the mapped blocks of a volume or snapshot with its counters.
func (k *checker) counters(v *Volume, name string) {
	mapped, annex := k.count(v, name)
	if mapped != v.mapped {
		k.r.counter("%s maps %d blocks, counts %d", name, mapped, v.mapped)
	}
	if annex != v.annex {
		k.r.counter("%s maps %d blocks of its annex, counts %d", name, annex, v.annex)
	}
	k.r.Mapped += mapped + annex
}

// count counts the mapped blocks of a volume or snapshot, and of its annex.
func (k *checker) count(v *Volume, name string) (mapped, annex uint64) {
	t := v.mapTree
	end := max(v.size.Load(), v.tailEnd)
	var page [format.PageSize]byte
	if slot := t.AnnexSlot(uint64(AnnexStart)); t.Top != 0 && slot > 0 {
		if _, err := k.core.loadPage(t.Top, page[:]); err != nil {
			k.r.damage("page %d: %v", t.Top, err)
			return 0, 0
		}
		below := pages.WordShift * uint(t.Height-1)
		for i := range format.WordsPerPage {
			w := uint32(format.Word(page[:], i))
			switch at := uint64(i) << below; {
			case w == 0:
			case slot <= i:
				annex += k.mapped(w, t.Height-2, at, annexEnd, name)
			default:
				mapped += k.mapped(w, t.Height-2, at, end, name)
			}
		}
	} else if t.Top != 0 {
		mapped = k.mapped(t.Top, t.Height-1, 0, end, name)
	}
	return mapped, annex
}

// nameOf names a volume or snapshot.
func nameOf(v *Volume) string {
	if v.bare {
		return fmt.Sprintf("snapshot %d", v.id)
	}
	return fmt.Sprintf("volume %d", v.id)
}

// maps walks all maps, and also the version trees if f is nil.
func (k *checker) maps(ctx context.Context, count bool, f func(first uint64, leaf uint32, page []byte)) error {
	for _, v := range k.core.holders() {
		leads := append([]lead{{tree: v.mapTree}, {tree: v.versions, versions: true}}, v.old...)
		for _, l := range leads {
			if l.versions && f != nil {
				continue
			}
			what := "map"
			if l.versions {
				what = "versions"
			}
			if err := k.walk(ctx, l.tree, pages.WordShift, what+" of "+nameOf(v), count, f); err != nil {
				return err
			}
		}
	}
	return nil
}

func (k *checker) trees(ctx context.Context) error {
	if err := k.maps(ctx, true, nil); err != nil {
		return err
	}
	for _, v := range k.core.holders() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if !v.bare {
			k.r.Volumes++
		} else {
			k.r.Snapshots++
		}
		if !v.deleting { // while it is deleted its counters do not matter
			k.counters(v, nameOf(v))
		}
	}
	return nil
}

// withoutElder clears the words of a leaf that are references of its elder.
func (k *checker) withoutElder(leaf uint32, page []byte) {
	p, _ := k.core.pageOf(uint64(leaf))
	if p.Siblings.Elder == 0 {
		return
	}
	var elder [format.PageSize]byte
	if _, err := k.core.loadPage(p.Siblings.Elder, elder[:]); err == nil { // else the walk has reported the page
		counted(page, page, elder[:])
	}
}

// proveBlocks verifies the stored blocks in list. They cannot change meanwhile: only this store writes to the
// devices, and its operations wait.
func (k *checker) proveBlocks() {
	k.prover.prove(k.list, func(l *suspect, found uint32, why error) {
		ce := corruptBlockOf(k.st.segs, l.bid, &l.e, found, why)
		if l.e.Lost() {
			k.r.find(FoundLost, "%v", []any{ce})
			return
		}
		k.r.damage("%v", ce)
	})
	k.r.Blocks += uint64(len(k.list))
	k.list = k.list[:0]
}

// directory compares the pages with the directory of the newest checkpoint.
func (k *checker) directory(ctx context.Context) error {
	var shared int64
	buf := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(buf)
	for id := uint32(1); id < uint32(len(k.parents)); id++ {
		if err := ctx.Err(); err != nil {
			return err
		}
		p, e := k.core.placeOf(id)
		if p.Alive {
			k.r.Pages++
			if n := k.parents[id]; n == 0 {
				k.r.add("page %d has no parent", id)
			} else if n != p.Parents {
				k.r.add("page %d has %d parents, counts %d", id, n, p.Parents)
			}
			if p.Parents > 1 {
				shared++
			}
			if e.Addr != 0 && p.Written && e.Parents() != p.Parents {
				k.r.add("page %d counts %d parents, its directory entry %d", id, p.Parents, e.Parents())
			}
			if e.Addr == 0 && !p.Dirty {
				k.r.add("page %d is clean but stands nowhere", id)
			}
		}
		if e.Addr != 0 {
			k.countPages(e.Addr, format.PageSize)
			if err := k.core.readPage(buf, e); err != nil {
				k.r.damage("page %d: %v", id, err)
			} else if !k.core.agrees(id, buf) {
				k.r.add("page %d in RAM is not its stored form with its patches", id)
			}
		}
	}
	if n := k.st.pages; n != k.r.Pages {
		k.r.counter("the store counts %d pages, holds %d", n, k.r.Pages)
	}
	if n := k.st.shared; n != shared {
		k.r.counter("the store counts %d shared pages, holds %d", n, shared)
	}
	for _, x := range k.st.directory {
		k.countPages(x.Addr, format.PageSize)
		if err := k.core.readPage(buf, format.DirEntry{Addr: x.Addr, Sum: x.Sum}); err != nil {
			k.r.damage("directory page %d: %v", x.Number, err)
		}
	}
	for _, x := range k.st.root {
		k.countPages(x.Addr, roundUp(x.Len))
	}
	return nil
}

// countPages counts n bytes of live pages at an address.
func (k *checker) countPages(at format.Addr, n uint32) {
	if k.pages[at.Segment()] += n; k.buried(at, format.PageSize) {
		k.r.add("the page at %x is alive, but counts as dead", uint64(at))
	}
}

// buried says whether the n bytes at an address have a grave.
func (k *checker) buried(at format.Addr, n uint16) (yes bool) {
	k.st.segs.Inspect(func() { yes = k.st.segs.Graves(at.Segment()).Of(at, n) })
	return yes
}

func (k *checker) segments() {
	if err := k.st.segs.Verify(); err != nil {
		k.r.add("%v", err)
	}
	for i, seg := range k.st.segs.All() {
		if seg.Live() != k.live[i] {
			k.r.counter("segment %d counts %d live bytes, holds %d", i, seg.Live(), k.live[i])
		}
		if seg.Pages() != k.pages[i] {
			k.r.counter("segment %d counts %d bytes of pages, holds %d", i, seg.Pages(), k.pages[i])
		}
		if k.live[i]+k.pages[i] > 0 && seg.State() != disks.SegmentOpen && seg.State() != disks.SegmentSealed {
			k.r.add("segment %d holds %d live bytes but is in state %d", i, k.live[i]+k.pages[i], seg.State())
		}
	}
}
