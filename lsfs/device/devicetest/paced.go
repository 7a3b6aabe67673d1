package devicetest

import (
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
)

// Paced is a device with a limited speed: so many bytes a second, reads and writes together, one
// operation after another as a disk transfers them, and a time for each flush. The limits may
// change while the device is in use.
type Paced struct {
	device.Device
	Sleep func(time.Duration) // time.Sleep, unless it is replaced before the first use

	mu    sync.Mutex
	rate  float64 // bytes a second; 0: no limit
	flush time.Duration
	seek  time.Duration
	head  int64     // offset behind the last transfer
	free  time.Time // end of the transfers so far
	wrote int64
}

// Pace puts a limit on a device. Without a call of Set there is none.
func Pace(d device.Device) *Paced { return &Paced{Device: d, Sleep: time.Sleep} }

// Set changes the limits: bytes a second, 0 for none, and the time of a flush.
func (d *Paced) Set(bytesPerSecond int64, flush time.Duration) {
	d.mu.Lock()
	d.rate, d.flush = float64(bytesPerSecond), flush
	d.mu.Unlock()
}

// SetSeek sets the time that a transfer takes longer if it does not begin where the last one ended.
func (d *Paced) SetSeek(seek time.Duration) {
	d.mu.Lock()
	d.seek = seek
	d.mu.Unlock()
}

// Wrote is how many bytes have been written.
func (d *Paced) Wrote() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.wrote
}

// pass reserves the time in which the disk transfers n bytes at off, or flushes, and returns
// its end.
func (d *Paced) pass(off int64, n int, flush, write bool) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); d.free.Before(now) {
		d.free = now
	}
	if d.rate > 0 {
		d.free = d.free.Add(time.Duration(float64(n) / d.rate * 1e9))
	}
	if flush {
		d.free = d.free.Add(d.flush)
	} else {
		if off != d.head {
			d.free = d.free.Add(d.seek)
		}
		d.head = off + int64(n)
	}
	if write {
		d.wrote += int64(n)
	}
	return d.free
}

// ReadAt is Device.ReadAt.
func (d *Paced) ReadAt(p []byte, off int64) error {
	end := d.pass(off, len(p), false, false)
	err := d.Device.ReadAt(p, off)
	d.Sleep(time.Until(end)) // the time of the device below is a part of it
	return err
}

// WriteAt is Device.WriteAt.
func (d *Paced) WriteAt(p []byte, off int64) error {
	end := d.pass(off, len(p), false, true)
	err := d.Device.WriteAt(p, off)
	d.Sleep(time.Until(end))
	return err
}

// Flush is Device.Flush.
func (d *Paced) Flush() error {
	end := d.pass(0, 0, true, false)
	err := d.Device.Flush()
	d.Sleep(time.Until(end))
	return err
}
