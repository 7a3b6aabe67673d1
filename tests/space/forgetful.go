package main

import (
	"encoding/binary"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// forgetful is a device that drops the payload of the log's commits. Reads go through io_uring, like those of a node.
type forgetful struct {
	*device.Metered
	ended atomic.Bool // the power is gone: writes are dropped
	bulk  atomic.Bool // commits of the log are dropped, and so are flushes
}

// open makes d the device at path.
func (d *forgetful) open(path string) (device.Device, error) {
	file, err := device.Open(path, device.Options{})
	d.Metered = device.Meter(file)
	return d, err
}

// openForgetting opens a device so that all writes to it are dropped.
func openForgetting(path string) (device.Device, error) {
	var d forgetful
	d.ended.Store(true)
	return d.open(path)
}

// ofLog says whether a write is a commit of the log. Those of other streams have no sequence.
func ofLog(p []byte) bool {
	return len(p) >= format.CommitHeaderSize && string(p[:8]) == "TWCOMMIT" && binary.LittleEndian.Uint64(p[56:]) != 0
}

// drops says whether nothing of a write is kept.
func (d *forgetful) drops(p []byte) bool { return d.ended.Load() || d.bulk.Load() && ofLog(p) }

func (d *forgetful) WriteAt(p []byte, off int64) error {
	if d.drops(p) {
		return nil
	}
	if ofLog(p) {
		head := (int(binary.LittleEndian.Uint32(p[92:])) + format.PageSize - 1) &^ (format.PageSize - 1)
		p = p[:min(head, len(p))]
	}
	return d.Metered.WriteAt(p, off)
}

func (d *forgetful) Flush() error {
	if d.bulk.Load() || d.ended.Load() {
		return nil
	}
	return d.Metered.Flush()
}

func (d *forgetful) WriteThrough(p []byte, off int64) error {
	if err := d.WriteAt(p, off); err != nil {
		return err
	}
	return d.Flush()
}

// Holes denies them: the store would fill them with zeros, which a disk does not need.
func (*forgetful) Holes(_, _ int64) bool { return false }
