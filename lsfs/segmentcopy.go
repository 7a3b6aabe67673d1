package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// segmentCopy is the content of the segment that a mover empties. On flash it omits long runs of graves. Headers,
// records and live pages have none, so they are always read. A live block that is short enough to stand between two
// graves is read when it is asked for.
//
// Unreadable pages are zeros in the copy, so their blocks stay, and the others can move.
type segmentCopy struct {
	segs  *disks.Segments
	reads *device.ReadPool // for flash, so that several movers do not block a processor each

	buf     []byte
	graves  disks.Graves // when the segment was read
	omitted []bool       // by page
	around  skipper
	runs    []device.Read // scratch
	batch   []*device.Read
}

const (
	// partPages is the number of pages in a part.
	partPages = fillPart / format.PageSize
	// omittedLeast is the shortest run of pages that is omitted. With 3 the cleaner reads up to a third less, but the
	// further reads cost more than that spares.
	omittedLeast = 7
)

// read reads a segment. It reads in parts, so that reads of hosts get in between: on a capacity disk of so many bytes.
// It returns damage if too many pages are unreadable.
//
// Reads and writes of 128 KiB with pauses between them were tried, here and in checkpoints. A host's write that meets
// one waits less, but many more writes meet one: hosts with few writes under way lose up to an eighth of their rate.
func (c *segmentCopy) read(n uint32, part int) *CorruptError {
	if c.buf == nil {
		c.buf, c.omitted = device.AlignedBuffer(int(c.segs.Bytes)), make([]bool, c.segs.Bytes/format.PageSize)
	}
	c.segs.Inspect(func() { c.graves = append(c.graves[:0], c.segs.Graves(n)...) })
	c.around = newSkipper(c.segs, format.MakeAddr(n, 0))
	clear(c.omitted)
	if c.segs.DiskOf(n).Class == disks.Capacity {
		// Gaps spare a rotating disk nothing, and it would hold up other reads of c.reads.
		c.around.readAll(c.buf, c.around.off, part)
		return c.failure()
	}
	c.omitGraves()
	for page := 0; page < len(c.omitted) && c.around.ok(); page += partPages {
		c.readPart(page, false)
	}
	return c.failure()
}

// omitGraves chooses the pages that are not read. The page of a run's last grave is read: a live block may begin there.
func (c *segmentCopy) omitGraves() {
	for start := uint32(0); int(start) < len(c.omitted); {
		end := start
		for c.graves.At(end) {
			end++
		}
		for page := start; omittedLeast < end-start && page < end-1; page++ {
			c.omitted[page] = true
		}
		start = end + 1
	}
}

// readPart reads either the omitted pages of the part that begins at a page, or its other pages.
func (c *segmentCopy) readPart(first int, omitted bool) {
	c.runs, c.batch = c.runs[:0], c.batch[:0]
	for start, limit := first, min(first+partPages, len(c.omitted)); start < limit; {
		end := start
		for ; end < limit && c.omitted[end] == omitted; end++ {
			c.omitted[end] = false
		}
		if start < end {
			from, to := int64(start)*format.PageSize, int64(end)*format.PageSize
			c.runs = append(c.runs, device.Read{Device: c.around.device, P: c.buf[from:to], Off: c.around.off + from})
		}
		start = end + 1
	}
	for i := range c.runs {
		c.batch = append(c.batch, &c.runs[i])
	}
	_ = c.reads.ReadBatch(c.batch) // each read has its own error
	for _, r := range c.batch {
		if r.Err != nil && c.around.ok() {
			readByPage(r.Device, r.P, r.Off, c.around.skip)
		}
	}
}

// block returns the n stored bytes at an address, or the damage if too many pages are unreadable.
func (c *segmentCopy) block(at format.Addr, n uint16) ([]byte, *CorruptError) {
	// Only the first page can be omitted: the others begin inside this block, so they have no grave.
	if page := int(at.Offset() / format.PageSize); c.omitted[page] {
		c.readPart(page, true)
	}
	return c.buf[at.Offset():][:n], c.failure()
}

// failure returns the damage if too many pages are unreadable.
func (c *segmentCopy) failure() *CorruptError {
	if c.around.ok() {
		return nil
	}
	return c.around.damage
}
