package main

import (
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
)

// bareBuffer holds the data of all writes that a row has in flight.
const bareBuffer = 16 << 20

// bareCopy is one copy of the bare mirror. It writes all waiting blocks with one durable write, again and again, and
// begins anew at the end of its disk.
type bareCopy struct {
	disk   *device.Metered
	stored func(blocks uint64) // gets the number of all blocks that are durable

	mu      sync.Mutex
	wake    sync.Cond
	waiting []byte // aligned
}

func newBareCopy(path string, stored func(uint64)) (*bareCopy, error) {
	d, err := device.Open(path, device.Options{})
	if err != nil {
		return nil, err
	}
	c := &bareCopy{disk: device.Meter(d), stored: stored, waiting: device.AlignedBuffer(bareBuffer)[:0]}
	c.wake.L = &c.mu
	return c, nil
}

// add queues whole blocks. They are written after the next kick at the latest.
func (c *bareCopy) add(blocks []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = append(c.waiting, blocks...)
}

func (c *bareCopy) kick() { c.wake.Signal() }

// run writes until the disk fails.
func (c *bareCopy) run() error {
	buf := device.AlignedBuffer(bareBuffer)
	blocks, at := uint64(0), int64(0)
	for {
		c.mu.Lock()
		for len(c.waiting) == 0 {
			c.wake.Wait()
		}
		buf, c.waiting = c.waiting, buf[:0]
		c.mu.Unlock()
		if c.disk.Size() < at+int64(len(buf)) {
			at = 0
		}
		if err := c.disk.WriteThrough(buf, at); err != nil {
			return err
		}
		at += int64(len(buf))
		blocks += uint64(len(buf) / dedup.BlockSize)
		c.stored(blocks)
	}
}
