package pages

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

const (
	// manyMax is the number of pages that are read at once: as many as the readers have at the devices, and as many
	// again that wait.
	manyMax = 32
	// fetchersMax bounds the calls of Fetch that read at the same time. Further ones wait (BOUNDED).
	fetchersMax = 8
)

// many holds the buffers for reading many pages at once. One after the other, the reads would take many times as long.
type many struct {
	buf     []byte // aligned
	reads   [manyMax]device.Read
	batch   []*device.Read
	ids     [manyMax]uint32
	entries [manyMax]format.DirEntry
}

func newMany() *many {
	return &many{buf: device.AlignedBuffer(manyMax * format.PageSize), batch: make([]*device.Read, 0, manyMax)}
}

// free takes nil too.
func (m *many) free() {
	if m != nil {
		device.FreeAligned(m.buf)
	}
}

// FaultAll is Fault for many pages. It sorts and compacts ids. The caller has the committing role.
func (pg *Pager) FaultAll(ids []uint32, hold bool) error {
	if len(ids) == 1 {
		return pg.Fault(ids[0], hold)
	}
	if pg.many == nil {
		pg.many = newMany()
	}
	slices.Sort(ids)
	for some := range slices.Chunk(slices.Compact(ids), manyMax) {
		if pg.readMany(pg.many, some, hold) {
			continue
		}
		for _, id := range some {
			if err := pg.Fault(id, hold); err != nil {
				return err
			}
		}
	}
	return nil
}

// Fetch reads pages that will be needed in a moment, and says whether it got all of them. It only saves time, and holds
// no page. An unreadable page stays missing: Fault reports the error. Any goroutine may call Fetch. It sorts and
// compacts ids, and takes the lock itself.
func (pg *Pager) Fetch(ids []uint32) (all bool) {
	m := <-pg.fetchers
	if m == nil {
		m = newMany()
	}
	defer func() { pg.fetchers <- m }()
	all = true
	slices.Sort(ids)
	for some := range slices.Chunk(slices.Compact(ids), manyMax) {
		all = pg.readMany(m, some, false) && all
	}
	return all
}

// readMany reads up to manyMax pages at once, and says whether it got all of them. It leaves to Fault the pages that
// are damaged, that could not be read before, or that have moved meanwhile.
func (pg *Pager) readMany(m *many, ids []uint32, hold bool) (all bool) {
	all = pg.plan(m, ids, hold)
	if hold {
		pg.awaited.begin(m.batch)
		defer pg.awaited.end()
	}
	pg.disks.ReadBatch(m.batch)
	pg.nReads.Add(int64(len(m.batch)))
	var intact [manyMax]bool
	var sums [manyMax]summary
	for i, r := range m.batch {
		e := &m.entries[i]
		pg.disks.Release(e.Addr)
		// CHECKED: no page is used before its checksum agrees with the directory.
		if intact[i] = r.Err == nil && format.Checksum(r.P) == e.Sum; intact[i] {
			sums[i] = summaryOf(e.Kind, r.P)
		}
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	for i, r := range m.batch {
		id := m.ids[i]
		if pg.Missing(id) {
			if !intact[i] || *pg.entry(id) != m.entries[i] {
				all = false
				continue
			}
			pg.install(id, r.P, sums[i])
		}
		if hold {
			pg.Hold(id)
		}
	}
	return all
}

// plan makes the batch of reads for those of the pages that are missing, and says whether it has all of them.
func (pg *Pager) plan(m *many, ids []uint32, hold bool) (all bool) {
	pg.mu.RLock()
	defer pg.mu.RUnlock()
	m.batch, all = m.batch[:0], true
	for _, id := range ids {
		if !pg.Missing(id) {
			if hold {
				pg.Hold(id)
			}
			continue
		}
		e := *pg.entry(id)
		if pg.Unreadable(id) || !pg.disks.Hold(e.Addr) {
			all = false
			continue
		}
		i := len(m.batch)
		m.ids[i], m.entries[i] = id, e
		r := &m.reads[i]
		r.P = m.buf[i*format.PageSize:][:format.PageSize]
		pg.disks.Plan(r, e.Addr)
		m.batch = append(m.batch, r)
	}
	return all
}
