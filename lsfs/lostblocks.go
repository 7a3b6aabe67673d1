package lsfs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// The content of a block is lost when it cannot be read here and no other node has it. The identity of a lost block is
// of one of two kinds:
//
//	damaged    the stored bytes are wrong (GiveUp). They stay as they are, because a later read may succeed
//	name only  only the fingerprint is known (dedup.LostBlock): a resync brought it from an owner that could
//	           not read the block
//
// A read of either fails with a *CorruptError. Maps, snapshots, clones and digests treat lost blocks like all others.
// No write refers to them (candidate): a write of the same content stores it anew. An intact copy replaces a lost
// block: each read looks for one, so does each scrub, and blockScrub.retry in between.

// lostNow lists the noted blocks that are still lost, as runs sorted by volume and block. It does no I/O: a block whose
// metadata is not in RAM counts as still lost.
func (s core) lostNow() (runs []Place) {
	l := &s.lost
	s.mu.RLock()
	l.mu.Lock()
	list := make([]Place, 0, len(l.blocks))
	for p := range l.blocks {
		v := s.holderOf(p.Volume)
		if v != nil && !v.deleting {
			b, e, missing := v.identity(p.Start)
			if missing != 0 || b != 0 && (e == nil || format.EntryLost(e)) {
				if missing == 0 && e != nil {
					l.putLocked(p, b)
				}
				list = append(list, p)
				continue
			}
		}
		l.displaceLocked(p)
		delete(l.blocks, p)
	}
	l.mu.Unlock()
	s.mu.RUnlock()
	slices.SortFunc(list, func(a, b Place) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Start, b.Start))
	})
	for _, p := range list {
		runs = addPlace(runs, p, len(list))
	}
	return runs
}

// PinAt pins the block at a place of the volume, if it has this fingerprint. Unlike Pin it also takes a lost block: a
// resync can then write the chunk again without changing that block. It may do I/O.
func (v *Volume) PinAt(no vol.BlockNo, fp *dedup.Fingerprint) (pinned BID, ok bool) {
	_, err := v.locate(no, func(b BID, e *format.Entry) {
		if e.Fingerprint == *fp {
			v.s.pins.add(b)
			pinned = b
		}
	})
	return pinned, err == nil && pinned != 0
}

// Loss says what follows when a block is given up.
type Loss uint8

const (
	// ForNow means that a reader gets an error. A later read may still succeed.
	ForNow Loss = iota
	// ForGood means that another node takes the block over as lost. GiveUp then tries harder to read it.
	ForGood
)

// GiveUp marks a block as lost that cannot be read here and that no other node has. From then on no write refers to the
// block, Scrub reports it, and its bytes stay as they are. If this pool holds another block with the same content,
// GiveUp repairs the lost one from it. The mark or the repair is durable on return, if the pool has room for it. again
// is true if the block can be read now, or has changed. ErrOutage: it is too early to give the block up.
func (v *Volume) GiveUp(ctx context.Context, no vol.BlockNo, fp dedup.Fingerprint, loss Loss) (again bool, err error) {
	s := v.s
	l, err := v.locate(no, nil)
	switch page, isDamage := errors.AsType[*CorruptError](err); {
	case isDamage && s.damages.mayPass(page.Segment):
		return false, ErrOutage
	case err != nil:
		return false, err
	case l.bid == 0 || l.e.Fingerprint != fp:
		return true, nil
	case s.damages.mayPass(l.e.Addr.Segment()):
		return false, ErrOutage
	case loss == ForGood && v.readsAgain(no):
		return true, nil // the probe misses an outage that has ended, and rare errors
	}
	if err := (core{s}).markDamaged(l); err != nil {
		return false, err
	}
	s.lost.note(Place{v.id, no, 1}, l.bid)
	b, err := s.ReadFingerprint(ctx, &fp, make([]byte, dedup.BlockSize))
	if err != nil {
		return false, s.Failure()
	}
	if err = v.Repair(ctx, no, b); errors.Is(err, ErrNoSpace) {
		err = nil // the intact copy is in the cache, so the block can be read
	}
	return true, err
}

// A block that is lost for good is read up to lastReads times. A disk that takes long to refuse has tried for itself,
// so no read begins after lastReadsFor.
const lastReads, lastReadsFor = 8, 500 * time.Millisecond

// readsAgain returns true if one of the last reads of a block finds it intact.
func (v *Volume) readsAgain(no vol.BlockNo) bool {
	s, held := v.s, false
	l, _ := v.locate(no, func(_ BID, e *format.Entry) {
		if held = placed(s.segs, e); held {
			s.segs.Hold(e.Addr)
		}
	})
	if !held {
		return false
	}
	defer s.segs.LetGo(l.e.Addr)
	p := newProver(s.segs, s.reads, s.cfg.Key, s.news.Logger)
	defer p.close()
	for n, began := 0, time.Now(); n < lastReads && time.Since(began) < lastReadsFor; n++ {
		if _, err := p.read(&l); err == nil {
			return true
		}
	}
	return false
}

// markDamaged marks the identities of damaged blocks as lost, as many as there is room for. The log has no record of
// its own for this: a mark is a move of the block to the place where it is. It has no effect if the block has moved
// since.
func (s core) markDamaged(list ...suspect) error {
	var marks []move
	for i := range list {
		if e := &list[i].e; !e.Lost() {
			marks = append(marks, move{bid: list[i].bid, old: e.Addr, at: e.Addr, sum: e.Sum, len: e.Len,
				enc: e.Encoding, index: e.Index})
		}
	}
	for n := s.portions.moves; n > 0 && len(marks) > 0; {
		n = min(n, len(marks))
		switch err := s.post(&task{kind: taskMark, moves: marks[:n]}); {
		case err == nil:
			for _, m := range marks[:n] {
				s.l1.Remove(uint64(m.bid)) // as in replaceDamaged
			}
			marks = marks[n:]
		case errors.Is(err, errNoRoom):
			n /= 2
		default:
			return err
		}
	}
	return nil
}
