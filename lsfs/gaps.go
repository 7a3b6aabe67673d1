package lsfs

import (
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// gaps lets operations skip unreadable metadata where that is safe. A gap is a page of metadata that can neither be
// read nor be made again from parity. It stays where it is. A change of the page, or of what it leads to, is refused
// before it is logged. But to drop a page takes less than to change it: a map can drop a leaf, and an identity can
// lose a reference, without anybody reading the page. So some changes go on without it (tolerate):
//
//   - volumes and snapshots are deleted;
//   - whole leaves are overwritten or unmapped;
//   - a copy that is being filled accepts any write: the rest of such a leaf becomes unknown blocks, which the resync
//     brings (Volume.Forgotten);
//   - a start that fails otherwise replays the log, which contains changes like these.
//
// REFS: references that only such a page names stay counted. So counts can be too high, but never too low. The blocks
// keep their space until a scrub has counted the references in the maps.
//
// An unreadable leaf of chunk versions is replaced by one of unknown versions: a resync then compares more than it
// needs to.
//
// A start that needs still more replaces leaves of maps and identities (replace), at most replacedMost: the
// alternative is to give up the pool. After that all copies on this node count as half filled, and the other nodes
// send what is missing.
//
// All of it belongs to the committing role.
type gaps struct {
	pg    *pages.Pager
	mu    *sync.RWMutex // of the pager
	state gapState

	tolerant bool               // changes go on without unreadable pages
	willing  bool               // the next change becomes tolerant at its first unreadable page
	without  map[uint32]bool    // unreadable pages that the current change skips
	standIns map[uint32]standIn // by leaf

	replacing bool        // replace unreadable leaves that are needed: only while opening
	replaced  int         // number of replaced leaves
	leaked    bool        // some references stayed counted although nothing holds them any more
	met       atomic.Bool // a page could not be read since the start
}

// gapState is what gaps need of the state.
type gapState interface {
	// loseIdentities records that so many identities are gone without a trace. It returns the highest generation that
	// any identity has had.
	loseIdentities(count uint16) (newest uint16)
}

// standIn is the content that replaces a leaf.
type standIn struct {
	word  uint64 // of a map or a version tree; for identities the first slot
	words int    // number of words that get this value
	taken bool
}

// versions reports whether the leaf holds chunk versions: then replacing it loses nothing.
func (x standIn) versions() bool { return x.words > 0 && x.word != uint64(unknownBlock) }

// replacedMost is the most leaves that a start gives up. If more cannot be read, the device or its cable may be the
// cause, and the pages may come back.
const replacedMost = 64

// unknownBlock is an identity that never exists. Maps name it for a block of which nothing is known any more.
const unknownBlock = BID(slotMask)

// tolerate lets changes skip unreadable pages, where that is safe, until end is called.
func (g *gaps) tolerate() (end func()) {
	was := g.tolerant
	g.tolerant = true
	return func() {
		if g.tolerant = was; !was {
			g.without, g.standIns = nil, nil
		}
	}
}

// offer lets the next change skip unreadable pages, if it meets any.
func (g *gaps) offer(yes bool) { g.willing = yes }

// close ends what tolerate and offer began.
func (g *gaps) close() { g.tolerant, g.willing, g.without, g.standIns = false, false, nil, nil }

// reset forgets all gaps, so that another checkpoint can be loaded.
func (g *gaps) reset() { g.leaked, g.without, g.standIns, g.replaced = false, nil, nil, 0 }

// has reports whether the current change skips a page. This holds even if a reader finds the page readable meanwhile:
// nothing that the page leads to is held. It ends only if the change itself asks for the page again, and gets it.
func (g *gaps) has(id uint32) bool { return g.tolerant && g.without[id] }

// read makes pages resident and holds them. It notes unreadable pages if the change may skip them. A caller that
// cannot skip such a page asks for it again, even if it is resident. It gets the error, or the page is skipped no more.
func (g *gaps) read(ids []uint32) error {
	if !g.tolerant && !g.willing {
		return g.pg.FaultAll(ids, true)
	}
	known := false
	g.mu.RLock()
	for _, id := range ids {
		if g.pg.Unreadable(id) && !g.without[id] {
			g.skip(id)
			known = true
		}
	}
	g.mu.RUnlock()
	if known {
		return nil
	}
	switch err := g.pg.FaultAll(ids, true); {
	case err == nil:
		for _, id := range ids {
			delete(g.without, id)
		}
		return nil
	case !unreadable(err):
		return err
	}
	for _, id := range ids {
		switch err := g.pg.Fault(id, true); {
		case err == nil:
			delete(g.without, id)
		case !unreadable(err):
			return err
		case !g.without[id]:
			g.mark(id)
			g.skip(id)
		case !g.replace(id):
			return err
		}
	}
	return nil
}

func (g *gaps) skip(id uint32) {
	if g.without == nil {
		g.without = make(map[uint32]bool)
	}
	g.tolerant, g.without[id] = true, true
}

// mark notes that a page cannot be read.
func (g *gaps) mark(id uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pg.Missing(id) {
		g.pg.MarkUnreadable(id)
		g.met.Store(true)
	}
}

// canReplace notes the content that can replace a leaf, in case it is missing.
func (g *gaps) canReplace(leaf uint32, x standIn) {
	if (g.tolerant || g.willing) && !g.standIns[leaf].taken {
		if g.standIns == nil {
			g.standIns = make(map[uint32]standIn)
		}
		g.standIns[leaf] = x
	}
}

// replace makes an unreadable leaf anew: a leaf of versions whenever it is needed, others only where a start has no
// other way. It returns false if no content is known for the page.
func (g *gaps) replace(id uint32) bool {
	x, ok := g.standIns[id]
	if !ok || x.taken {
		return false
	}
	if !x.versions() {
		if g.replaced == replacedMost {
			return false
		}
		g.replaced++
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.without, id)
	if g.pg.Unshelve(id) {
		return true // a reader found it readable
	}
	x.taken = true
	g.standIns[id] = x
	content := make([]byte, format.PageSize)
	if g.pg.Kind(id) == format.EntryPage {
		newest := g.state.loseIdentities(g.pg.Count(id))
		for i := range format.EntriesPerPage {
			format.PutEntryGeneration(format.EntryAt(content, i), newest) // above what its slots had
		}
	}
	for i := range x.words {
		format.PutWord(content, i, x.word)
	}
	g.pg.Leave(id) // REFS: its siblings may still share references
	g.pg.Replace(id, content)
	g.pg.Hold(id)
	return true
}
