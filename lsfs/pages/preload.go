package pages

import (
	"cmp"
	"slices"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

const (
	// A run is read at once, with everything that stands between its pages. A gap of runGap bytes takes less time than
	// another read.
	runBytes, runGap = 256 << 10, 32 << 10
	runsAtOnce       = 16
)

// standing is a page that is not in RAM, and its place.
type standing struct {
	id uint32
	format.DirEntry
}

// Preload reads all pages that are not in RAM, in the order of their places. That takes a fraction of the time of
// reading each by itself. It skips pages that it cannot read or that are damaged: Fault deals with them when they are
// needed. Between two reads it calls goOn, and it ends when that returns false or all frames are in use. Preload takes
// the lock itself.
func (pg *Pager) Preload(goOn func() bool) {
	list := pg.notResident()
	slices.SortFunc(list, func(a, b standing) int { return cmp.Compare(a.Addr, b.Addr) })
	buf := device.AlignedBuffer(runsAtOnce * runBytes)
	defer device.FreeAligned(buf)
	for len(list) > 0 && pg.ResidentPages() < int64(pg.Frames()) && goOn() {
		list = pg.preloadRuns(list, buf)
	}
}

// notResident lists the pages that are not in RAM. It releases the lock after each part of the page table.
func (pg *Pager) notResident() (list []standing) {
	for id, end := uint32(1), uint32(2); id < end; {
		pg.mu.RLock()
		end = pg.n
		for stop := min(end, id+perPart); id < stop; id++ {
			if pg.Missing(id) && !pg.Unreadable(id) {
				list = append(list, standing{id, *pg.entry(id)})
			}
		}
		pg.mu.RUnlock()
	}
	return list
}

// stands says whether a page of the list is still at its place, and still not in RAM.
func (pg *Pager) stands(p standing) bool { return pg.Missing(p.id) && *pg.entry(p.id) == p.DirEntry }

// preloadRuns reads the first runs of a list, and returns the rest of the list.
func (pg *Pager) preloadRuns(list []standing, buf []byte) (rest []standing) {
	var reads [runsAtOnce]device.Read
	var runs [runsAtOnce][]standing
	var batch []*device.Read
	for len(list) > 0 && len(batch) < runsAtOnce {
		pg.mu.RLock()
		held := pg.stands(list[0]) && pg.disks.Hold(list[0].Addr)
		pg.mu.RUnlock()
		if !held {
			list = list[1:]
			continue
		}
		n := runLength(list)
		run := list[:n]
		list = list[n:]
		defer pg.disks.Release(run[0].Addr)
		i := len(batch)
		size := int(run[n-1].Addr-run[0].Addr) + format.PageSize
		runs[i], reads[i].P = run, buf[i*runBytes:][:size]
		pg.disks.Plan(&reads[i], run[0].Addr)
		batch = append(batch, &reads[i])
	}
	pg.disks.ReadBatch(batch)
	for i, r := range batch {
		if r.Err == nil {
			pg.installRun(runs[i], r.P)
		}
	}
	return list
}

// installRun installs the pages of a run from the bytes that were read.
func (pg *Pager) installRun(run []standing, read []byte) {
	for _, p := range run {
		page := read[p.Addr-run[0].Addr:][:format.PageSize]
		// CHECKED: no page is used before its checksum agrees with the directory.
		if format.Checksum(page) != p.Sum {
			continue
		}
		pg.mu.Lock()
		if pg.stands(p) {
			pg.Install(p.id, page)
			pg.nReads.Add(1)
		}
		pg.mu.Unlock()
	}
}

// runLength is the number of pages at the beginning of a list that one read should read.
func runLength(list []standing) int {
	first, n := list[0].Addr, 1
	for n < len(list) && list[n].Addr.Segment() == first.Segment() && list[n].Addr-list[n-1].Addr <= runGap &&
		list[n].Addr-first <= runBytes-format.PageSize {
		n++
	}
	return n
}
