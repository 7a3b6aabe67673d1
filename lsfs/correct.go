package lsfs

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// wrongCount is a counter that disagrees with the maps: the references of an identity, or, if bid is 0, the live
// bytes of a segment. If page is set, it is instead an identity page that cannot be read and that no map needs.
type wrongCount struct {
	bid        BID // if page is set: its first slot
	segment    uint32
	page       uint32
	have, want uint32
	ended      bool // the identity does not exist
}

// String describes the correction.
func (w wrongCount) String() string {
	switch {
	case w.page != 0:
		return fmt.Sprintf("page %d of identities cannot be read, and no map names any of them: it is given up", w.page)
	case w.bid == 0:
		return fmt.Sprintf("segment %d counted %d live bytes, holds %d", w.segment, w.have, w.want)
	}
	return fmt.Sprintf("identity %d counted %d references, the maps hold %d", w.bid, w.have, w.want)
}

// ofIdentity says whether the counter is the references of an identity.
func (w wrongCount) ofIdentity() bool { return w.bid != 0 && w.page == 0 }

// harmless says whether the count only keeps a block that could go. Its correction can wait.
func (w wrongCount) harmless() bool { return w.ofIdentity() && w.want < w.have }

// corrected is the result of a correction.
type corrected struct {
	low     uint64 // counts that were too low
	changed uint64
	wrong   []wrongCount // changed counts that the store did not raise itself (refsKept)
	dead    []BID        // identities that maps name although they do not exist
	left    []wrongCount // harmless counts for whose pages there was no room
}

// correctedAtOnce is how many counters are corrected before a checkpoint may be needed. At worst, each of them is on
// a page of its own.
const correctedAtOnce = 256

// correctWait is how long a correction waits for the cleaner to make room for more of it.
const correctWait = time.Minute

// correctCounts sets counters to what the maps say, if they still have the value that was found. It returns when the
// newest two roots have the right counters: the log does not contain the correction, so a start from an older root
// could not replay later records.
func (s core) correctCounts(ctx context.Context, wrong []wrongCount) (done corrected, err error) {
	for ; ; wrong, done.left = done.left, nil {
		err = s.inRole(func() error { return s.runCorrect(wrong, &done) })
		if err != nil || len(done.left) == 0 || !s.awaitRoomToShed(ctx) {
			return done, err
		}
	}
}

// awaitRoomToShed says whether the cleaner makes room for more changed pages within correctWait.
func (s core) awaitRoomToShed(ctx context.Context) bool {
	for end := time.Now().Add(correctWait); s.roomToShed(1) == 0; time.Sleep(cleanTick / 10) {
		if s.doubts.low.Load() || ctx.Err() != nil || s.Failure() != nil || time.Now().After(end) {
			return false
		}
	}
	return true
}

func (s core) runCorrect(wrong []wrongCount, done *corrected) error {
	var failed error
	dangling := s.doubts.dangling.Load()
	before, room := done.changed, s.roomToShed(1) > 0
	for i, w := range wrong {
		if i%correctedAtOnce == correctedAtOnce-1 {
			s.nextRound()
			if err := s.ckpt.admit(); err != nil {
				return err
			}
			room = room && s.roomToShed(1) > 0
		}
		if !room && w.harmless() {
			done.left = append(done.left, w)
			continue
		}
		dead, changed, err := s.correctOne(w)
		if dead {
			done.dead = append(done.dead, w.bid)
		} else if w.have < w.want {
			done.low++
		}
		if err != nil {
			failed = cmp.Or(failed, err) // the other counters are corrected all the same
			continue
		}
		if !changed {
			continue
		}
		if done.changed++; w.bid == 0 || w.have < refsKept/2 {
			done.wrong = append(done.wrong, w)
		}
	}
	if done.changed == before && s.doubts.dangling.Load() == dangling {
		return failed
	}
	s.ckpt.wait()
	for range 2 {
		s.ckpt.beginCut(s.log.position(), 0)
		s.ckpt.wait()
	}
	return cmp.Or(s.Failure(), failed)
}

// correctOne corrects one counter if it still has the value that was found. dead says that maps name the identity
// although it does not exist. The caller has the committing role.
func (s core) correctOne(w wrongCount) (dead, changed bool, err error) {
	if w.page != 0 {
		return false, s.giveUpPage(w.page, uint64(w.bid)), s.Failure()
	}
	if w.bid == 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		return false, s.segs.Correct(w.segment, w.have, w.want), nil
	}
	for {
		s.mu.Lock()
		at, leaf, missing := s.entryOf(w.bid)
		if missing == 0 {
			defer s.mu.Unlock()
			if at == nil && w.have == 0 && w.want > 0 {
				s.doubts.dangling.Store(true)
				return true, false, nil
			}
			if at == nil || format.EntryRefs(at) != w.have {
				return false, false, nil
			}
			s.setRefs(w.bid, at, leaf, w.want)
			return false, w.have != 0 || w.want != 0, nil
		}
		s.mu.Unlock()
		if err := s.pg.Fault(missing, true); err != nil {
			return false, false, err
		}
	}
}

// giveUpPage drops an identity page that no map names, if it still cannot be read. The next scrub, which is due at
// once, frees the bytes of its blocks.
func (s *state) giveUpPage(id uint32, first uint64) bool {
	if !unreadable(s.pg.Fault(id, true)) {
		return false
	}
	for {
		s.mu.Lock()
		leaf, missing, _, _ := s.pg.LeafAt(s.identities, pages.EntryShift, first)
		if missing == 0 {
			defer s.mu.Unlock()
			if leaf != id || s.pg.Data(id) != nil {
				return false
			}
			s.stored.Add(-int64(s.pg.Count(id)))
			s.pg.Prune(&s.identities, pages.EntryShift, first)
			s.doubts.high.Store(true)
			return true
		}
		s.mu.Unlock()
		if s.pg.Fault(missing, true) != nil {
			return false
		}
	}
}
