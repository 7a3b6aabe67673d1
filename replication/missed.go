package replication

import (
	"slices"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// missed knows which blocks of a volume the replicas lack that have been away for a short time (Y11).
// While a replica is away, its owner lists every block that an operation changes. recent makes the list
// begin early enough: the newest operations of a replica that goes away, or of an owner that dies, may be
// on one node only. Whatever is not listed is compared (Y1). The lists are in RAM; notes writes them down for the next
// process.
//
// Volume.mu guards everything except disturbed.
type missed struct {
	recent recent
	away   map[NodeID]*absence // at the owner
	stream *blockSet           // at a replica that is being filled: blocks that the live stream has brought
	room   *atomic.Int64       // chunks that the sets of this node may still have
	noted  bool                // the lists are noted down for the next process
	last   vol.OpID            // newest operation in the lists
	ended  []ReplicaID         // to be noted down: these are in sync, or gone

	rollback rollback // at the owner, while replicas are away

	disturbed atomic.Bool // the copy changes outside the stream: recent begins anew
}

// absence is what an owner knows of a replica that is not in sync.
type absence struct {
	replica ReplicaID
	began   Instant // when this owner found the replica out of sync
	since   vol.Seq // every block that an operation after this one has changed is in changed
	changed blockSet
	clones  cloneList     // some of these changes (Y17)
	past    chan struct{} // closed when extend has made the list begin earlier; nil: it need not

	// The part that notes has yet to write down: the whole list if rewrite is set, else news.
	told    vol.OpID // newest operation that it has written down; zero: no list
	rewrite bool
	news    []span

	// Until it is equal, the replica differs from the owner's copy in changed, and in own: the chunks that the
	// replica alone had changed when its first resync of this reign began, from the common point from on.
	filled bool
	from   vol.Seq
	own    vol.Chunks

	// later has the blocks that changed after the stream of a resync broke off (Y10). It is nil if no resync waits
	// to go on, or if recent did not reach back to the break.
	later *blockSet
}

// note records an operation that goes into the log here. Called with mu.
func (m *missed) note(op *lsfs.Op) {
	s := spanOf(op)
	if m.disturbed.Load() && m.disturbed.Swap(false) {
		m.recent.count = 0
	}
	m.recent.add(op.ID.Seq, s)
	if m.stream != nil {
		m.stream.add(s)
	}
	m.last = op.ID
	for _, a := range m.away {
		a.changed.add(s)
		if s.all {
			a.clones = nil
		}
		if a.later != nil {
			a.later.add(s)
		}
		if m.noted && s != (span{}) && !a.rewrite {
			a.news = append(a.news, s)
			a.rewrite = len(a.news) == newsMost
		}
	}
}

// noteClone records a clone that is about to be sequenced. source belongs to the volume that it clones from. Called
// with the mutexes of both volumes.
func (m *missed) noteClone(op *lsfs.Op, source *missed) {
	r := cloneRun{start: op.Start, end: op.Start + vol.BlockNo(op.Count), source: op.Source, from: op.SourceStart}
	for id, a := range m.away {
		var earlier cloneList
		if b := source.away[id]; b != nil {
			earlier = b.clones
		}
		for _, part := range earlier.trace(r) {
			a.clones.add(part)
		}
	}
}

// follow begins a list for each replica that the record leaves out of the in-sync set, and drops the lists of
// the others. opens is the number of the EPOCH operation that is about to be sequenced. A replica that leaves the set
// now should have all operations up to firm, so its list need not begin earlier. follow calls extend for each list that
// has no past. Called with mu, at the owner.
func (m *missed) follow(now Instant, r *Record, self NodeID, firm, opens vol.Seq, extend func(NodeID, *absence)) {
	for id, a := range m.away {
		if r.Has(id) || !slices.Contains(r.Replicas, Replica{Node: id, ID: a.replica}) {
			if m.noted {
				m.ended = append(m.ended, a.replica)
			}
			m.drop(id)
		}
	}
	for _, x := range r.Replicas {
		if m.noted && r.Has(x.Node) && x.Node != self && !slices.Contains(m.ended, x.ID) {
			m.ended = append(m.ended, x.ID)
		}
		if r.Has(x.Node) || x.Node == self || m.away[x.Node] != nil {
			continue
		}
		// Without recent the list vouches for nothing before this operation, which the replica does not have.
		a := &absence{replica: x.ID, began: now, since: opens, changed: newBlockSet(m.room), rewrite: true}
		if !m.disturbed.Load() && m.recent.count > 0 && m.recent.last == opens-1 {
			a.since = max(m.recent.last-vol.Seq(m.recent.count), firm)
			m.recent.each(a.since, a.changed.add)
		} else {
			a.past = make(chan struct{})
			extend(x.Node, a)
		}
		if m.away == nil {
			m.away = map[NodeID]*absence{}
		}
		m.away[x.Node] = a
	}
}

func (m *missed) drop(id NodeID) {
	m.away[id].free()
	if delete(m.away, id); len(m.away) == 0 {
		m.rollback = rollback{}
	}
}

// earliest returns the operation after which the oldest list begins; false if no replica is away. Called with mu.
func (m *missed) earliest() (since vol.Seq, away bool) {
	for _, a := range m.away {
		if !away || a.since < since {
			since, away = a.since, true
		}
	}
	return since, away
}

// brokeOff begins absence.later when a resync breaks off. seen is the replica's last acknowledgement. Called with mu,
// at the owner.
func (m *missed) brokeOff(id NodeID, seen vol.Seq) {
	a := m.away[id]
	if a == nil {
		return
	}
	if a.endLater(); m.recent.last <= seen+vol.Seq(m.recent.count) {
		later := newBlockSet(m.room)
		m.recent.each(seen, later.add)
		a.later = &later
	}
}

func (a *absence) endLater() {
	if a.later != nil {
		a.later.free()
		a.later = nil
	}
}

func (a *absence) free() {
	a.changed.free()
	a.endLater()
}

// reset forgets everything: the reign is over, or the copy has become another one. Called with mu.
func (m *missed) reset() {
	for id := range m.away {
		m.drop(id)
	}
	m.allSent()
	m.recent.count = 0
}

// end ends all lists of this reign. Lists that begin later know nothing of the operations so far. Called
// with mu, at the owner.
func (m *missed) end() {
	for _, a := range m.away {
		a.free()
	}
	m.recent.count = 0
}

// allSent ends the list of the blocks that the stream has changed: no missed blocks follow in this resync. It returns
// true. Called with mu.
func (m *missed) allSent() bool {
	if m.stream != nil {
		m.stream.free()
		m.stream = nil
	}
	return true
}

// mirror begins to record what the live stream brings to this replica, which continues after the operation at.
// Called with mu.
func (m *missed) mirror(at vol.Seq) {
	m.reset()
	m.disturbed.Store(false)
	m.recent.last = at
	s := newBlockSet(m.room)
	m.stream = &s
}

// keep marks those of the blocks that the live stream has brought. news: there are some that were not marked. sure
// is false if that is not known of all blocks. Called with mu, at a replica.
func (m *missed) keep(blocks []vol.BlockNo, marks []bool) (news, sure bool) {
	if m.stream == nil {
		return false, false
	}
	for i, b := range blocks {
		if marks[i] {
			continue
		}
		chunk := uint32(b / wire.ChunkBlocks)
		set, known := m.stream.chunks[chunk]
		switch {
		case set.has(b%wire.ChunkBlocks) || !known && m.stream.whole.Has(chunk):
			marks[i], news = true, true
		case !known && m.stream.full:
			return news, false
		}
	}
	return news, true
}

// untouched returns those of the chunks in which the live stream has certainly changed nothing. Called with mu, at a
// replica.
func (m *missed) untouched(chunks vol.Chunks) (same vol.Chunks) {
	if m.stream == nil || m.stream.full {
		return nil
	}
	for c := range chunks.All() {
		if _, changed := m.stream.chunks[c]; !changed && !m.stream.whole.Has(c) {
			same.Add(c, c+1)
		}
	}
	return same
}

// span is the range of blocks that an operation changes.
type span struct {
	start vol.BlockNo
	count uint32
	all   bool // the whole volume
}

func spanOf(op *lsfs.Op) span {
	switch op.Kind {
	case lsfs.OpWrite, lsfs.OpUnmap, lsfs.OpClone:
		return span{start: op.Start, count: op.Count}
	case lsfs.OpRollback:
		return span{all: true}
	}
	return span{}
}

// recentOps is how many operations recent remembers: more than a volume has in flight. It takes 64 KiB.
const recentOps = 4096

// recent has the spans of the newest operations in the log, without gaps.
type recent struct {
	ring  []span // by number modulo recentOps; allocated with the first operation
	last  vol.Seq
	count int
}

func (r *recent) add(seq vol.Seq, s span) {
	if r.ring == nil {
		r.ring = make([]span, recentOps)
	}
	if seq != r.last+1 {
		r.count = 0
	}
	r.last, r.count = seq, min(r.count+1, recentOps)
	r.ring[seq%recentOps] = s
}

// each calls f for the operations after since, all of which r has.
func (r *recent) each(since vol.Seq, f func(span)) {
	for seq := since + 1; seq <= r.last; seq++ {
		f(r.ring[seq%recentOps])
	}
}
