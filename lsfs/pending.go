package lsfs

import (
	"slices"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// pending is a write or a flush of the log that a device has not completed yet. All writes of hosts wait for it.
type pending struct {
	device atomic.Pointer[disks.Disk] // nil: none
	number atomic.Uint64              // of the operation
}

func (p *pending) begin(d device.Device) {
	m, _ := d.(*disks.Disk)
	p.number.Add(1)
	p.device.Store(m)
}

func (p *pending) end() { p.device.Store(nil) }

// wait is something that hosts wait for: the path of a device, and a number that changes when the device has answered.
type wait struct {
	path   string
	number uint64
}

// Pending returns what hosts wait for now: a write or flush of the log, a read of metadata, a read of their own, or,
// while operations wait for a checkpoint or for room, also on flash, any operation of a device. It returns the path of
// the device, and a number that changes when the device has answered. The path is empty if hosts wait for no device. If
// successive calls return the same number again and again, the device hangs. Only one goroutine calls Pending.
func (s *Store) Pending() (path string, number uint64) {
	before := s.waits
	s.waits = s.waitsNow()
	for _, w := range s.waits {
		if slices.Contains(before, w) {
			return w.path, w.number // the other waits may be short ones
		}
	}
	if len(s.waits) > 0 {
		return s.waits[0].path, s.waits[0].number
	}
	return "", 0
}

func (s *Store) waitsNow() (list []wait) {
	if path, number := s.log.inFlight(); path != "" {
		list = append(list, wait{path, number})
	}
	if d, number := s.pg.Awaited(); d != nil {
		list = append(list, wait{d.Path(), ^number}) // no operation of the log has this number
	}
	starved, small, large := s.starved() || s.flashShort(), s.smallReaders.stuck(), s.largeReaders.stuck()
	for _, d := range s.segs.Disks() {
		if yes, number := d.Pending(); yes && (starved || s.ckpt.awaited.Load()) {
			list = append(list, wait{d.Path(), number})
		}
		// While operations wait for room, the cleaner reads the segments that it empties.
		if yes, number := d.Reading(); yes && (starved || small || large) {
			list = append(list, wait{d.Path(), number})
		}
	}
	return list
}
