package lsfs

import (
	"cmp"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// seeker reads blocks from capacity disks. After random writes a MiB takes up to 256 seeks there, and a resync or a
// backup asks for many MiB at once: work for seconds. In one queue with all other reads it would hold up the reads of
// metadata, and with them all writes. So these reads have a pool of their own, and a spindle for each disk.
type seeker struct {
	mu       sync.Mutex
	pool     *device.ReadPool // made at first use
	spindles map[*disks.Disk]*spindle
}

// seekReaders bounds the threads of the pool, where there is no io_uring.
const seekReaders = 64

// of returns the spindle of a capacity disk.
func (k *seeker) of(d *disks.Disk) *spindle {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.pool == nil {
		k.pool, k.spindles = device.NewReadPool(seekReaders), map[*disks.Disk]*spindle{}
	}
	if k.spindles[d] == nil {
		k.spindles[d] = newSpindle(d, k.pool)
	}
	return k.spindles[d]
}

// rotating lists the capacity disks that need seeks.
func (k *seeker) rotating(segs *disks.Segments) []*disks.Disk {
	all := segs.Disks()
	found := make([]*disks.Disk, len(all))
	var probes sync.WaitGroup
	for i, d := range all {
		if d.Class == disks.Capacity && !d.Lost() {
			probes.Go(func() {
				if k.of(d).rotates(segs) {
					found[i] = d
				}
			})
		}
	}
	probes.Wait()
	return slices.DeleteFunc(found, func(d *disks.Disk) bool { return d == nil })
}

// queued is the number of reads that wait for the seeks of a rotating disk. A single one counts as none.
func (k *seeker) queued(segs *disks.Segments, d *disks.Disk) int {
	if n := d.Readers(); d.Class == disks.Capacity && 1 < n && k.of(d).rotates(segs) {
		return n
	}
	return 0
}

// read performs the batch of a context, whose reads are in the order of their addresses. Only copies are read in spans:
// a host would wait for their buffers, and for bad sectors in their gaps.
func (k *seeker) read(rc *readContext) (err error) {
	batch, flash := rc.batch, rc.from.flash
	if !slices.ContainsFunc(batch, seeks) {
		return flash.read(batch)
	}
	if len(batch) == 1 {
		return k.of(batch[0].Device.(*disks.Disk)).pool.ReadBatch(batch)
	}
	var reading sync.WaitGroup
	for rest := batch; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Device == rest[0].Device {
			n++
		}
		switch ofDisk, d := rest[:n], rest[0].Device.(*disks.Disk); {
		case !seeks(rest[0]):
			reading.Go(func() { _ = flash.read(ofDisk) }) // each read has its own error
		case rc.copies:
			reading.Go(func() { k.of(d).submitInSpans(rc.from.segs, ofDisk, &reading) })
		default:
			reading.Go(func() { k.of(d).submit(ofDisk, &reading) })
		}
		rest = rest[n:]
	}
	reading.Wait()
	for _, r := range batch {
		err = cmp.Or(err, r.Err)
	}
	return err
}

// seeks says whether a read goes to a capacity disk.
func seeks(r *device.Read) bool {
	d, ok := r.Device.(*disks.Disk)
	return ok && d.Class == disks.Capacity
}

// close ends the pool. No read is under way.
func (k *seeker) close() {
	if k.pool != nil {
		k.pool.Close()
	}
	for _, s := range k.spindles {
		s.close()
	}
}
