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
	d, off := segs.Locate(start)
	unreadable := 0
	skip := func(at int64, err error) bool {
		damage = corruptAt(segs, "commit", start+format.Addr(at-off), 0, 0, err)
		unreadable++
		return unreadable <= unreadableMost
	}
	for at := 0; at < len(buf) && unreadable <= unreadableMost; at += fillPart {
		if part := buf[at:min(at+fillPart, len(buf))]; d.ReadAt(part, off+int64(at)) != nil {
			readByPage(d, part, off+int64(at), skip)
		}
	}
	return damage, unreadable <= unreadableMost
}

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
