package lsfs

import (
	"context"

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
// that cannot be read.
func (k *repairer) byPlace(ctx context.Context, job placeRepairs) error {
	q := k.queue(ctx, job)
	defer q.close()
	w := k.placeWalk(job, q.add)
	defer w.close()
	err := w.eachLiveLeaf(ctx, k.core.holders(), func(int) (more bool, err error) {
		err = q.advance()
		return len(job.blocks) > 0, err
	})
	if err != nil {
		return err
	}
	return q.finish()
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
