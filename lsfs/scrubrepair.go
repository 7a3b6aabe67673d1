package lsfs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// scrubRepairs repairs the damaged blocks that a pass finds, and counts them. A block for which the fingerprint leads
// to no copy waits for a walk of the maps (settle). It is counted only then, so that a pass that is interrupted before
// can find it again. If its places lead to no copy either, it is lost.
type scrubRepairs struct {
	repairer
	mark func(list ...suspect) error // as lost
	pass *scrubPass
	segs *disks.Segments
	news news
	lost *lostList

	waiting identitySet
	noted   map[BID]*repair // the first of the waiting blocks; only these are named and marked if they are lost
	named   int             // blocks of this pass that were named as lost
	rested  time.Time       // the next walk may begin
}

const (
	// scrubLostMax bounds the lost blocks that a pass names and marks; further ones are only counted.
	scrubLostMax = 4096
	// settleShare: walks for waiting blocks take one part in so many of the time of a pass, at most.
	settleShare = 10
)

// begin forgets the damaged blocks of the pass before.
func (k *scrubRepairs) begin() { k.waiting, k.noted, k.named = nil, nil, 0 }

// mend replaces damaged blocks by intact copies, or else lets them wait.
func (k *scrubRepairs) mend(ctx context.Context, list []repair) {
	k.replace(ctx, list)
	k.count(list)
	for i := range list {
		if list[i].copyless() {
			k.remember(list[i].suspect)
		}
	}
}

// count counts the blocks for which there was a copy. Where there was no room for it, the next pass tries again.
func (k *scrubRepairs) count(list []repair) {
	for i := range list {
		if !list[i].copyless() {
			k.pass.damaged(1, list[i].err == nil)
		}
	}
	k.tell(list)
}

// tell reports the blocks of a list that were replaced.
func (k *scrubRepairs) tell(list []repair) {
	for i := range list {
		if r := &list[i]; r.err == nil {
			n := r.e.Addr.Segment()
			text := fmt.Sprintf("block %d at segment %d offset %d of %s was damaged and is replaced by an intact copy",
				r.bid, n, r.e.Addr.Offset(), k.segs.Path(n))
			k.news.event(Event{Code: "block-repaired", Text: text})
		}
	}
}

// remember lets a damaged block wait.
func (k *scrubRepairs) remember(l suspect) {
	if k.waiting == nil {
		k.waiting, k.noted = identitySet{}, map[BID]*repair{}
	}
	k.waiting.add(l.bid)
	if k.named+len(k.noted) < scrubLostMax {
		k.noted[l.bid] = &repair{suspect: l}
	}
}

// due says whether a phase should settle now. A pass takes days, and a waiting block has one copy meanwhile.
func (k *scrubRepairs) due() bool { return k.waiting.full() || !time.Now().Before(k.rested) }

// settle tries the waiting blocks once more, with their places, and reports the remaining ones as lost.
func (k *scrubRepairs) settle(ctx context.Context) error {
	if len(k.waiting) == 0 {
		return nil
	}
	began, noted, failed := time.Now(), k.noted, identitySet{}
	job := placeRepairs{blocks: k.waiting, throttle: k.pass.throttle}
	uncounted := k.waiting.count()
	k.waiting, k.noted = nil, nil
	job.damaged = func(l *suspect) bool {
		if was := noted[l.bid]; was != nil {
			return was.e.Addr == l.e.Addr
		}
		return !l.nowhere
	}
	job.done = func(list []repair) error {
		k.count(list)
		for _, r := range list {
			if !r.copyless() {
				failed.remove(r.bid)
				uncounted--
				continue
			}
			failed.add(r.bid)
			for _, p := range r.places {
				if was := noted[r.bid]; was != nil {
					was.places = addPlace(was.places, p, placesMax)
				}
			}
		}
		return nil
	}
	if err := k.byPlace(ctx, job); err != nil {
		return err
	}
	k.rested = time.Now().Add(time.Since(began) * (settleShare - 1))
	k.pass.damaged(uncounted, false) // some were overwritten meanwhile
	k.pass.note(func(r *ScrubResult) { r.Lost += failed.count() })
	var lost []*repair
	for _, b := range slices.Sorted(maps.Keys(noted)) {
		if failed.has(b) {
			lost = append(lost, noted[b])
		}
	}
	return k.giveUp(lost)
}

// retryDisplaced looks for intact copies of lost blocks whose noted places were overwritten or deleted. It walks the
// maps if a snapshot or a clone still has such a block. A block that stays lost is noted at its new place.
func (k *scrubRepairs) retryDisplaced(ctx context.Context) {
	job := placeRepairs{blocks: identitySet{}, throttle: k.rest, damaged: func(l *suspect) bool { return l.e.Lost() }}
	for _, b := range k.lost.takeDisplaced() {
		var e format.Entry
		if alive, _ := k.core.entry(b, &e, nil); alive && e.Lost() { // an unreadable identity is left to the scrub
			job.blocks.add(b)
		}
	}
	if len(job.blocks) == 0 {
		return
	}
	job.done = func(list []repair) error {
		k.tell(list)
		for _, r := range list {
			if r.err != nil {
				k.lost.note(r.places[0], r.bid)
			}
		}
		return nil
	}
	if err := k.byPlace(ctx, job); err != nil {
		k.news.Debug("lost blocks are left to the next scrub", "err", err)
	}
}

// giveUp marks blocks as lost, and names their places.
func (k *scrubRepairs) giveUp(lost []*repair) error {
	list := make([]suspect, len(lost))
	for i, r := range lost {
		list[i] = r.suspect
	}
	if err := k.mark(list...); err != nil {
		return err
	}
	k.named += len(lost)
	for _, r := range lost {
		for _, p := range r.places {
			k.lost.note(p, r.bid)
		}
		k.news.event(Event{Code: "block-lost",
			Text: fmt.Sprintf("a damaged block has no intact copy in reach: %v (and as many as share it)", r.places),
			Err:  corruptAt(k.segs, "block", r.e.Addr, r.e.Sum, 0, nil)})
	}
	return nil
}
