package lsfs

import (
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// state is what the records of the log build up: the maps of volumes and snapshots, the identities that the maps name,
// the segments that hold those, and the counters of all of them. Records change it in the same way while the store
// runs and in replay (apply). It knows nothing else of the store: neither queue nor log, checkpoints or configuration.
//
// A change needs the committing role and the write lock, a read the read lock.
type state struct {
	mu sync.RWMutex

	volumes   map[vol.ID]*Volume
	snapshots map[vol.ID]*Snapshot
	link      func(*Volume) // connects a volume to this store
	trimmer   chore         // woken when there is space to free
	lost      lostList      // blocks whose content no node has
	reserved  reservations

	identities pages.Tree
	nextBID    BID          // slot behind the last one in use, see allot.go
	newest     uint16       // highest generation of an identity so far
	stored     atomic.Int64 // identities that are not dead
	pins       pinTable
	refs       *refPass // the running count of references; nil: there is none
	doubts     doubts
	index      *dedup.Index
	l1         *cache.Cache

	segs *disks.Segments

	// Of the committing role.
	pg       *pages.Pager
	needs    pages.Needs
	known    map[uint32]scanned // see scanRange; nil unless a batch is staged
	ways     ways
	words    [format.WordsPerPage]uint64 // scratch
	portions portions

	refsMax, refsLast       uint32 // see the constants of these names
	parentsMax, parentsLast uint32 // as in package pages

	gaps gaps // pages that cannot be read

	// Only while opening.
	replaying bool
	adopting  bool // a salvage is running: a reference creates its identity
}

func (s *state) init(c *Config, link func(*Volume)) {
	s.volumes, s.snapshots, s.link = make(map[vol.ID]*Volume), make(map[vol.ID]*Snapshot), link
	s.refsMax, s.refsLast, s.parentsMax, s.parentsLast = refsMax, refsLast, pages.ParentsMax, pages.ParentsLast
	s.portions = c.portions
	s.pins.init()
	s.trimmer.init()
}

// openPages makes the pager. The caller closes it.
func (s *state) openPages(disks pages.Disks, bytes int64) {
	s.pg = pages.New(&s.mu, disks, bytes)
	s.needs = s.pg.Needs()
	s.gaps.pg, s.gaps.mu, s.gaps.state = s.pg, &s.mu, s
}

// holderOf returns the volume with that id, or the content of the snapshot, in whatever state it is: nil if there is
// neither. The caller has Store.mu.
func (s *state) holderOf(id vol.ID) *Volume {
	if v := s.volumes[id]; v != nil {
		return v
	}
	if n := s.snapshots[id]; n != nil {
		return &n.content
	}
	return nil
}

// refsMax is the reference count from which a block takes no more references: the next equal block is stored anew, and
// AdmitClone refuses. It is more than the clones of one image need, and far below the counter's end. Admitted clones
// and private copies of shared leaves have no other block to refer to, so they may go on up to refsLast. From there
// they fail, too (ErrReferences).
const (
	refsMax  = 1 << 31
	refsLast = 1<<32 - 1<<20
)

// nextRound releases the pages that the last batch held.
func (s *state) nextRound() {
	s.mu.Lock()
	s.pg.NextRound()
	s.mu.Unlock()
	clear(s.known)
}

// identityCost is how many bytes of metadata a stored block needs in the long run: 64 bytes on an identity page that
// is half full at worst (allot.go), and a word in the map.
const identityCost = 160

// charged is what counts against the usable size: the stored bytes, and metadata at its present size or at the size
// that it will reach, whichever is larger. So overwriting a full pool never needs more space than there is.
func (s *state) charged() int64 {
	return s.segs.Data() + max(s.pg.Pages()*format.PageSize, s.stored.Load()*identityCost)
}
