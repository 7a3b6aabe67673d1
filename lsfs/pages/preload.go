package pages

import (
	"slices"
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// preloadGap is the gap that a run may have: reading it takes less time than another read.
const preloadGap = 28 << 10

// preloader is one reader of Preload. It fills a new slab without the lock, so that nobody waits while the kernel finds
// the memory. Then the pager adopts the slab.
type preloader struct {
	pg    *Pager
	list  []standing // still to read, by address
	runs  []run      // for this slab; the first address of each is held
	goOn  func() bool
	buf   []byte // for a batch of runs
	slab  []byte
	pages []loaded // pages[i] is in frame i+1 of the slab: frame 0 of the first slab is none
}

// loaded is a page that was read and checked.
type loaded struct {
	standing
	summary
}

// Preload reads all pages that are not in RAM, in the order of their places. That takes a fraction of the time of
// reading each by itself. It skips pages that it cannot read or that are damaged: Fault deals with them when they are
// needed. So many readers work side by side, each with batches of depth reads. A reader calls goOn before each batch,
// and ends when that returns false or all frames are in use. Preload takes the lock itself.
func (pg *Pager) Preload(readers, depth int, goOn func() bool) {
	list := pg.notResident()
	sortByAddress(list)
	var all sync.WaitGroup
	for part := range slices.Chunk(list, max(len(list)/readers+1, slabFrames)) {
		all.Go(func() {
			p := &preloader{pg: pg, list: part, goOn: goOn, buf: device.AlignedBuffer(depth * runBytes)}
			defer device.FreeAligned(p.buf)
			for p.plan() {
				if more := p.read(); !p.adopt() || !more {
					return
				}
			}
		})
	}
	all.Wait()
}

// notResident lists the pages that are not in RAM. It releases the lock after each part of the page table.
// The list never grows under the lock, so pages that are evicted meanwhile may displace others from it.
func (pg *Pager) notResident() []standing {
	list := make([]standing, 0, max(pg.Pages()-pg.ResidentPages(), 0))
	for id, end := uint32(1), uint32(2); id < end; {
		pg.mu.RLock()
		end = pg.n
		for stop := min(end, id+perPart); id < stop; id++ {
			if pg.Missing(id) && !pg.Unreadable(id) && len(list) < cap(list) {
				list = append(list, standing{id, *pg.entry(id)})
			}
		}
		pg.mu.RUnlock()
	}
	return list
}

// plan takes the runs of one slab from the list. It returns false if there are none.
func (p *preloader) plan() bool {
	pg := p.pg
	p.runs = p.runs[:0]
	for room := slabFrames - 1; room > 0 && len(p.list) > 0; {
		var run run
		pg.mu.RLock()
		for ; len(p.list) > 0 && len(run) < room && run.reaches(p.list[0].Addr, preloadGap); p.list = p.list[1:] {
			if next := p.list[0]; pg.stands(next) && (len(run) > 0 || pg.disks.Hold(next.Addr)) {
				run = append(run, next)
			}
		}
		pg.mu.RUnlock()
		if len(run) > 0 {
			p.runs, room = append(p.runs, run), room-len(run)
		}
	}
	return len(p.runs) > 0
}

// read fills a new slab with the intact pages of the runs. It returns false if goOn has ended it.
func (p *preloader) read() (more bool) {
	p.slab, p.pages, more = device.AlignedBuffer(slabBytes), p.pages[:0], true
	for runs := range slices.Chunk(p.runs, len(p.buf)/runBytes) {
		if more = more && p.goOn(); more {
			p.readBatch(runs)
		}
		for _, run := range runs {
			p.pg.disks.Release(run[0].Addr)
		}
	}
	return more
}

func (p *preloader) readBatch(runs []run) {
	reads, batch := make([]device.Read, len(runs)), make([]*device.Read, len(runs))
	for i, run := range runs {
		batch[i] = &reads[i]
		batch[i].P = p.buf[i*runBytes:][:run.bytes()]
		p.pg.disks.Plan(batch[i], run[0].Addr)
	}
	p.pg.disks.ReadBatch(batch)
	for i, run := range runs {
		p.keep(run, &reads[i])
	}
}

// keep copies the intact pages of a run into the slab.
func (p *preloader) keep(run run, read *device.Read) {
	for _, s := range run {
		if page := run.intact(s, read); page != nil {
			p.pages = append(p.pages, loaded{s, summaryOf(s.Kind, page)})
			copy(p.slab[len(p.pages)*format.PageSize:], page)
		}
	}
}

// adopt makes the slab frames of the pager. If the pager may not grow, it copies the pages into spare frames. It
// returns false when these have run out.
func (p *preloader) adopt() bool {
	pg := p.pg
	pg.mu.Lock()
	defer pg.mu.Unlock()
	if !pg.mayGrow() {
		defer device.FreeAligned(p.slab)
		for i, page := range p.pages {
			if pg.spare.Len() > 0 && pg.stands(page.standing) {
				pg.Install(page.id, p.slab[(i+1)*format.PageSize:][:format.PageSize])
				pg.nReads.Add(1)
			}
		}
		return pg.spare.Len() > 0
	}
	first := pg.attach(p.slab)
	for i, page := range p.pages {
		if pg.stands(page.standing) {
			pg.admit(page.id, first+1+uint32(i), page.summary)
			pg.nReads.Add(1)
		}
	}
	pg.spareRest(first)
	return true
}
