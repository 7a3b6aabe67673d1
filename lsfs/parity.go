package lsfs

import (
	"crypto/subtle"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Metadata pages differ between the nodes, so no other replica can replace a damaged page, as it can replace a block.
// Therefore each commit of a checkpoint ends with a parity page: the XOR of all its other pages, the one with the
// header included. From it and the others, one damaged page can be rebuilt. All of them stay on the device as long as
// any page of the segment is in use. Pages of a commit without parity cannot be rebuilt.
//
//	[header and records][page 1] ... [page n][parity]

// xorPage adds p to sum.
func xorPage(sum, p []byte) {
	subtle.XORBytes(sum, sum[:format.PageSize], p[:format.PageSize]) // a vector at a time
}

// putParity writes the parity of a commit in buf behind its pages, which include the header's page. That first page is
// not part of the parity yet: it is added when the commit is written and has its header.
func putParity(buf []byte, pages int) {
	parity := buf[pages*format.PageSize:][:format.PageSize]
	clear(parity)
	for i := 1; i < pages; i++ {
		xorPage(parity, buf[i*format.PageSize:])
	}
}

// hasParity says whether a commit with these records belongs to a checkpoint, and so ends with parity.
func hasParity(records []byte) bool {
	switch format.RecordKind(records[0]) {
	case format.RecordPages, format.RecordDirs, format.RecordRoot:
		return true
	}
	return false
}

// parityPages is the number of pages of a checkpoint's commit, header and parity included. ok is false for a commit
// without parity.
func parityPages(c *format.Commit, records []byte) (n int, ok bool) {
	if len(records) == 0 || !hasParity(records) {
		return 0, false
	}
	r, _, err := format.NextRecord(records)
	if err != nil {
		return 0, false
	}
	if r.Kind != format.RecordRoot && int(c.PayloadLen) != (r.Count()+1)*format.PageSize ||
		r.Kind == format.RecordRoot && c.PayloadLen%format.PageSize != 0 {
		return 0, false
	}
	return int(c.Total / format.PageSize), true
}

// parity rebuilds damaged pages of one segment. The caller keeps the segment from being reused.
type parity struct {
	segs    *disks.Segments
	pool    [16]byte
	segment uint32
	page    []byte // aligned
}

func (r *parity) close() { device.FreeAligned(r.page) }

func (r *parity) read(off uint32) ([]byte, error) {
	d, at := r.segs.Locate(format.MakeAddr(r.segment, off))
	return r.page, d.ReadAt(r.page, at)
}

// rebuildPage rebuilds the damaged page at an offset into buf. It returns false if it cannot, or if the result has
// another checksum than sum. It reads backwards to the header of the page's commit, and so meets one bad sector at
// most: a device may take seconds to refuse each, and operations may be waiting.
func (r *parity) rebuildPage(buf []byte, offset, sum uint32) bool {
	clear(buf[:format.PageSize])
	var c format.Commit
	at := offset
	for found := false; !found; {
		if at < format.PageSize {
			return false
		}
		at -= format.PageSize
		p, err := r.read(at)
		if err != nil {
			return false
		}
		xorPage(buf, p)
		found = format.ParseCommit(p, &c, r.pool, r.segment, at, r.segs.Bytes) == nil
	}
	for off := offset + format.PageSize; off < at+c.Total; off += format.PageSize {
		p, err := r.read(off)
		if err != nil {
			return false
		}
		xorPage(buf, p)
	}
	return format.Checksum(buf[:format.PageSize]) == sum
}

// rebuildRoot rebuilds one damaged page in a part of the root. part is that part as it was read, rounded up to whole
// pages. There is one checksum for all of part, so each page is tried until the checksum is right.
func (r *parity) rebuildRoot(part []byte, x format.Extent) bool {
	n := uint32(len(part))
	if x.Addr.Offset() < format.PageSize || r.segs.Bytes-x.Addr.Offset() < n+format.PageSize {
		return false
	}
	// The XOR of all pages and their parity: zeros if none is damaged.
	var wrong [format.PageSize]byte
	for _, off := range [...]uint32{x.Addr.Offset() - format.PageSize, x.Addr.Offset() + n} {
		p, err := r.read(off)
		if err != nil {
			return false
		}
		xorPage(wrong[:], p)
	}
	for at := uint32(0); at < n; at += format.PageSize {
		xorPage(wrong[:], part[at:])
	}
	for at := uint32(0); at < n; at += format.PageSize {
		xorPage(part[at:], wrong[:])
		if format.Checksum(part[:x.Len]) == x.Sum {
			return true
		}
		xorPage(part[at:], wrong[:])
	}
	return false
}
