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
// metadata, and with them all writes.
//
// So these reads have a pool of their own. And requests with several reads take turns for a few places at each disk, so
// that a short request waits only for a few seeks.
type seeker struct {
	mu     sync.Mutex
	pool   *device.ReadPool // made at first use
	places map[device.Device]chan struct{}
}

const (
	// seeksMax is the number of places at a disk: enough for the disk to choose short seeks.
	seeksMax = 16
	// seekReaders bounds the threads of the pool, where there is no io_uring.
	seekReaders = 64
)

// of returns the pool, and the places of a disk.
func (k *seeker) of(d device.Device) (*device.ReadPool, chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.pool == nil {
		k.pool, k.places = device.NewReadPool(seekReaders), map[device.Device]chan struct{}{}
	}
	if k.places[d] == nil {
		k.places[d] = make(chan struct{}, seeksMax)
	}
	return k.pool, k.places[d]
}

// read is ReadPool.ReadBatch for reads in the order of their addresses. Those of flash go to the pool of that name.
func (k *seeker) read(flash *device.ReadPool, batch []*device.Read) (err error) {
	if !slices.ContainsFunc(batch, seeks) {
		return flash.ReadBatch(batch)
	}
	if len(batch) == 1 {
		pool, _ := k.of(batch[0].Device)
		return pool.ReadBatch(batch)
	}
	var reading sync.WaitGroup
	for rest := batch; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Device == rest[0].Device {
			n++
		}
		if ofDisk := rest[:n]; seeks(rest[0]) {
			reading.Go(func() { k.submit(ofDisk, &reading) })
		} else {
			reading.Go(func() { _ = flash.ReadBatch(ofDisk) }) // each read has its own error
		}
		rest = rest[n:]
	}
	reading.Wait()
	for _, r := range batch {
		err = cmp.Or(err, r.Err)
	}
	return err
}

// submit starts reads of one disk, each when it has a place. reading counts them until they end.
func (k *seeker) submit(reads []*device.Read, reading *sync.WaitGroup) {
	pool, places := k.of(reads[0].Device)
	done := func(*device.Read) {
		<-places
		reading.Done()
	}
	reading.Add(len(reads))
	for _, r := range reads {
		places <- struct{}{}
		r.Done = done
		pool.Submit(r)
	}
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
}
