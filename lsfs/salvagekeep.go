package lsfs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// keeper enters the blocks of salvaged segments into the new store, whose cleaner does not run.
type keeper struct {
	core    keepStore
	segs    *disks.Segments
	news    news
	salvage *salvager
	reader  func() *walker
	paging  time.Duration // sum of adopted.paging
}

// keepStore is what keeping salvaged blocks needs of the store.
type keepStore interface {
	createVolume(id vol.ID, blocks uint64) error
	adoptBlocks(list []format.BlockEntry) (adopted, error)
	knowsBlock(fp *dedup.Fingerprint) bool
	roomToKeep() bool
}

func newKeeper(s *Store, x *salvager) *keeper {
	h := &heads{locks: map[*disks.Disk]*device.IOLock{}}
	return &keeper{core: core{s}, segs: s.segs, news: s.news, salvage: x, reader: func() *walker {
		return &walker{s: s, heads: h, red: dedup.NewReducer(s.cfg.Key), buf: device.AlignedBuffer(int(s.segs.Bytes))}
	}}
}

// run walks the segments and enters their blocks.
func (k *keeper) run(ctx context.Context, progress func(SalvageProgress)) error {
	x := k.salvage
	if err := k.core.createVolume(SalvageVolume, VolumeBlocksMax); err != nil {
		return err
	}
	next, stop := k.walkAll(ctx)
	defer stop()
	size := int64(k.segs.Bytes)
	at := SalvageProgress{Total: int64(len(x.walk)) * size}
	left := x.walk
	for ; len(left) > 0; left = left[1:] {
		if x.report.LacksRAM = k.lacksRAM(); x.report.LacksRAM {
			break
		}
		w, err := next()
		if err != nil {
			return err
		}
		if !k.core.roomToKeep() {
			break
		}
		at.Done += size
		x.report.Read += size
		x.report.Damaged += w.damaged
		if w.err != nil {
			k.news.Warn("a segment cannot be salvaged", "segment", w.segment, "err", w.err)
		}
		kept, err := k.keep(&w)
		if err != nil {
			return err
		}
		if kept == 0 && len(w.blocks) == 0 && w.err != nil {
			x.report.LetGo++
		}
		at.Kept = x.report.Bytes
		if progress != nil {
			progress(at)
		}
	}
	stop()
	k.segs.Change(func() {
		for _, n := range slices.Concat(left, x.keep) {
			k.segs.Seal(n, 0) // nothing in it is live: checkpoints make it free
		}
	})
	x.report.LetGo += len(left)
	return nil
}

// Metadata that is not in RAM may slow a salvage down to about a quarter of a link of 1 Gbit/s. On rotating disks it
// can take a second for each MiB that was written at random.
const pagingGrace, pagingOfMiB = 30 * time.Second, 30 * time.Millisecond

// lacksRAM says whether sending the remaining blocks is better than keeping them: no resync would find them in the
// index, or their metadata does not stay in RAM and takes too long to read.
func (k *keeper) lacksRAM() bool {
	r := &k.salvage.report
	return r.Findable <= r.Blocks*dedup.BlockSize || pagingGrace+time.Duration(r.Read>>20)*pagingOfMiB < k.paging
}

// walkAll walks the segments, several at a time. next returns them in the order of salvager.walk, whichever is done
// first: which copy of a block is kept, and which of the blocks that had one slot, depends on that order, and the best
// segments come first. stop ends the work and waits for that; it may be called twice.
func (k *keeper) walkAll(ctx context.Context) (next func() (walked, error), stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	type job struct {
		segment uint32
		found   chan walked
	}
	todo, order := make(chan job), make(chan job, salvageWorkers)
	var group sync.WaitGroup
	group.Go(func() {
		defer close(todo)
		for _, n := range k.salvage.walk {
			j := job{n, make(chan walked, 1)}
			for _, to := range []chan job{order, todo} {
				select {
				case to <- j:
				case <-ctx.Done():
					return
				}
			}
		}
	})
	for range salvageWorkers {
		group.Go(func() {
			w := k.reader()
			defer device.FreeAligned(w.buf)
			for j := range todo {
				j.found <- w.segment(j.segment)
			}
		})
	}
	next = func() (w walked, err error) {
		var j job
		select {
		case j = <-order:
		case <-ctx.Done():
			return w, ctx.Err()
		}
		select {
		case w = <-j.found:
		case <-ctx.Done():
			return w, ctx.Err()
		}
		return w, nil
	}
	return next, func() {
		cancel()
		group.Wait()
	}
}

// keep enters those blocks of a segment that the store does not have yet, and seals the segment.
func (k *keeper) keep(w *walked) (kept int, err error) {
	x, n := k.salvage, w.segment
	if k.worthKeeping(w) {
		slices.SortFunc(w.blocks, func(a, b format.BlockEntry) int {
			switch p, q := BID(a.BID), BID(b.BID); {
			case p.slot() != q.slot():
				return int(int64(p.slot()) - int64(q.slot()))
			default:
				return int(q.generation()) - int(p.generation()) // the newest of a slot first
			}
		})
		batch := max(salvageBatch, int(k.segs.Bytes/dedup.BlockSize))
		for list := w.blocks; len(list) > 0; {
			done, err := k.core.adoptBlocks(list[:min(len(list), batch)])
			if err != nil {
				return kept, err
			}
			kept += done.blocks
			k.paging += done.paging
			x.report.Blocks += int64(done.blocks)
			x.report.Bytes += done.bytes
			x.report.Again += int64(done.again)
			list = list[done.looked:]
		}
	} else {
		x.report.LetGo++
	}
	k.segs.Change(func() {
		stream, written := uint8(streamLog), x.ages[n]
		if !x.bySeq[n] {
			stream, written = streamCold, x.old.Durable
			if k.segs.ClassOf(n) == disks.Capacity {
				stream = streamCapacity
			}
		}
		k.segs.Label(n, stream)
		k.segs.Seal(n, written)
	})
	return kept, nil
}

// worthKeeping reports whether the new blocks of a segment are worth the room that it takes. While at least a quarter
// of the pool is free, they always are.
func (k *keeper) worthKeeping(w *walked) bool {
	if k.segs.Free() >= k.segs.Active()/4 {
		return true
	}
	adds := uint32(0)
	for i := range w.blocks {
		if !k.core.knowsBlock(&w.blocks[i].Fingerprint) {
			adds += w.blocks[i].Share()
		}
	}
	return adds >= k.segs.Bytes/8
}
