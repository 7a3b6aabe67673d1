package lsfs

import (
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// roomToMove returns errNoRoom if moves must not take room now (see limits.go). A single move without stored bytes
// needs only room in the log: it is the last of a segment that is cleaned. A copy that replaces a block of a lost
// device takes room for good, so it has the limits of a write.
func (s *Store) roomToMove(moves []move) error {
	logged, preferred := 0, true
	var lost *disks.Disk
	for i := range moves {
		preferred = preferred && s.prefers(moves[i].old.Segment())
		n := moves[i].logged()
		if n == 0 {
			continue
		}
		logged += n
		if d := s.segs.DiskOf(moves[i].old.Segment()); d != nil && d.Lost() {
			lost = d
		}
	}
	last := len(moves) == 1 && logged == 0 && s.roomToLog()
	full := !last && !s.fitsBeside(keptFromMoves(preferred && logged > 0), len(moves), logged)
	if lost != nil {
		if !s.holdsMissing(int64(logged)) {
			s.members.Stuck(lost, "the other devices have no room for the blocks that stood there: add a device")
			return errNoRoom
		}
		if s.members.IsStuck(lost) && s.holdsMissing(s.segs.Missing()) {
			s.members.Stuck(lost, "")
		}
	}
	if full || lost != nil && s.short() {
		return errNoRoom
	}
	return nil
}

// roomToMark returns errNoRoom if the pages that marks change do not fit. Marks go on below the limit of moves: without
// them nobody learns which blocks fill the pool. The count of pages is exact for a sorted list, and else too high.
func (r *room) roomToMark(marks []move) error {
	page := func(i int) uint64 { return marks[i].bid.slot() / format.EntriesPerPage }
	var pages int64
	for i := range marks {
		if i == 0 || page(i) != page(i-1) {
			pages++
		}
	}
	if r.beyond(cleanSegments) < pageBytes(pages) {
		return errNoRoom
	}
	return nil
}

// runMoves stores blocks at new places. Blocks that changed since they were read
// are left out here and again when applied.
func (s *Store) runMoves(moves []move) error {
	s.prefetchScanned(func() {
		for i := range moves {
			s.scanIdentity(moves[i].bid)
		}
	})
	var e format.Entry
	live := moves[:0]
	for _, m := range moves {
		for {
			s.mu.RLock()
			at, _, missing := s.entryOf(m.bid)
			if at != nil {
				format.ParseEntry(at, &e)
				s.scanIdentity(m.bid)
			}
			s.mu.RUnlock()
			if missing != 0 {
				if err := s.pg.Fault(missing, true); err != nil {
					return err
				}
				continue
			}
			if at != nil && e.Addr == m.old {
				live = append(live, m)
			}
			break
		}
	}
	for len(live) > 0 {
		n := s.movesThatFit(live)
		if err := s.commitMoves(live[:n]); err != nil {
			return err
		}
		live = live[n:]
	}
	return nil
}

// movesThatFit returns how many moves the next commit takes: as many as the open segment has room for, so that moves
// fill segments completely; if none fits there, as many as any segment takes.
func (s *Store) movesThatFit(moves []move) int {
	count := func(room int) (n int) {
		total := format.CommitHeaderSize + format.ListFixed
		for i := range moves {
			if total += format.MoveEntrySize + moves[i].logged(); room < total {
				return i
			}
		}
		return len(moves)
	}
	if n := count(int(s.log.left.Load())); n > 0 {
		return n
	}
	return max(count(int(s.commitMax)), 1)
}

func (s *Store) commitMoves(live []move) error {
	b := &s.batch
	at := b.buf[format.CommitHeaderSize:]
	format.PutList(at, format.RecordMove, len(live))
	b.end = format.CommitHeaderSize + format.ListFixed + len(live)*format.MoveEntrySize
	b.n = 1
	total := b.end
	for i := range live {
		total += live[i].logged()
	}
	base, err := s.log.begin(roundUp(total))
	if err != nil {
		return err
	}
	// Nobody needs a move of the cleaner after a power cut: the old place stays until two checkpoints have flushed the
	// log (LIVE). So hosts wait for no flush here, unless a block is repaired or marked as damaged.
	off, when := b.end, soon
	for i := range live {
		m := &live[i]
		if m.at == 0 || m.marks() {
			when = atOnce
		}
		if m.at != 0 {
			format.PutMove(at, i, m.stored())
			continue
		}
		format.PutMove(at, i, &format.Move{BID: uint64(m.bid), Old: m.old, New: base + format.Addr(off), Sum: m.sum,
			Len: uint16(len(m.data)), Encoding: m.enc, Index: m.index})
		off += copy(b.buf[off:], m.data)
	}
	began := time.Now()
	if err := s.log.commit(b.buf, when, 1, b.end-format.CommitHeaderSize, b.end, off-b.end); err != nil {
		return err
	}
	s.stats.commit.observe(time.Since(began))
	s.stats.cleaner.bytes.Add(int64(off - b.end))
	s.ckpt.changed.Store(true)
	return s.applyBatch()
}
