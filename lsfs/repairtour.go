package lsfs

import (
	"context"

	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/vol"
)

// DonorSpots returns where the Donor stores ascending blocks of a volume or snapshot, up to tour.LocateMax. It returns
// nil if that is not known, or if the order of reads does not matter there. It may block.
type DonorSpots func(ctx context.Context, id vol.ID, blocks []vol.BlockNo) []tour.Spot

// repairTour repairs the blocks of a job that are fragmented on the donor's rotating disks, in the order of the disks.
// It only saves time: repairer.byPlace follows, and attempts whatever is left.
type repairTour struct {
	*repairer
	job   placeRepairs
	spots DonorSpots
	bytes int           // of a tour
	met   []vol.BlockNo // places of the job's blocks, which the walk has passed
}

// run walks the maps of all volumes and snapshots.
func (r *repairTour) run(ctx context.Context) error {
	w := r.placeWalk(r.job, func(_ BID, p Place) { r.met = append(r.met, p.Start) })
	defer w.close()
	for _, v := range r.core.holders() {
		if err := r.walk(ctx, w, v); err != nil {
			return err
		}
	}
	return nil
}

// walk walks one map, as long as the donor tells spots.
func (r *repairTour) walk(ctx context.Context, w *leafWalk, v *Volume) error {
	told := true
	t := tour.New(func(blocks []vol.BlockNo) []tour.Spot {
		if spots := r.spots(ctx, v.id, blocks); spots != nil {
			return spots
		}
		told = false
		return make([]tour.Spot, len(blocks))
	}, r.bytes)
	if t.Locate([]vol.BlockNo{0}); !told {
		return nil
	}
	r.met = nil
	err := w.eachLiveLeaf(ctx, []*Volume{v}, func(int) (more bool, err error) {
		if len(r.met) >= tour.StretchBlocks {
			t.AddFragmented(r.met)
			r.met = r.met[:0]
		}
		if t.Full() {
			err = r.travel(ctx, t, v)
		}
		return told && len(r.job.blocks) > 0, err
	})
	if err != nil {
		return err
	}
	t.AddFragmented(r.met)
	return r.travel(ctx, t, v)
}

// travel empties a tour, and attempts its blocks.
func (r *repairTour) travel(ctx context.Context, t *tour.Tour, v *Volume) error {
	q := r.queue(ctx, r.job)
	defer q.close()
	for part := range t.Take(DonorBlocks) {
		v.Expect(part)
		for _, no := range part {
			if l, err := v.locate(no, nil); err == nil && l.bid != 0 && r.job.blocks.has(l.bid) {
				q.add(l.bid, Place{v.id, no, 1})
			}
		}
		q.cut() // the next part is on another disk
		if err := q.advance(); err != nil {
			return err
		}
	}
	return q.finish()
}
