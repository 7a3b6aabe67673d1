package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// unreadableMost is how many unreadable pages of a segment are skipped, because a device may take seconds to report
// each of them. Where more are unreadable, a scrub moves the intact blocks.
const unreadableMost = 16

// readAround reads a segment, or a range of one, into buf. It reads in parts, so that reads of hosts get in between. It
// skips up to unreadableMost unreadable pages, and returns the error of the last one. ok is false if there are more.
func readAround(segs *disks.Segments, start format.Addr, buf []byte) (damage *CorruptError, ok bool) {
	k := newSkipper(segs, start)
	k.readAll(buf, k.off, fillPart)
	return k.damage, k.ok()
}

// skipper skips and counts the unreadable pages of a segment.
type skipper struct {
	segs   *disks.Segments
	start  format.Addr
	device device.Device
	off    int64 // of start on the device

	unreadable int
	damage     *CorruptError // of the last unreadable page
}

func newSkipper(segs *disks.Segments, start format.Addr) skipper {
	d, off := segs.Locate(start)
	return skipper{segs: segs, start: start, device: d, off: off}
}

// readAll fills buf from an offset of the device on, so many bytes at a time, unless too many pages are unreadable. It
// reads only the MiB with a bad sector page by page.
func (k *skipper) readAll(buf []byte, off int64, bytes int) {
	for at := 0; at < len(buf) && k.ok(); at += bytes {
		switch part, from := buf[at:min(at+bytes, len(buf))], off+int64(at); {
		case k.device.ReadAt(part, from) == nil:
		case fillPart < len(part):
			k.readAll(part, from, fillPart)
		default:
			readByPage(k.device, part, from, k.skip)
		}
	}
}

// skip counts an unreadable page, and returns whether to go on.
func (k *skipper) skip(at int64, err error) bool {
	k.damage = corruptAt(k.segs, "commit", k.start+format.Addr(at-k.off), 0, 0, err)
	k.unreadable++
	return k.ok()
}

func (k *skipper) ok() bool { return k.unreadable <= unreadableMost }

// readByPage reads a range page by page, after a read of the whole range has failed. It replaces an unreadable page by
// zeros, which then fail their checksum, and goes on if skip returns true.
func readByPage(d device.Device, p []byte, at int64, skip func(at int64, err error) bool) {
	for ; len(p) > 0; p, at = p[format.PageSize:], at+format.PageSize {
		if err := d.ReadAt(p[:format.PageSize], at); err != nil {
			if clear(p[:format.PageSize]); !skip(at, err) {
				return
			}
		}
	}
}
