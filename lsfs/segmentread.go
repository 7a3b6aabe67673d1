package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// unreadableMost is how many unreadable pages of a segment are skipped, because a device may take seconds to report
// each of them. Where more are unreadable, a scrub moves the intact blocks.
const unreadableMost = 16

// readAround reads a segment, or a range of one, into buf. It reads in parts, so that reads of hosts get in between. It
// replaces an unreadable page by zeros, which then fail their checksum. It gives up after unreadableMost such pages.
func readAround(segs *disks.Segments, start format.Addr, buf []byte) *CorruptError {
	unreadable := 0
	for at := 0; at < len(buf); at += fillPart {
		part := buf[at:min(at+fillPart, len(buf))]
		if segs.Read(part, start+format.Addr(at)) == nil {
			continue
		}
		for i := 0; i < len(part); i += format.PageSize {
			page, from := part[i:i+format.PageSize], start+format.Addr(at+i)
			err := segs.Read(page, from)
			if err == nil {
				continue
			}
			clear(page)
			if unreadable++; unreadable > unreadableMost {
				return corruptAt(segs, "commit", from, 0, 0, err)
			}
		}
	}
	return nil
}
