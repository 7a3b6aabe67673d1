package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// fetchOnce reads the listed blocks into the target and the cache. If another read is fetching a block, it waits for
// that read, so that many readers of one block read the device once. The caller releases the segments. Reports of
// damage name volume.
func (f *fetcher) fetchOnce(rc *readContext, volume vol.ID) error {
	of := origin{volume, rc.to.first}
	all := rc.blocks
	for i := range all {
		f.segs.CountRead(all[i].e.Addr.Segment())
	}
	// Move the blocks that others are reading to the end, in any order.
	end := len(all)
	for i := 0; i < end; {
		l := &all[i]
		if l.claim = f.flights.claim(l.bid); l.claim == claimOther {
			end--
			all[i], all[end] = all[end], all[i]
			continue
		}
		if l.claim == claimMine && rc.ended != f.flights.ended.Load() && f.l1.Contains(uint64(l.bid)) &&
			rc.fromCache(l.index, l.bid) {
			f.flights.done(l.bid)
			f.stats.read.shared.Add(1)
			end--
			all[i], all[end] = all[end], all[i]
			all[end].claim = claimServed
			continue
		}
		i++
	}
	mine, others := all[:end], all[end:]
	left := mine
	if f.second != nil {
		left = f.second(rc, mine)
	}
	err := f.fetch(rc, of, left, rc.give)
	f.flights.ended.Add(1)
	for i := range mine {
		if mine[i].claim == claimMine {
			f.flights.done(mine[i].bid)
		}
	}
	if len(others) == 0 || rc.ahead || err != nil {
		return err
	}
	n := 0
	for i := range others {
		if others[i].claim == claimServed {
			continue
		}
		f.flights.wait(others[i].bid)
		if !rc.fromCache(others[i].index, others[i].bid) { // that read failed, or the cache evicted the block
			others[i], others[n] = others[n], others[i]
			n++
		} else {
			f.stats.read.shared.Add(1)
		}
	}
	return f.fetch(rc, of, others[:n], rc.give)
}

// fetchAll reads the listed blocks, passes the verified stored bytes of each to use, and releases the segments.
func (f *fetcher) fetchAll(rc *readContext, of origin, use func(l *located, stored []byte) error) error {
	defer f.letGo(rc)
	return f.fetch(rc, of, rc.blocks, use)
}

// fetch reads blocks, neighbours in one I/O, and passes the verified stored bytes of each to use; for members of
// groups it passes the content. The bytes are in the context's buffers, or already at the block's place in the target
// (located.direct): several neighbours that are stored uncompressed are read there. The order of blocks changes.
func (f *fetcher) fetch(rc *readContext, of origin, blocks []located,
	use func(l *located, stored []byte) error) error {
	if n := byThemselves(blocks); n < len(blocks) {
		failed := f.fetchGroups(rc, of, blocks[n:], use)
		if err := f.fetch(rc, of, blocks[:n], use); err != nil {
			return err
		}
		return failed
	}
	if len(blocks) == 0 {
		return nil
	}
	rc.plan(blocks)
	f.stats.read.blocks.Add(int64(len(blocks)))
	f.stats.read.device.Add(int64(len(rc.batch)))
	if !rc.ahead {
		f.waitingReads.Add(1)
		defer f.waitingReads.Add(-1)
	}
	readErr := f.seeker.read(rc)
	var failed error
	for i := range blocks {
		l := &blocks[i]
		// CHECKED: no byte leaves the store without its checksum verified.
		sum, why := f.sumOf(rc, l, readErr, failed == nil && len(blocks) > 1)
		if rc.ahead && sum != l.e.Sum {
			failed = errAhead
			continue
		}
		if sum == l.e.Sum && dedup.IsLost(l.e.Encoding, int(l.e.Len)) {
			if failed == nil {
				failed = f.corruptBlock(l, of, sum, errLost) // nothing is wrong with the device
			}
			continue
		}
		if sum == l.e.Sum {
			if why = f.deliver(l, rc.stored(l), use); why == nil {
				continue
			}
		}
		if failed == nil {
			failed = f.damages.report(f.corruptBlock(l, of, sum, why))
		}
	}
	return failed
}

// deliver passes a block with a right checksum to use, unless its fingerprint is known to be wrong.
func (f *fetcher) deliver(l *located, data []byte, use func(l *located, stored []byte) error) error {
	if err := proveMarked(&f.key, &l.e, data); err != nil {
		return err
	}
	return use(l, data)
}

// sumOf returns the checksum of a block's stored bytes after its batch was read, and the error of the block's read.
//
// An I/O fails as a whole, though its bad sector may belong to another block or to a gap. So with again, a block that a
// failed batch has left wrong is read by itself, to the same place in the buffer. Callers stop that at the first
// error: a device may take seconds to report each.
func (f *fetcher) sumOf(rc *readContext, l *located, batchErr error, again bool) (uint32, error) {
	stored := rc.stored(l)
	sum := dedup.Sum(stored)
	if sum == l.e.Sum {
		return sum, nil
	}
	if batchErr == nil || !again || rc.ahead {
		return sum, batchErr
	}
	from, to := l.pages()
	into := stored
	if !l.direct {
		into = rc.buf[l.at&^(format.PageSize-1):][:to-from]
	}
	d, off := f.segs.Locate(format.MakeAddr(l.e.Addr.Segment(), uint32(from)))
	err := f.reads.ReadAt(d, into, off)
	return dedup.Sum(stored), err
}
