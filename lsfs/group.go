package lsfs

import (
	"cmp"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// A read sorts its blocks by address, so that the members of a group follow each other. Then it reads and decodes the
// group once for all of them.

// byThemselves moves the members of groups behind all other blocks, and returns how many others there are.
func byThemselves(blocks []located) int {
	n := 0
	for ; n < len(blocks); n++ {
		if blocks[n].e.Encoding == dedup.ZstdGroup {
			break
		}
	}
	for i := n + 1; i < len(blocks); i++ {
		if blocks[i].e.Encoding != dedup.ZstdGroup {
			blocks[n], blocks[i] = blocks[i], blocks[n]
			n++
		}
	}
	return n
}

// fetchGroups is fetch for members of groups. It calls use with the decoded content of each block, which lies in a
// buffer of rc or already at the block's place in the target (see place).
func (f *fetcher) fetchGroups(rc *readContext, of origin, blocks []located,
	use func(l *located, stored []byte) error) error {
	slices.SortFunc(blocks, func(a, b located) int {
		return cmp.Or(cmp.Compare(a.e.Addr, b.e.Addr), cmp.Compare(a.e.Index, b.e.Index))
	})
	if !rc.ahead {
		f.waitingReads.Add(1)
		defer f.waitingReads.Add(-1)
	}
	f.stats.read.blocks.Add(int64(len(blocks)))
	var failed error
	for len(blocks) > 0 {
		n := rc.planGroups(blocks)
		f.stats.read.device.Add(int64(len(rc.batch)))
		readErr := f.seeker.read(rc)
		for part := blocks[:n]; len(part) > 0; {
			k := 1
			for k < len(part) && sameGroup(&part[k].e, &part[0].e) {
				k++
			}
			sum, why := f.sumOf(rc, &part[0], readErr, failed == nil && k < n)
			if err := f.openFor(rc, of, part[:k], sum, why, use); failed == nil {
				failed = err
			}
			part = part[k:]
		}
		blocks = blocks[n:]
	}
	return failed
}

// planGroups plans the reads for the first blocks of the list: as many as the buffer has room for, and at least one
// group. It returns their number.
func (rc *readContext) planGroups(blocks []located) int {
	rc.batch = rc.batch[:0]
	var run *device.Read
	var runOff, runEnd int64 // in the segment, aligned
	base, end := 0, 0        // of the run in the buffer
	for i := range blocks {
		l := &blocks[i]
		l.direct = false
		if i > 0 && sameGroup(&l.e, &blocks[i-1].e) {
			l.at = blocks[i-1].at
			continue
		}
		from := int64(l.e.Addr.Offset()) &^ (format.PageSize - 1)
		to := roundUp(int64(l.e.Addr.Offset()) + max(int64(l.e.Len), 1))
		if i > 0 && l.e.Addr.Segment() == blocks[i-1].e.Addr.Segment() && from-runEnd <= readGap &&
			base+int(max(runEnd, to)-runOff) <= len(rc.buf) {
			runEnd = max(runEnd, to)
		} else if len(rc.buf) < end+int(to-from) {
			return i
		} else {
			run = &rc.runs[len(rc.batch)]
			rc.batch = append(rc.batch, run)
			run.Device, run.Off = rc.from.segs.Locate(format.MakeAddr(l.e.Addr.Segment(), uint32(from)))
			runOff, runEnd, base = from, to, end
		}
		end = base + int(runEnd-runOff)
		run.P = rc.buf[base:end]
		l.at = base + int(int64(l.e.Addr.Offset())-runOff)
	}
	return len(blocks)
}

// openFor verifies and decodes one group, and calls use for each wanted member. sum and why are the results of sumOf.
func (f *fetcher) openFor(rc *readContext, of origin, members []located, sum uint32, why error,
	use func(l *located, stored []byte) error) error {
	e := &members[0].e
	stored := rc.buf[members[0].at:][:e.Len]
	plain := rc.place(members)
	switch {
	case sum != e.Sum: // CHECKED: no byte leaves the store without its checksum verified.
	case plain != nil:
		why = dedup.DecodeGroup(plain, stored)
	default:
		why = rc.opened.open(stored)
		plain = rc.opened.plain
	}
	f.stats.read.groups.Add(1)
	whole := sum == e.Sum && why == nil
	var failed error
	for i := range members {
		l := &members[i]
		err := why
		if whole {
			var block []byte
			if block, err = memberOf(plain, l.e.Index); err == nil {
				if err = f.deliver(l, block, use); err == nil {
					continue
				}
			}
		}
		switch {
		case failed != nil:
		case rc.ahead:
			failed = errAhead
		default:
			failed = f.damages.report(f.corruptBlock(l, of, sum, err))
		}
	}
	return failed
}

// place returns the part of the target into which the group can be decoded directly. That takes a read of all its
// members, side by side and in their order; otherwise place returns nil.
func (rc *readContext) place(members []located) []byte {
	if rc.to.whole == nil || rc.ahead || len(members) != dedup.PackedBlocks {
		return nil
	}
	for i := range members {
		if int(members[i].e.Index) != i || members[i].index != members[0].index+i {
			return nil
		}
	}
	at := members[0].index * dedup.BlockSize
	return rc.to.whole[at : at+dedup.PackedBytes : at+dedup.PackedBytes]
}
