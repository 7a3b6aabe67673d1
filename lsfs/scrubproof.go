package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
)

// proof is what the walk through a sealed segment has found so far.
type proof struct {
	*commitScrub
	r       *logReader
	segment uint32
	vague   *[]remnant

	read, damaged int
	generation    uint64 // of the commits; 0: none was found yet
	gap           uint32 // where a header is missing; NoSegment: nowhere
	last          uint64 // sequence of the last commit; 0 in streams
	next          uint32 // segment that the last commit names
	open          []unproven
}

// unproven is a damaged commit of the log that may never have been durable.
type unproven struct {
	seq  uint64 // of the commit, or the lowest that it can have
	at   uint32 // its offset
	torn bool   // its header is whole
	err  *CorruptError
}

// walk reads all commits of the segment.
func (p *proof) walk() error {
	var c format.Commit
	for at := uint32(0); p.segs.Bytes-at >= format.PageSize; {
		ok, err := p.header(at, &c)
		p.read += format.PageSize
		if err != nil {
			return err
		}
		if !ok || p.generation != 0 && c.Generation != p.generation {
			if p.gap == format.NoSegment {
				p.gap = at
			}
			at += format.PageSize
			continue
		}
		p.generation = c.Generation
		p.closeGap(&c)
		for len(p.open) > 0 && p.open[0].seq <= c.Durable {
			p.report(p.open[0].err)
			p.open = p.open[1:]
		}
		if err := p.commit(at, &c); err != nil {
			return err
		}
		p.last, p.next = c.Seq, c.Next
		at += c.Total
	}
	return nil
}

// header reads the header at an offset, if there is one. Behind a missing header, each page may be the next one.
func (p *proof) header(at uint32, c *format.Commit) (ok bool, err error) {
	if p.gap != format.NoSegment {
		if _, err := p.r.pageInOrder(p.segment, at); err != nil {
			return false, err
		}
	}
	return p.r.header(p.segment, at, c)
}

// closeGap notes a missing header before commit c, if there is one.
func (p *proof) closeGap(c *format.Commit) {
	if p.gap == format.NoSegment {
		return
	}
	err := p.corrupt("commit", p.gap, fmt.Errorf("no header, but commit %d follows: %w", c.Seq, format.ErrInvalid))
	if c.Seq == 0 {
		p.leave(p.gap, p.segs.Bytes, err) // the cleaner does not get past it
	} else {
		p.doubt(unproven{seq: p.last + 1, at: p.gap, err: err})
	}
	p.gap = format.NoSegment
}

// commit compares the records of a commit with their checksum, and its pages with their parity.
func (p *proof) commit(at uint32, c *format.Commit) error {
	all, ok, err := p.r.records(c)
	p.read += int(c.RecordBytes)
	if err != nil {
		return err
	}
	if !ok {
		err := corruptAt(p.segs, "commit", format.MakeAddr(p.segment, at), c.RecordSum,
			format.Checksum(all[format.CommitHeaderSize:]), nil)
		if c.Seq == 0 {
			p.leave(at, at+c.Total, err)
		} else {
			p.doubt(unproven{c.Seq, at, true, err})
		}
		return nil
	}
	pages, ok := parityPages(c, all[format.CommitHeaderSize:])
	if !ok || len(p.open) > 0 {
		return nil
	}
	p.read += pages * format.PageSize
	good, err := p.matchParity(at, pages)
	if err == nil && !good {
		p.leave(at, at+c.Total, p.corrupt("parity", at,
			fmt.Errorf("the pages of commit %d do not come to its parity: %w", c.Seq, format.ErrInvalid)))
	}
	return err
}

// matchParity says whether the pages of a commit match their parity: the XOR of all of them is zero then.
func (p *proof) matchParity(at uint32, pages int) (bool, error) {
	var sum [format.PageSize]byte
	for i := range uint32(pages) {
		page, err := p.r.pageInOrder(p.segment, at+i*format.PageSize)
		if err != nil {
			return false, err
		}
		xorPage(sum[:], page)
	}
	return sum == [format.PageSize]byte{}, nil
}

// end judges what the last commit of the segment has left open.
func (p *proof) end() error {
	if len(p.open) > 0 {
		first := &p.open[0]
		followed, cut, err := p.wentOn(p.r, p.next, p.last, first.seq)
		if err != nil || cut || !followed && !first.torn {
			// The log may have ended here once. Then nothing behind the commit is in use.
			p.leave(first.at, p.segs.Bytes, first.err)
			return err
		}
		p.report(first.err)
	}
	if p.gap == format.NoSegment {
		return nil
	}
	// The gap is unused space behind the last commit, or a last commit without its header. Parity shows such a commit
	// if a checkpoint wrote it. For all others the cleaner reports it if live data stays behind.
	var c format.Commit
	if p.rebuildHeader(p.gap, &c) && (p.generation == 0 || c.Generation == p.generation) {
		p.leave(p.gap, p.gap+c.Total, p.corrupt("commit", p.gap,
			fmt.Errorf("no header, but the pages behind are those of commit %d: %w", c.Seq, format.ErrInvalid)))
	}
	return nil
}

// rebuildHeader rebuilds the header of a checkpoint's commit from parity, if such a commit is at an offset. The damaged
// header had the number of the commit's pages, so all possible numbers are tried.
func (p *proof) rebuildHeader(off uint32, c *format.Commit) bool {
	head := make([]byte, format.PageSize)
	for n := uint32(1); n <= pagesPerCommit+1 && off+n*format.PageSize < p.segs.Bytes; n++ {
		page, err := p.r.pageInOrder(p.segment, off+n*format.PageSize)
		if err != nil {
			return false
		}
		xorPage(head, page)
		if n > 1 && format.ParseCommit(head, c, p.r.disk.pool, p.segment, off, p.segs.Bytes) == nil &&
			c.Total == (n+1)*format.PageSize {
			return true
		}
	}
	return false
}

// report counts a damaged commit.
func (p *proof) report(err *CorruptError) {
	p.damaged++
	_ = p.core.report(err)
}

// doubt keeps a damaged commit until a later one proves that it was durable. The first commit of a segment was.
func (p *proof) doubt(x unproven) {
	if x.seq == 1 && !x.torn {
		p.report(x.err)
		return
	}
	p.open = append(p.open, x)
}

// leave adds an incomplete commit to vague.
func (p *proof) leave(from, to uint32, err *CorruptError) {
	base := format.MakeAddr(p.segment, 0)
	*p.vague = append(*p.vague, remnant{base + format.Addr(from), base + format.Addr(to), err})
}

func (p *proof) corrupt(what string, at uint32, err error) *CorruptError {
	return corruptAt(p.segs, what, format.MakeAddr(p.segment, at), 0, 0, err)
}

// wentOn returns how the log went on in segment next, behind commit last. followed: with the commit after last, so all
// before it were durable. cut: a start found commit seq torn and let the log go on in its place, or has logged nothing
// since.
func (k *commitScrub) wentOn(r *logReader, next uint32, last, seq uint64) (followed, cut bool, err error) {
	if !k.segs.Exists(next) {
		return false, false, nil
	}
	if k.core.logEnds(next) { // nothing was logged since the start
		return false, true, nil
	}
	var c format.Commit
	ok, err := r.header(next, 0, &c)
	return ok && last != 0 && c.Seq == last+1, ok && c.Seq != 0 && c.Seq <= seq, err
}
