package pages

import (
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// The life of a page in RAM:
//
//	clean    as the directory and its patches say: may be evicted, and may be on the shelf
//	dirty    changed since the last cut: stays
//	cut      changed before the cut of the running checkpoint and not written yet.
//	         The first change after the cut saves a copy; the checkpoint writes that
//	staged   copied into the checkpoint's buffer, whose commit is not durable yet
//	dead     dropped since the last cut; its id is free after the next cut
const (
	alive = 1 << iota
	dirty
	cut
	staged
	dead
	recount    // its parents changed since the last cut, and it was not dirty then
	counted    // count is known: it was resident since the store was opened
	unreadable // the last attempt to read it failed
)

// ParentsMax is the number of parents from which on a clone of a range copies the words of a leaf instead of sharing
// it. Other changes have no such choice and may add more parents: copies of the pages above, snapshots, and clones of
// volumes. From ParentsLast on they are refused before they are logged. One batch adds fewer parents to a page than
// there are between ParentsLast and the highest number that the directory can hold.
const (
	ParentsMax  = format.ParentsMax / 2
	ParentsLast = format.ParentsMax - 1<<21
)

type page struct {
	frame uint32      // 0: not resident
	chain format.Link // the patches of a clean page
	count uint16      // words that are not zero, or live entries; see counted
	kind  format.PageKind
	flags uint8
	// parents is the number of pages and tree tops that lead here. A page of a map or a version tree with more than
	// one parent stays as it is: a change goes to a copy.
	parents uint32
}

// Pager holds pages in frames outside of the Go heap, and the page directory.
type Pager struct {
	mu    *sync.RWMutex // of the owner, see the package comment
	disks Disks

	table
	n     uint32          // ids in use or free: [1, n)
	ids   List[uint32]    // free ids
	dirty []uint32        // pages dirty or dead since the last cut
	moved []uint32        // clean pages whose parents changed since the last cut
	stood []directoryPage // the pages of the directory, with their places

	families   families
	Patches    Patches
	Amendments Amendments
	shelf      shelf

	frames
	saved map[uint32]uint32 // by page: the frame with its content for the running checkpoint
	round uint64            // round of the committing role: pages held in it stay

	nDirty   atomic.Int64
	nLeft    atomic.Int64 // see Cut.Left
	nDead    atomic.Int64 // dropped since the last cut
	nStood   atomic.Int64 // len(stood)
	nUsed    atomic.Int64
	nAlive   atomic.Int64
	nEntries atomic.Int64  // of them, identity pages
	nShared  atomic.Int64  // pages with more than one parent
	crowd    atomic.Uint32 // highest number of parents that a page ever had
	nReads   atomic.Int64

	faulters faulters
	many     *many      // for FaultAll; nil until its first call
	fetchers chan *many // for Fetch; each is nil until its first use
	awaited  awaited
}

// New makes a pager without pages. mu is the lock that guards it, bytes the RAM for its frames. The caller
// closes it.
func New(mu *sync.RWMutex, disks Disks, bytes int64) *Pager {
	pg := &Pager{mu: mu, disks: disks, fetchers: make(chan *many, fetchersMax)}
	for range fetchersMax {
		pg.fetchers <- nil
	}
	pg.faulters.init()
	pg.awaited.single = []*device.Read{&pg.awaited.page}
	pg.SetBytes(bytes)
	pg.clear()
	return pg
}

func (pg *Pager) clear() {
	pg.ids, pg.dirty, pg.moved, pg.stood = List[uint32]{}, nil, nil, nil
	pg.families.clear()
	pg.Patches.clear(pg)
	pg.Amendments.clear()
	pg.shelf.clear(pg)
	pg.frames, pg.saved = frames{max: pg.max}, make(map[uint32]uint32)
	pg.n, pg.round = 1, 1
	for _, n := range []*atomic.Int64{&pg.nDirty, &pg.nDead, &pg.nUsed, &pg.nAlive, &pg.nEntries, &pg.nShared} {
		n.Store(0)
	}
	pg.nStood.Store(0)
	pg.crowd.Store(0)
	pg.grow(1)
}

// Reset forgets all pages, so that another checkpoint can be loaded.
func (pg *Pager) Reset() {
	pg.frames.free()
	pg.table.free()
	pg.clear()
}

// Close frees the memory. No other call may be running or follow.
func (pg *Pager) Close() {
	pg.frames.free()
	pg.table.free()
	device.FreeAligned(pg.faulters.mem)
	pg.many.free()
	for range len(pg.fetchers) {
		(<-pg.fetchers).free()
	}
}

// Data is the content of a resident page, nil if it is not resident.
func (pg *Pager) Data(id uint32) []byte {
	p := pg.page(id)
	if p.frame == 0 {
		return nil
	}
	pg.use(p.frame)
	return pg.mem(p.frame)
}

// Hold keeps a resident page in RAM until the next round.
func (pg *Pager) Hold(id uint32) {
	if p := pg.page(id); p.frame != 0 {
		pg.hold(p.frame)
	}
}

// NextRound releases the pages that were held. Rounds belong to the committing role.
func (pg *Pager) NextRound() {
	pg.round++
	pg.letGo()
	pg.Patches.beginRound()
}

// Round is the number of the round.
func (pg *Pager) Round() uint64 { return pg.round }

// Held is how many pages were held in this round.
func (pg *Pager) Held() int { return len(pg.held) }

// Create makes an empty dirty page with one parent.
func (pg *Pager) Create(kind format.PageKind) uint32 {
	var id uint32
	if pg.ids.Len() > 0 {
		id = pg.ids.pop()
	} else {
		id = pg.n
		pg.n++
		pg.grow(pg.n)
	}
	f := pg.alloc()
	clear(pg.mem(f))
	p := pg.page(id)
	p.kind, p.count, p.parents, p.flags = kind, 0, 1, alive|dirty|counted
	pg.place(id, f, Slots{})
	pg.Hold(id)
	pg.dirty = append(pg.dirty, id)
	pg.nDirty.Add(1)
	pg.nAlive.Add(1)
	if kind == format.EntryPage {
		pg.nEntries.Add(1)
	}
	return id
}

// Touch makes a resident page dirty and returns its content for writing. If the running checkpoint still has to write
// the page, Touch first saves the content of the cut.
func (pg *Pager) Touch(id uint32) []byte {
	p := pg.page(id)
	if p.frame == 0 {
		format.Invariant("REFS", "page %d is changed but not resident", id)
	}
	if p.flags&dirty == 0 {
		if p.flags&cut != 0 {
			f := pg.alloc()
			copy(pg.mem(f), pg.mem(p.frame))
			pg.saved[id] = f
			p.flags &^= cut
		}
		pg.outdate(id)
		p.flags |= dirty
		pg.dirty = append(pg.dirty, id)
		pg.nDirty.Add(1)
	}
	return pg.mem(p.frame)
}

// outdate ends the patches and the cell of a page that becomes dirty or dead.
func (pg *Pager) outdate(id uint32) {
	pg.Patches.endChain(id)
	pg.shelf.forget(id)
}

// SetParents sets the number of places that lead to a page. That alone does not make the page dirty: the next
// checkpoint writes the number into the directory and leaves the page in its place.
func (pg *Pager) SetParents(id uint32, n uint32) {
	p := pg.page(id)
	if n == 0 || format.ParentsMax < n {
		format.Invariant("REFS", "page %d gets %d parents", id, n)
	}
	if pg.crowd.Load() < n {
		pg.crowd.Store(n)
	}
	if p.parents <= 1 && n > 1 {
		pg.nShared.Add(1)
	} else if p.parents > 1 && n <= 1 {
		pg.nShared.Add(-1)
	}
	p.parents = n
	if p.flags&(dirty|recount) == 0 {
		p.flags |= recount
		pg.moved = append(pg.moved, id)
	}
}

// SetCount sets the number of words of a page that are not zero.
func (pg *Pager) SetCount(id uint32, n uint16) { pg.page(id).count = n }

// Drop deletes a page, which leaves its family. A clean page need not be resident.
func (pg *Pager) Drop(id uint32) {
	p := pg.page(id)
	if p.parents != 1 {
		format.Invariant("REFS", "page %d is dropped but has %d parents", id, p.parents)
	}
	pg.Leave(id)
	pg.outdate(id)
	if p.frame != 0 {
		if p.flags&cut != 0 {
			pg.saved[id] = p.frame // the checkpoint still writes it
			*pg.pageIn.At(p.frame) = 0
		} else {
			pg.release(p.frame)
		}
		pg.nUsed.Add(-1)
	}
	pg.nAlive.Add(-1)
	pg.nDead.Add(1)
	if p.kind == format.EntryPage {
		pg.nEntries.Add(-1)
	}
	if p.flags&dirty == 0 {
		pg.dirty = append(pg.dirty, id)
	} else {
		pg.nDirty.Add(-1)
	}
	p.frame, p.count, p.parents, p.flags = 0, 0, 0, dead
}

// Replace gives a missing page another content, and makes it dirty.
func (pg *Pager) Replace(id uint32, content []byte) {
	pg.Patches.endChain(id)
	pg.Install(id, content)
	pg.Touch(id)
}

// Install makes a missing page resident, from its stored form.
func (pg *Pager) Install(id uint32, content []byte) {
	pg.install(id, content, summaryOf(pg.page(id).kind, content))
}

func (pg *Pager) install(id uint32, content []byte, s summary) {
	f := pg.alloc()
	copy(pg.mem(f), content)
	pg.admit(id, f, s)
	pg.Patches.churn.reads++
	pg.shelf.missed(id)
}

// summary is what a pager keeps beside the content of a page.
type summary struct {
	slots Slots
	count uint16
}

func summaryOf(kind format.PageKind, content []byte) (s summary) {
	if kind == format.EntryPage {
		s.slots = SlotsOf(content)
		s.count = s.slots.Count()
		return s
	}
	for i := range format.WordsPerPage {
		if format.Word(content, i) != 0 {
			s.count++
		}
	}
	return s
}

// admit makes a page resident whose stored form is in a frame. s is the summary of that form.
func (pg *Pager) admit(id, f uint32, s summary) {
	p := pg.page(id)
	if p.chain != 0 {
		pg.Patches.Apply(id, pg.mem(f))
		s = summaryOf(p.kind, pg.mem(f))
	}
	p.count, p.flags = s.count, p.flags&^unreadable|counted
	pg.place(id, f, s.slots)
}

// CountOf counts the words that are not zero, or the live entries.
func CountOf(kind format.PageKind, content []byte) uint16 { return summaryOf(kind, content).count }
