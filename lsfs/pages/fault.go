package pages

import (
	"slices"
	"time"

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

// faultsMax bounds the calls of Fault that read at the same time. Further ones wait (BOUNDED).
const faultsMax = 64

// faulters is what the calls of Fault share.
type faulters struct {
	buffers  chan []byte // parts of mem
	mem      []byte
	failures failures
}

func (f *faulters) init() {
	f.buffers, f.mem = make(chan []byte, faultsMax), device.AlignedBuffer(faultsMax*format.PageSize)
	for buf := range slices.Chunk(f.mem, format.PageSize) {
		f.buffers <- buf
	}
	f.failures.at = make(map[format.DirEntry]failure)
}

// Fault makes a page resident. It takes the lock itself, and reads without it. With hold the page stays in RAM until
// the next round: then the caller has the committing role. A page that is gone or resident already is no error: the
// caller walks again.
func (pg *Pager) Fault(id uint32, hold bool) error {
	buf := <-pg.faulters.buffers
	defer func() { pg.faulters.buffers <- buf }()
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
		if pg.shelf.has(id) {
			pg.mu.RUnlock()
			pg.mu.Lock()
			pg.Unshelve(id)
			pg.mu.Unlock()
			continue
		}
		e := *pg.entry(id)
		held := pg.disks.Hold(e.Addr)
		pg.mu.RUnlock()
		moved, err := pg.readPage(buf, e, hold && held)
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

// readPage reads a page from its disk, or returns the error of a recent slow failure. awaited says that the committing
// role waits for the page.
func (pg *Pager) readPage(buf []byte, e format.DirEntry, awaited bool) (moved bool, err error) {
	if err := pg.faulters.failures.recent(e, awaited); err != nil {
		return false, err
	}
	if awaited {
		pg.disks.Plan(&pg.awaited.page, e.Addr)
		pg.awaited.begin(pg.awaited.single)
		defer pg.awaited.end()
	}
	began := time.Now()
	moved, err = pg.disks.ReadPage(buf, e)
	pg.faulters.failures.note(e, began, err)
	return moved, err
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
