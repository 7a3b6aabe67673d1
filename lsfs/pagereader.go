package lsfs

import (
	"fmt"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// pageReader reads pages of metadata from the devices of the pool, and repairs damaged ones from parity.
type pageReader struct {
	segs     *disks.Segments
	readPool *device.ReadPool
	pool     [16]byte
	damages  *damages
	changed  *atomic.Bool // set to have a checkpoint write repaired pages elsewhere
}

// readPage reads and checks a page. The caller keeps the segment from being reused.
func (p *pageReader) readPage(buf []byte, e format.DirEntry) error {
	d, off := p.segs.Locate(e.Addr)
	if err := p.readPool.ReadAt(d, buf[:format.PageSize], off); err != nil {
		return p.damages.report(corruptAt(p.segs, "page", e.Addr, e.Sum, 0, err))
	}
	// CHECKED: no page is used before its checksum agrees with the directory.
	if sum := format.Checksum(buf[:format.PageSize]); sum != e.Sum {
		return p.damages.report(corruptAt(p.segs, "page", e.Addr, e.Sum, sum, nil))
	}
	return nil
}

// parityOf returns the parity of one segment. The caller closes it.
func (p *pageReader) parityOf(segment uint32) *parity {
	return &parity{segs: p.segs, pool: p.pool, segment: segment, page: device.AlignedBuffer(format.PageSize)}
}

// readRoot reads and checks a part of the root, and rebuilds a damaged page of it from parity. buf has room for a
// segment.
func (p *pageReader) readRoot(buf []byte, x format.Extent) error {
	if !p.segs.Valid(x.Addr, roundUp(x.Len)) {
		return p.damages.report(corruptAt(p.segs, "root", x.Addr, x.Sum, 0, format.ErrInvalid))
	}
	part := buf[:roundUp(x.Len)]
	unread, ok := readAround(p.segs, x.Addr, part)
	sum := format.Checksum(part[:x.Len])
	if sum == x.Sum && unread == nil {
		return nil
	}
	damage := corruptAt(p.segs, "root", x.Addr, x.Sum, sum, nil)
	if unread != nil {
		damage.Err = unread.Err
	}
	err := p.damages.report(damage)
	r := p.parityOf(x.Addr.Segment())
	defer r.close()
	if !ok || sum != x.Sum && !r.rebuildRoot(part, x) { // an unreadable page may have held only zeros
		return err
	}
	p.rebuilt("a page of the root", x.Addr, "parity")
	return nil
}

// repairPage rebuilds a metadata page into buf, after reading it failed with err. It returns err if it cannot.
func (p *pageReader) repairPage(buf []byte, addr format.Addr, sum uint32, err error) error {
	if !p.segs.Valid(addr, format.PageSize) {
		return err
	}
	r := p.parityOf(addr.Segment())
	defer r.close()
	if !r.rebuildPage(buf, addr.Offset(), sum) {
		return err
	}
	p.rebuilt("metadata page", addr, "parity")
	return nil
}

// repairDirectory is repairPage for a page of the directory. If the page has a double, it tries that first.
func (p *pageReader) repairDirectory(buf []byte, x format.Extent, double format.Addr, err error) error {
	if double != 0 {
		if _, err := (pageDisks{p}).ReadPage(buf, format.DirEntry{Addr: double, Sum: x.Sum}); err == nil {
			p.rebuilt("metadata page", x.Addr, "its second copy")
			return nil
		}
	}
	return p.repairPage(buf, x.Addr, x.Sum, err)
}

// rebuilt counts and reports a page that was rebuilt.
func (p *pageReader) rebuilt(what string, at format.Addr, from string) {
	p.damages.stats.damage.rebuilt.Add(1)
	p.damages.news.event(Event{Code: "page-rebuilt",
		Text: fmt.Sprintf("%s at segment %d offset %d of %s was made again from %s",
			what, at.Segment(), at.Offset(), p.segs.Path(at.Segment()), from)})
	p.mended()
}

// mended asks for the checkpoint that writes a repaired page to another place.
func (p *pageReader) mended() {
	p.changed.Store(true)
	p.damages.found.raise()
}

// pageDisks lets the pager read pages from the devices of the pool.
type pageDisks struct{ *pageReader }

func (d pageDisks) Hold(a format.Addr) bool {
	if !d.segs.Valid(a, format.PageSize) {
		return false
	}
	d.segs.Hold(a)
	return true
}

func (d pageDisks) Release(a format.Addr) { d.segs.LetGo(a) }

func (d pageDisks) ReadPage(buf []byte, e format.DirEntry) (moved bool, err error) {
	if !d.segs.Valid(e.Addr, format.PageSize) {
		return false, d.damages.report(corruptAt(d.segs, "page", e.Addr, e.Sum, 0, format.ErrInvalid))
	}
	if err = d.readPage(buf, e); err == nil {
		return false, nil
	}
	return true, d.repairPage(buf, e.Addr, e.Sum, err)
}

func (d pageDisks) Plan(r *device.Read, a format.Addr) { r.Device, r.Off = d.segs.Locate(a) }

func (d pageDisks) ReadBatch(batch []*device.Read) { _ = d.readPool.ReadBatch(batch) } // each read has its own error

// roundUp rounds a number of bytes up to whole pages.
func roundUp[T uint32 | int | int64](n T) T {
	return (n + format.PageSize - 1) &^ (format.PageSize - 1)
}
