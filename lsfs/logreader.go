package lsfs

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// logReader reads commits back. It reads ahead, so that many small commits take one read.
type logReader struct {
	disk    *pageReader
	buf     []byte // aligned
	segment uint32
	off, n  uint32   // the part of the segment that buf holds
	ahead   uint32   // least number of bytes to read at a time; 0: readAhead
	early   logAhead // segments that were read before they were needed
	skipped bool     // an unreadable page was taken for zeros
}

const (
	readAhead = 256 << 10
	// readOn is read at a time where the commits are so short that the reader needs most of what it reads.
	readOn = 1 << 20
)

// bytes returns n bytes at an offset of a segment, valid until the next call.
func (r *logReader) bytes(segment, off, n uint32) ([]byte, error) {
	return r.load(segment, off, n, r.ahead)
}

// pageInOrder is bytes for one page, where the caller is going to need the pages behind it too.
func (r *logReader) pageInOrder(segment, off uint32) ([]byte, error) {
	return r.load(segment, off, format.PageSize, readAhead)
}

func (r *logReader) load(segment, off, n, ahead uint32) ([]byte, error) {
	if whole := r.early.content(segment); whole != nil {
		return whole[off : off+n], nil
	}
	if r.n == 0 || r.segment != segment || off < r.off || r.off+r.n < off+n {
		from := off &^ (format.PageSize - 1)
		if ahead == 0 {
			ahead = readAhead
			if r.n != 0 && r.segment == segment && r.off <= off && off < r.off+r.n+readAhead {
				ahead = readOn
			}
		}
		want := min(max(roundUp(off+n-from), ahead), r.disk.segs.Bytes-from)
		d, at := r.disk.segs.Locate(format.MakeAddr(segment, from))
		have := uint32(0)
		if r.segment == segment && r.off == from {
			have = r.n // reading it again may take a turn of the disk
		}
		r.n = 0
		err := d.ReadAt(r.buf[have:want], at+int64(have))
		if err != nil && (errors.Is(err, disks.ErrLost) || r.ahead != 0 || !r.readPages(r.buf[:want], segment, from)) {
			return nil, fmt.Errorf("read the log: %w", err)
		}
		r.segment, r.off, r.n = segment, from, want
	}
	return r.buf[off-r.off : off-r.off+n], nil
}

// readPages reads a range around its unreadable pages, which count as damage: the power may have failed while the
// device wrote such a page, and mostly it holds nothing that matters. readPages returns false if so much is unreadable
// that the device itself may have failed.
func (r *logReader) readPages(p []byte, segment, from uint32) (ok bool) {
	readable := len(p)
	d, first := r.disk.segs.Locate(format.MakeAddr(segment, from))
	readByPage(d, p, first, func(at int64, err error) bool {
		r.skipped = true
		r.disk.damages.refused.Store(new(format.MakeAddr(segment, from+uint32(at-first))))
		r.disk.damages.news.Warn("a page of the log cannot be read", "device", d.Path(), "offset", at, "err", err)
		readable -= format.PageSize
		return true
	})
	return readable > 0 || len(p) < readAhead // a short range, at the end of a segment, says nothing about the device
}

// header reads the commit header at an offset. ok is false if there is no valid one.
func (r *logReader) header(segment, off uint32, c *format.Commit) (ok bool, err error) {
	if r.disk.segs.Bytes-off < format.PageSize {
		return false, nil
	}
	b, err := r.bytes(segment, off, format.PageSize)
	if err != nil {
		return false, err
	}
	return format.ParseCommit(b, c, r.disk.pool, segment, off, r.disk.segs.Bytes) == nil, nil
}

// records reads and checks the records of a commit whose header was read. It returns header and records together, for
// the hash.
func (r *logReader) records(c *format.Commit) (all []byte, ok bool, err error) {
	all, err = r.bytes(c.Segment, c.Offset, format.CommitHeaderSize+c.RecordBytes)
	if err != nil {
		return nil, false, err
	}
	return all, format.Checksum(all[format.CommitHeaderSize:]) == c.RecordSum, nil
}
