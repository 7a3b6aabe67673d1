package pages

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Disks is what a pager reads pages from.
type Disks interface {
	// Hold keeps the bytes at an address from being overwritten until Release. It refuses an address
	// that no device has. The caller has the lock.
	Hold(a format.Addr) bool
	Release(a format.Addr)
	// ReadPage reads the page of a directory entry into buf and compares its checksum. If it had to make a damaged
	// page again from parity, moved is true: the page has to be written to another place. An address that no device
	// has counts as damage.
	ReadPage(buf []byte, e format.DirEntry) (moved bool, err error)
	// Plan fills in device and offset of a read at an address that is held.
	Plan(r *device.Read, a format.Addr)
	// ReadBatch does many reads at once. Each read has its own error.
	ReadBatch(batch []*device.Read)
}

// Fault makes a page resident. It takes the lock itself, and reads without it. With hold the page stays in RAM until
// the next round: then the caller has the committing role. A page that is gone or resident already is no error: the
// caller walks again.
func (pg *Pager) Fault(id uint32, hold bool) error {
	buf := <-pg.buffers
	defer func() { pg.buffers <- buf }()
	for {
		pg.mu.RLock()
		p := pg.page(id)
		if p.flags&alive == 0 || p.frame != 0 {
			if hold {
				pg.Hold(id)
			}
			pg.mu.RUnlock()
			return nil
		}
		e := *pg.entry(id)
		held := pg.disks.Hold(e.Addr)
		pg.mu.RUnlock()
		if hold && held {
			pg.disks.Plan(&pg.awaited.page, e.Addr)
			pg.awaited.begin(pg.awaited.single)
		}
		moved, err := pg.disks.ReadPage(buf, e)
		if hold && held {
			pg.awaited.end()
		}
		if held {
			pg.disks.Release(e.Addr)
		}
		if err != nil {
			return err
		}
		pg.mu.Lock()
		if p.flags&alive != 0 && p.frame == 0 {
			if pg.entry(id).Addr != e.Addr {
				pg.mu.Unlock()
				continue
			}
			pg.Install(id, buf)
			if moved {
				pg.Touch(id) // the next checkpoint writes it to another place
			}
		}
		if hold {
			pg.Hold(id)
		}
		pg.mu.Unlock()
		pg.nReads.Add(1)
		return nil
	}
}

// Rewrite makes a page dirty, so that the next checkpoint writes it elsewhere. live is false if the directory names
// another place than at for it. stored is what the caller has read at that place, or nil: if it is intact, the page is
// not read again. Rewrite takes the lock itself.
func (pg *Pager) Rewrite(id uint32, at format.Addr, stored []byte) (live bool, err error) {
	stands := func() bool { return pg.Alive(id) && pg.entry(id).Addr == at }
	for {
		pg.mu.RLock()
		live, missing, sum := stands(), false, uint32(0)
		if live {
			missing, sum = pg.Missing(id), pg.entry(id).Sum
		}
		pg.mu.RUnlock()
		if !live {
			return false, nil
		}
		// CHECKED: no page is used before its checksum agrees with the directory.
		intact := missing && stored != nil && format.Checksum(stored) == sum
		if missing && !intact {
			if err := pg.Fault(id, false); err != nil {
				return false, err
			}
		}
		pg.mu.Lock()
		if intact && stands() && pg.Missing(id) {
			pg.Install(id, stored)
			pg.unuse(pg.page(id).frame) // nobody has asked for it
		}
		done := stands() && pg.Resident(id)
		if done {
			pg.Touch(id)
		}
		pg.mu.Unlock()
		if done {
			return true, nil
		}
	}
}

// manyMax is the number of pages that are read at once: as many as the readers have at the devices, and as many again
// that wait.
const manyMax = 32

// many holds the buffers for reading many pages at once. It belongs to the committing role, also in replay. The pages
// that a batch of operations needs are known beforehand: reading them one after the other would take many times as
// long.
type many struct {
	buf     []byte // aligned, made at first use
	reads   [manyMax]device.Read
	batch   []*device.Read
	ids     [manyMax]uint32
	entries [manyMax]format.DirEntry
}

// FaultAll is Fault for many pages. It sorts and compacts ids. The caller has the committing role.
func (pg *Pager) FaultAll(ids []uint32, hold bool) error {
	if len(ids) == 1 {
		return pg.Fault(ids[0], hold)
	}
	m := &pg.many
	if m.buf == nil {
		m.buf = device.AlignedBuffer(manyMax * format.PageSize)
		m.batch = make([]*device.Read, 0, manyMax)
	}
	slices.Sort(ids)
	for ids = slices.Compact(ids); len(ids) > 0; {
		n := min(len(ids), manyMax)
		if err := pg.faultSome(ids[:n], hold); err != nil {
			return err
		}
		ids = ids[n:]
	}
	return nil
}

func (pg *Pager) faultSome(ids []uint32, hold bool) error {
	m := &pg.many
	m.batch = m.batch[:0]
	again := false
	single := uint32(0)
	pg.mu.RLock()
	for _, id := range ids {
		if !pg.Missing(id) {
			if hold {
				pg.Hold(id)
			}
			continue
		}
		e := *pg.entry(id)
		if !pg.disks.Hold(e.Addr) {
			single = id
			break
		}
		i := len(m.batch)
		m.ids[i], m.entries[i] = id, e
		r := &m.reads[i]
		r.P = m.buf[i*format.PageSize : (i+1)*format.PageSize]
		pg.disks.Plan(r, e.Addr)
		m.batch = append(m.batch, r)
	}
	pg.mu.RUnlock()
	if single != 0 {
		pg.releaseMany()
		return pg.Fault(single, hold) // which reports what is wrong with it
	}
	pg.awaited.begin(m.batch)
	pg.disks.ReadBatch(m.batch)
	pg.awaited.end()
	pg.releaseMany()
	pg.nReads.Add(int64(len(m.batch)))
	pg.mu.Lock()
	for i, r := range m.batch {
		id := m.ids[i]
		if pg.Missing(id) {
			// CHECKED: no page is used before its checksum agrees with the directory. A page that is damaged, or has
			// moved meanwhile, is left to Fault.
			if e := &m.entries[i]; pg.entry(id).Addr != e.Addr || r.Err != nil || format.Checksum(r.P) != e.Sum {
				again = true
				continue
			}
			pg.Install(id, r.P)
		}
		if hold {
			pg.Hold(id)
		}
	}
	pg.mu.Unlock()
	for i := 0; again && i < len(m.batch); i++ {
		if err := pg.Fault(m.ids[i], hold); err != nil {
			return err
		}
	}
	return nil
}

func (pg *Pager) releaseMany() {
	for i := range pg.many.batch {
		pg.disks.Release(pg.many.entries[i].Addr)
	}
}
