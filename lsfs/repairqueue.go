package lsfs

import (
	"context"
	"slices"
	"time"
)

// repairQueue attempts the repairs of a job in parcels. The copies of several parcels are fetched and verified at once,
// so the donor's disks, the link and the log all work at the same time. They are stored in the order of their parcels,
// by the goroutine that owns the queue. Only that goroutine uses the job.
//
//	add -> next -> ready -> flying -> stored, and passed to job.done
type repairQueue struct {
	*repairer
	job    placeRepairs
	ctx    context.Context
	cancel context.CancelFunc

	next   placeList
	ready  [][]repair
	flying []parcel
	stored int // parcels so far
}

// parcel is a list of repairs whose copies are being fetched.
type parcel struct {
	list    []repair
	arrived chan struct{}
}

// parcelsMax bounds the parcels under way, a MiB each. A queue begins with one and adds one for each that is stored, so
// little travels in vain if the job ends for want of room.
const parcelsMax = 16

// queue returns an empty queue, which the caller closes.
func (k *repairer) queue(ctx context.Context, job placeRepairs) *repairQueue {
	q := &repairQueue{repairer: k, job: job}
	q.ctx, q.cancel = context.WithCancel(ctx)
	return q
}

// add notes a place of a block. It does not block.
func (q *repairQueue) add(b BID, p Place) {
	if len(q.next.repairs) == DonorBlocks && !q.next.has(b) {
		q.cut()
	}
	q.next.add(suspect{bid: b}, p)
}

// cut ends the parcel that is being collected.
func (q *repairQueue) cut() {
	if list := q.next.take(); len(list) > 0 {
		q.ready = append(q.ready, list)
	}
}

// advance starts the parcels that are ready, and stores earlier ones. It waits only while too many are under way.
func (q *repairQueue) advance() (err error) {
	for err == nil {
		switch {
		case len(q.ready) > 0 && len(q.flying) < min(1+q.stored, parcelsMax):
			q.start(q.ready[0])
			q.ready = slices.Delete(q.ready, 0, 1)
		case len(q.ready) > 0 || len(q.flying) > 0 && len(q.flying[0].arrived) > 0:
			err = q.storeFirst()
		default:
			return q.ctx.Err()
		}
	}
	return err
}

// finish returns when all added blocks have had their attempt.
func (q *repairQueue) finish() error {
	q.cut()
	err := q.advance()
	for err == nil && len(q.flying) > 0 {
		err = q.storeFirst()
	}
	return err
}

// close drops the parcels that are under way.
func (q *repairQueue) close() {
	q.cancel()
	for _, p := range q.flying {
		<-p.arrived
	}
}

// start begins to fetch the blocks of a list that still need their repair.
func (q *repairQueue) start(list []repair) {
	bids := make([]BID, len(list))
	for i := range list {
		bids[i] = list[i].bid
	}
	q.core.fetchEntries(bids)
	p := parcel{list[:0], make(chan struct{}, 1)}
	for i := range list {
		if r := &list[i]; q.needed(&r.suspect) {
			p.list = append(p.list, *r)
		}
	}
	q.flying = append(q.flying, p)
	go func() {
		q.fetch(q.ctx, p.list)
		p.arrived <- struct{}{}
	}()
}

// needed reads the entry of a block, and says whether the job still has to repair it.
func (q *repairQueue) needed(l *suspect) bool {
	alive, err := q.core.entry(l.bid, &l.e, nil)
	if l.nowhere = !alive; err == nil && !q.job.damaged(l) {
		q.job.blocks.remove(l.bid)
	}
	return q.job.blocks.has(l.bid)
}

// storeFirst waits for the oldest parcel and stores its copies. It leaves operations half of the log's time.
func (q *repairQueue) storeFirst() error {
	p := q.flying[0]
	q.flying = slices.Delete(q.flying, 0, 1)
	if <-p.arrived; q.ctx.Err() != nil {
		return q.ctx.Err() // and not the want of a copy
	}
	began := time.Now()
	// An earlier parcel may have had the same block. And the donor has no copy of a block that a host has overwritten
	// meanwhile.
	list := slices.DeleteFunc(p.list, func(r repair) bool {
		return !q.job.blocks.has(r.bid) || r.copyless() && !r.nowhere && !q.needed(&suspect{bid: r.bid})
	})
	q.storeAll(list)
	for i := range list {
		if !list[i].copyless() {
			q.job.blocks.remove(list[i].bid)
		}
	}
	q.stored++
	err := q.job.done(list)
	q.core.yield(&q.pauses, time.Since(began), q.ctx.Done())
	return err
}
