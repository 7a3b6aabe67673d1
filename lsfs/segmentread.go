package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// unreadableMost is how many unreadable pages of a segment are skipped, because a device may take seconds to report
// each of them. Where more are unreadable, a scrub moves the intact blocks.
const unreadableMost = 16

// readSegment reads a segment into buf, in parts, so that reads of hosts get in between. It replaces an unreadable page
// by zeros: the blocks there then fail their checksums. It gives up after unreadableMost such pages.
func readSegment(segs *disks.Segments, n uint32, buf []byte) *CorruptError {
	unreadable := 0
	for at := uint32(0); at < segs.Bytes; at += fillPart {
		part := buf[at:min(at+fillPart, segs.Bytes)]
		if segs.Read(part, format.MakeAddr(n, at)) == nil {
			continue
		}
		for i := 0; i < len(part); i += format.PageSize {
			page, from := part[i:i+format.PageSize], format.MakeAddr(n, at+uint32(i))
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
