package lsfs

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
)

// flaws is the damage that the mover has met in a segment.
type flaws struct {
	torn   *CorruptError // a commit whose records are damaged; nil: none
	blocks bool          // a live block is damaged, and was reported
	end    uint32        // offset behind the last commit that has a header
}

// reportBlock reports a damaged block, which stays where it is.
func (c *mover) reportBlock(bid BID, e *format.Entry, sum uint32, cause error) {
	_ = c.core.report(corruptBlockOf(c.segs, bid, e, sum, cause))
	c.flaws.blocks = true
}

// reportLeft reports the commit that has kept live data in a segment, unless damaged blocks explain that.
func (c *mover) reportLeft(n uint32) {
	switch f := &c.flaws; {
	case f.torn != nil:
		_ = c.core.report(f.torn)
	case !f.blocks && f.end < c.segs.Bytes:
		_ = c.core.report(corruptAt(c.segs, "commit", format.MakeAddr(n, f.end), 0, 0,
			fmt.Errorf("no header, but live data follows: %w", format.ErrInvalid)))
	}
}

// records calls f for each record in the segment that was read. payload is the address of the payload of the record's
// commit.
func (c *mover) records(n uint32, f func(n uint32, payload format.Addr, r format.Record) error) error {
	var h format.Commit
	var generation uint64
	for at := uint32(0); c.segs.Bytes-at >= format.PageSize; at += h.Total {
		if format.ParseCommit(c.from.buf[at:], &h, c.pool, n, at, c.segs.Bytes) != nil ||
			at > 0 && h.Generation != generation {
			break // the end of the commits, or damage: live data behind it then stays
		}
		generation, c.flaws.end = h.Generation, at+h.Total
		rest := c.from.buf[at+format.CommitHeaderSize:][:h.RecordBytes]
		if sum := format.Checksum(rest); sum != h.RecordSum {
			// Damage, or a power cut during the write. After a power cut nothing in this commit is in use.
			c.flaws.torn = corruptAt(c.segs, "commit", format.MakeAddr(n, at), h.RecordSum, sum, nil)
			continue
		}
		for len(rest) > 0 {
			r, more, err := format.NextRecord(rest)
			if err != nil {
				return err
			}
			rest = more
			if err := f(n, format.MakeAddr(n, at+h.PayloadOff), r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *mover) record(n uint32, payload format.Addr, r format.Record) error {
	switch r.Kind {
	case format.RecordWrite, format.RecordCopy:
		var e format.BlockEntry
		for i := range int(r.Op().Count) {
			if r.Block(i, &e); e.BID == 0 || e.Ref {
				continue
			}
			if err := c.block(n, BID(e.BID), e.Addr, e.Len); err != nil {
				return err
			}
		}
	case format.RecordMove:
		var m format.Move
		for i := 0; i < r.Count(); {
			r.Move(i, &m)
			at, first := m.New, i
			if i++; m.Encoding != dedup.ZstdGroup {
				if err := c.block(n, BID(m.BID), at, m.Len); err != nil {
					return err
				}
				continue
			}
			// The members of a group follow each other.
			for ; i < r.Count() && i < first+dedup.PackedBlocks; i++ {
				if r.Move(i, &m); m.New != at {
					break
				}
			}
			if err := c.members(n, r, first, i); err != nil {
				return err
			}
		}
	case format.RecordPages:
		for i := range r.Count() {
			id, _ := r.PageEntry(i)
			at := payload + format.Addr(i*format.PageSize)
			if at.Segment() != n || !c.segs.Valid(at, format.PageSize) {
				return format.ErrInvalid
			}
			if err := c.core.rewritePage(id, at, c.from.buf[at.Offset():][:format.PageSize]); err != nil {
				return err
			}
		}
	case format.RecordDirs:
		for i := range r.Count() {
			j, _ := r.PageEntry(i)
			c.core.rewriteDirectory(int(j), payload+format.Addr(i*format.PageSize))
		}
	}
	return nil
}

// block stages the block at an address for a move, if its identity still has this address. A log record may name a
// block in another segment, which is left out.
func (c *mover) block(n uint32, bid BID, at format.Addr, length uint16) error {
	if at.Segment() != n || c.from.graves.Of(at, length) {
		return nil
	}
	e := &c.found
	if alive, err := c.entry(bid, e); !alive || err != nil || e.Addr != at {
		return err
	}
	data, unread := c.from.block(at, e.Len)
	if unread != nil {
		return c.core.report(unread)
	}
	sum := dedup.Sum(data)
	var damage error
	switch {
	case e.Encoding == dedup.ZstdGroup:
		damage = format.ErrInvalid // its record does not call it a group
	case sum != e.Sum:
		damage = errChecksum
	default:
		damage = proveMarked(&c.key, e, data) // a move takes the mark away
	}
	if c.squeeze && damage == nil && (e.Encoding == dedup.S2 || e.Encoding == dedup.Zstd) &&
		!dedup.IsLost(e.Encoding, int(e.Len)) {
		// A block that is stored uncompressed stays so, because its volume may ask for that.
		err := c.packing.gather(bid, e, data)
		if ce := (*dedup.CorruptError)(nil); !errors.As(err, &ce) {
			return err
		}
		damage = err
	}
	if damage != nil {
		c.reportBlock(bid, e, sum, damage)
		return nil
	}
	return c.put([]move{{bid: bid, old: at, sum: e.Sum, enc: e.Encoding}}, data, false)
}

// members stages the members of a group that still have its address. Entries [from, to) of a move record name them.
func (c *mover) members(n uint32, r format.Record, from, to int) error {
	var m format.Move
	var live [dedup.PackedBlocks]struct {
		bid BID
		e   format.Entry
	}
	count, whole := 0, to-from == dedup.PackedBlocks
	for i := from; i < to; i++ {
		r.Move(i, &m)
		if m.New.Segment() != n {
			return nil
		}
		l := &live[count]
		alive, err := c.entry(BID(m.BID), &l.e)
		if err != nil {
			return err
		}
		if !alive || l.e.Addr != m.New || l.e.Encoding != dedup.ZstdGroup || count > 0 && !sameGroup(&l.e, &live[0].e) {
			continue
		}
		whole = whole && int(l.e.Index) == count && !l.e.Damaged
		l.bid = BID(m.BID)
		count++
	}
	if count == 0 {
		return nil
	}
	e := &live[0].e
	stored, damage := []byte(nil), error(format.ErrInvalid)
	sum := uint32(0)
	if c.segs.Valid(e.Addr, uint32(e.Len)) {
		var unread *CorruptError
		if stored, unread = c.from.block(e.Addr, e.Len); unread != nil {
			return c.core.report(unread)
		}
		if sum, damage = dedup.Sum(stored), nil; sum != e.Sum {
			damage = errChecksum
		}
	}
	if damage == nil && whole && count == dedup.PackedBlocks {
		moves := c.packing.group.moves[:] // unused between two groups
		for i := range moves {
			l := &live[i]
			moves[i] = move{bid: l.bid, old: l.e.Addr, sum: l.e.Sum, enc: l.e.Encoding, index: l.e.Index}
		}
		c.packing.kept.Add(1)
		return c.put(moves, stored, false)
	}
	if damage == nil {
		damage = c.packing.opened.open(stored)
		c.packing.ended.Add(1)
	}
	for i := range count {
		l := &live[i]
		why := damage
		if why == nil {
			block, err := c.packing.opened.block(l.e.Index)
			if err == nil {
				err = proveMarked(&c.key, &l.e, block)
			}
			if err == nil {
				if err = c.packing.gather(l.bid, &l.e, block); err != nil {
					return err // not a decoding error: block is decoded already
				}
				continue
			}
			why = err
		}
		c.reportBlock(l.bid, &l.e, sum, why)
	}
	return nil
}

// blocks calls f for each block that was written to the segment that was read, in order, whether it lives or not.
func (c *mover) blocks(n uint32, f func(b BID, at format.Addr, length uint16, enc dedup.Encoding)) {
	_ = c.records(n, func(_ uint32, _ format.Addr, r format.Record) error { // contents meets the error again
		eachWritten(r, n, f)
		return nil
	})
}

// worthPacking says whether more than an eighth of the segment that was read is blocks that could get shorter.
func (c *mover) worthPacking(n uint32) bool {
	bytes := 0
	c.blocks(n, func(_ BID, _ format.Addr, length uint16, enc dedup.Encoding) {
		if enc == dedup.S2 || enc == dedup.Zstd {
			bytes += int(length)
		}
	})
	return int(c.segs.Bytes)/8 < bytes
}

// misjudgedLeast is the part of a segment by which its moveCost may be too low without a new choice.
const misjudgedLeast = 1.0 / 32

// misjudged records the mean length of a segment's blocks. It says whether they are so short that the segment was
// chosen for room which cleaning does not free. That happens once to a segment: later choices know its cost.
func (c *mover) misjudged(n uint32, meanBytes int) (yes bool) {
	c.segs.Change(func() {
		seg := c.segs.At(n)
		guess := moveCost(seg, c.segs.Bytes)
		seg.SetMeanBlock(meanBytes)
		yes = max(usedMax, guess+misjudgedLeast) < moveCost(seg, c.segs.Bytes)
	})
	return yes
}

// lookahead lists the identities of a segment's blocks, in the order in which the mover asks for their entries. In a
// large pool each entry is on another page that is not in RAM.
type lookahead struct {
	list    []BID
	next    int // the mover asks for none before it any more
	fetched int // the pages before it were read
}

// lookaheadBlocks is for how many blocks the pages are read together: a small part of the fewest frames.
const lookaheadBlocks = 128

// look lists the identities of the segment that was read, except those with a grave. It returns the mean length of
// all its blocks.
func (c *mover) look(n uint32) (meanBytes int) {
	a, blocks, bytes, last := &c.ahead, 0, 0, format.Addr(0)
	*a = lookahead{list: a.list[:0]}
	c.blocks(n, func(b BID, at format.Addr, length uint16, _ dedup.Encoding) {
		if !c.from.graves.Of(at, length) {
			a.list = append(a.list, b)
		}
		if blocks++; at != last { // the members of a group share their bytes
			bytes, last = bytes+int(length), at
		}
	})
	return bytes / max(blocks, 1)
}

// entry reads the entry of the segment's next block, and from time to time the pages for the following blocks.
func (c *mover) entry(b BID, e *format.Entry) (alive bool, err error) {
	a := &c.ahead
	for a.next < len(a.list) && a.list[a.next] != b {
		a.next++
	}
	if a.fetched <= a.next && a.next < len(a.list) {
		a.fetched = min(a.next+lookaheadBlocks, len(a.list))
		c.core.fetchEntries(a.list[a.next:a.fetched])
	}
	return c.core.entry(b, e, nil)
}
