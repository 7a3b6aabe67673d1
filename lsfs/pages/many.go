package pages

import (
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

const (
	// manyMax is the number of pages that are read at once.
	manyMax = 128
	// manyGap is the gap that a run may have. A checkpoint writes the identity pages of a leaf side by side, and one of
	// them is often in RAM already.
	manyGap = format.PageSize
	// fetchersMax bounds the calls of Fetch that read at the same time. Further ones wait (BOUNDED).
	fetchersMax = 8
)

// many reads many pages at once: one after the other, the reads would take many times as long. Pages that stand side by
// side share a read.
type many struct {
	buf     []byte     // aligned
	list    []standing // to be read; their addresses are held
	runs    []run      // parts of list
	reads   [manyMax]device.Read
	batch   []*device.Read // a read for each run
	got     []fetched      // of readMany
	shelved []uint32       // of readMany: pages that need no read
}

// fetched is a page that was read and checked, and its content.
type fetched struct {
	loaded
	content []byte
}

func newMany() *many { return &many{buf: device.AlignedBuffer(manyMax * (format.PageSize + manyGap))} }

// free takes nil too.
func (m *many) free() {
	if m != nil {
		device.FreeAligned(m.buf)
	}
}

// add puts a missing page on the list, unless no device has its address. The caller has the lock.
func (m *many) add(pg *Pager, id uint32) bool {
	e := *pg.entry(id)
	held := pg.disks.Hold(e.Addr)
	if held {
		m.list = append(m.list, standing{id, e})
	}
	return held
}

// plan makes the batch of reads for the list.
func (m *many) plan(disks Disks) {
	sortByAddress(m.list)
	m.runs, m.batch = m.runs[:0], m.batch[:0]
	for list, buf := m.list, m.buf; len(list) > 0; {
		run := run(list[:1])
		for len(run) < len(list) && run.reaches(list[len(run)].Addr, manyGap) {
			run = list[:len(run)+1]
		}
		r := &m.reads[len(m.batch)]
		r.P, buf, list = buf[:run.bytes()], buf[run.bytes():], list[len(run):]
		disks.Plan(r, run[0].Addr)
		m.runs, m.batch = append(m.runs, run), append(m.batch, r)
	}
}

// retry reads the pages of failed runs one by one, so that a bad sector costs only its own page.
func (m *many) retry(disks Disks) {
	for i, run := range m.runs {
		whole := m.batch[i]
		if whole.Err == nil || len(run) == 1 {
			continue
		}
		whole.Err = nil
		for _, p := range run {
			single := &device.Read{P: run.part(p, whole)}
			disks.Plan(single, p.Addr)
			if disks.ReadBatch([]*device.Read{single}); single.Err != nil {
				clear(single.P) // it fails its checksum
			}
		}
	}
}

// finish calls use for each page that was read and is intact, and empties the list. The content is valid until the next
// read.
func (m *many) finish(disks Disks, use func(p standing, content []byte)) {
	for _, p := range m.list {
		disks.Release(p.Addr)
	}
	for i, run := range m.runs {
		for _, p := range run {
			if page := run.intact(p, m.batch[i]); page != nil {
				use(p, page)
			}
		}
	}
	m.list = m.list[:0]
}
