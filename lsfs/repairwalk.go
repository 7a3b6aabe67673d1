package lsfs

import (
	"context"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// placeRepairs says what byPlace repairs, and takes the results.
type placeRepairs struct {
	// blocks loses each block for which there was a copy. The others are tried again at their next places.
	blocks identitySet
	// damaged says whether a block still needs the repair. nowhere is set if its identity does not exist.
	damaged  func(l *suspect) bool
	throttle readThrottle
	// done gets the attempts. An error ends the walk.
	done func(list []repair) error
}

// byPlace walks the maps of all volumes and snapshots, and repairs blocks as it meets them. It goes on after a page
// that cannot be read, and leaves operations half of the time.
func (k *repairer) byPlace(ctx context.Context, job placeRepairs) error {
	var met placeList
	w := k.placeWalk(job, func(b BID, p Place) { met.add(suspect{bid: b}, p) })
	defer w.close()
	err := w.eachLiveLeaf(ctx, k.core.holders(), func(int) (more bool, err error) {
		if len(met.repairs) >= fetchedTogether {
			err = k.attempt(ctx, job, met.take())
		}
		return len(job.blocks) > 0, err
	})
	if err != nil {
		return err
	}
	return k.attempt(ctx, job, met.take())
}

// placeWalk returns a walk that calls f under the read lock for each place of a job's blocks. The caller closes it.
func (k *repairer) placeWalk(job placeRepairs, f func(b BID, p Place)) *leafWalk {
	return k.core.leafWalk(job.throttle, func(v vol.ID, first uint64, _ uint32, leaf []byte) {
		for i := range format.WordsPerPage {
			if b := BID(format.Word(leaf, i)); b != 0 && job.blocks.has(b) {
				f(b, Place{v, vol.BlockNo(first) + vol.BlockNo(i), 1})
			}
		}
	})
}

// attempt repairs blocks that a walk has met.
func (k *repairer) attempt(ctx context.Context, job placeRepairs, met []repair) error {
	began, list := time.Now(), met[:0]
	for _, r := range met {
		alive, err := k.core.entry(r.bid, &r.e, nil)
		if r.nowhere = !alive; err == nil && !job.damaged(&r.suspect) {
			job.blocks.remove(r.bid)
			continue
		}
		list = append(list, r)
	}
	k.replace(ctx, list)
	for i := range list {
		if ctx.Err() != nil && list[i].err != nil {
			return ctx.Err() // and not the want of a copy
		}
		if !list[i].copyless() {
			job.blocks.remove(list[i].bid)
		}
	}
	err := job.done(list)
	k.core.yield(&k.pauses, time.Since(began), ctx.Done())
	return err
}

// placesMax bounds the runs of places that are listed for one block.
const placesMax = 16

// placeList collects the places of blocks, in the order in which the blocks are met.
type placeList struct {
	repairs []repair
	index   map[BID]int
}

func (l *placeList) add(b suspect, p Place) {
	if l.index == nil {
		l.index = make(map[BID]int)
	}
	i, ok := l.index[b.bid]
	if !ok {
		i = len(l.repairs)
		l.index[b.bid], l.repairs = i, append(l.repairs, repair{suspect: b})
	}
	l.repairs[i].places = addPlace(l.repairs[i].places, p, placesMax)
}

// take empties the list.
func (l *placeList) take() []repair {
	repairs := l.repairs
	*l = placeList{}
	return repairs
}
