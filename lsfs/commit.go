package lsfs

import (
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// stage checks an operation against its volume and appends its record.
func (s *Store) stage(op *Op, refuse bool) error {
	if op.Kind == opTask {
		return s.stageTask(op.task)
	}
	b := &s.batch
	to, err := s.look(op)
	if err != nil {
		return err
	}
	if refuse && !s.roomToLog() {
		return s.keepLast(op.Volume)
	}
	// An operation that was admitted before the cleaner gave up already has its number, and other replicas have it:
	// it may use the reserve.
	full, refuse := refuse, refuse && !op.timely
	n, was := int(op.recordBytes), b.mark(s.bids.allotted)
	if full && op.changesBlocks() && s.exhausted() {
		err = s.keepLast(op.Volume)
	} else if err = s.stageRecord(&to, op, b.buf[b.end:b.end+n], refuse); err == nil && to.copies > 0 {
		b.copies += to.copies
		err = s.stageCopies(op, refuse)
	}
	if err == nil && (to.copies > 0 || s.detaches(to.volume, op)) {
		err = s.stageReferences(to.volume, op)
	}
	if err == nil && op.sliced(&s.cfg.portions) {
		err = s.claim(b, full)
	}
	if err == nil && op.Kind.fills() {
		err = s.stageRoom(&to, op, &was, refuse)
	}
	if err != nil {
		s.unstage(&was)
		if !op.Sole || !unreadable(err) && !errors.Is(err, ErrNoSpace) {
			return err
		}
		op.Refused = err
		n = format.OpFixed
		format.PutOp(b.buf[b.end:], format.RecordWrite, &format.OpHead{Volume: uint64(op.Volume),
			Epoch: uint64(op.ID.Epoch), Seq: uint64(op.ID.Seq)}, n)
	}
	b.end += n
	b.n++
	if op.Kind == OpRollback {
		b.n++ // the record with the size
	}
	if !op.Kind.Aside() && !to.volume.bare {
		to.volume.built = op.ID.Seq
	}
	return nil
}

// aim is where an operation takes effect.
type aim struct {
	volume *Volume
	copies int64 // shared pages that the operation has to copy
}

// look finds the volume of an operation. It refuses an operation out of order, or beyond the end of the volume.
func (s *Store) look(op *Op) (aim, error) {
	start, end := uint64(op.Start), uint64(op.Start)+uint64(op.Count)
	s.mu.RLock()
	v := s.holderOf(op.Volume)
	ok := v != nil && v.takes(op.Kind)
	var blocks uint64
	var copies int64
	inside, crowded := false, false
	if ok {
		blocks, inside = v.size.Load(), v.holds(start, uint64(op.Count))
		if op.Kind == OpWrite {
			inside = inside && start < blocks
		}
		if inside && (op.Kind.fills() || op.Kind.empties()) {
			copies = s.sharedEdges(v, start, end)
			crowded = copies > 0 && s.pg.Crowded(v.mapTree, start, end, s.parentsLast)
		}
	}
	s.mu.RUnlock()
	switch {
	case !ok:
		return aim{}, fmt.Errorf("volume %d: %w", op.Volume, ErrNoVolume)
	case crowded:
		return aim{}, fmt.Errorf("volume %d: a copy of shared metadata: %w", op.Volume, ErrReferences)
	case !op.Kind.Aside() && !v.bare && op.ID.Seq != v.built+1:
		return aim{}, fmt.Errorf("volume %d: seq %d, expected %d: %w", op.Volume, op.ID.Seq, v.built+1, ErrGap)
	case !inside && op.changesBlocks():
		return aim{}, fmt.Errorf("volume %d block %d+%d of %d: %w", op.Volume, op.Start, op.Count, blocks, ErrRange)
	}
	return aim{v, copies}, nil
}

// stageRecord encodes the record of an operation into at, and makes sure that it can be applied.
func (s *Store) stageRecord(to *aim, op *Op, at []byte, refuse bool) error {
	head := format.OpHead{Volume: uint64(op.Volume), Epoch: uint64(op.ID.Epoch), Seq: uint64(op.ID.Seq)}
	switch op.Kind {
	case OpWrite, OpCopy, OpUnmap, OpClear, OpClone, OpReclone:
		head.Start, head.Count = uint64(op.Start), op.Count
	case OpState:
		head.Count = uint32(len(op.State))
	case OpRollback:
		s.putSize(at[len(at)-format.ResizeSize:], op)
		at = at[:len(at)-format.ResizeSize]
	}
	format.PutOp(at, format.RecordKind(op.Kind), &head, len(at))
	var err error
	switch op.Kind {
	case OpState:
		copy(at[format.OpFixed:], op.State)
	case OpClone, OpReclone:
		format.PutSource(at, uint64(op.Source), uint64(op.SourceStart))
	case OpSnapshot, OpRollback:
		format.PutSnapshot(at, uint64(op.Snapshot))
		err = s.stageSnapshot(to.volume, op)
	case OpWrite, OpCopy:
		err = s.stageBlocks(to.volume, op, at[format.OpFixed:])
	case OpUnmap, OpClear:
		s.batch.reached, err = s.stageUnmap(to.volume, uint64(op.Start), uint64(op.Count))
		return err
	}
	if err != nil {
		return err
	}
	r, _, err := format.NextRecord(at)
	if err != nil {
		return err
	}
	if op.Kind.clones() {
		return s.stageClone(r, op.Admitted, refuse)
	}
	return s.require(r)
}

// stageRoom checks whether the pool has room for the new data that a write has added to the batch since was.
func (s *Store) stageRoom(to *aim, op *Op, was *mark, refuse bool) error {
	b := &s.batch
	grow := b.bytes - was.bytes
	own := grow + int64(len(b.fresh)-was.fresh)*identityCost + to.copies*format.PageSize
	add := b.bytes + int64(len(b.fresh))*identityCost + b.copies*format.PageSize
	over := !op.Admitted && s.usable.Load()+s.slack < s.charged()+add
	if refuse && grow > 0 || over && !s.fits(to.volume, op, add, own) {
		s.stats.spaceRefused.Add(1)
		return fmt.Errorf("volume %d: %d bytes of new data: %w", op.Volume, grow, s.room.noSpace())
	}
	return nil
}

// unstage takes back the new blocks that an operation has added to the batch since was.
func (s *Store) unstage(was *mark) {
	b := &s.batch
	for i := was.fresh; i < len(b.fresh); i++ {
		s.index.Remove(&b.fresh[i].Fingerprint, b.fresh[i].bid.slot())
	}
	s.bids.allotted = was.allotted
	b.slots.dropFrom(was.fresh)
	clear(b.begun) // the frontier may be before these pages again
	clear(b.fresh[was.fresh:])
	b.fresh, b.wholes, b.bytes = b.fresh[:was.fresh], was.wholes, was.bytes
}

// stageCopies checks an operation that has to copy shared pages: there must be room for the copies. In a full pool only
// an unmap may make copies.
func (s *Store) stageCopies(op *Op, refuse bool) error {
	if refuse && !op.Kind.empties() {
		s.stats.spaceRefused.Add(1)
		return fmt.Errorf("volume %d: a copy of shared metadata: %w", op.Volume, s.room.noSpace())
	}
	return nil
}

// stageReferences checks that each block in the first and the last leaf of an operation can take another reference.
// A copy that joins a family takes none.
func (s *Store) stageReferences(v *Volume, op *Op) error {
	start, end := uint64(op.Start), uint64(op.Start)+uint64(op.Count)
	for _, i := range [...]uint64{start, end - 1} {
		first := i &^ (format.WordsPerPage - 1)
		// No operation of a batch takes effect before all are staged, so one check of a leaf holds for all of them.
		if s.batch.roomy[leafAt{v.id, first}] {
			continue
		}
		s.mu.RLock()
		leaf, _, _, _ := s.pg.LeafOf(v.mapTree, i)
		var err error
		if x := s.known[leaf]; x.held || x.contested || !s.joinable(leaf) || s.detachable(leaf) {
			err = s.roomForRefs(v, first, first+format.WordsPerPage, s.refsLast)
			s.batch.roomy[leafAt{v.id, first}] = err == nil
		}
		s.mu.RUnlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// stageBlocks encodes the block entries of a write, except the addresses of new blocks.
func (s *Store) stageBlocks(v *Volume, op *Op, at []byte) error {
	b := &s.batch
	for i := range op.Blocks {
		blk := &op.Blocks[i]
		to := at[i*format.BlockEntrySize:]
		if blk.Encoding == dedup.Zero {
			clear(to[:format.BlockEntrySize])
			s.stats.blocksZero.Add(1)
			continue
		}
		bid, held, twin := BID(0), false, false
		if blk.Data == nil {
			bid = op.Pinned[i]
		} else {
			// CHECKED: the bytes still have the checksum that the reduction gave them, on this node or another.
			if sum := dedup.Sum(b.bring(blk.Data)); sum != blk.Sum {
				return fmt.Errorf("volume %d block %d: checksum %08x, expected %08x: %w", op.Volume,
					uint64(op.Start)+uint64(i), sum, blk.Sum, ErrInvalidOp)
			}
			bid, held, twin = s.probe(&blk.Fingerprint)
		}
		if bid == 0 {
			var err error
			if len(op.Blocks) <= nearMost {
				bid, err = s.bids.allotNear(v.mapTree, uint64(op.Start)+uint64(i))
			} else {
				bid, err = s.bids.allot()
			}
			if err != nil {
				return err
			}
			f := fresh{bid: bid, Block: blk, warm: op.Warm}
			if op.Kind == OpWrite && len(op.Blocks) <= warmMost {
				f.volume, f.place = v, op.Start+vol.BlockNo(i)
			}
			b.add(f)
			if !dedup.IsLost(blk.Encoding, len(blk.Data)) {
				s.index.Insert(&blk.Fingerprint, bid.slot())
			}
			s.stats.blocksNew.Add(1)
			s.stats.storedBytes.Add(int64(len(blk.Data)))
			format.PutBlock(to, &format.BlockEntry{Fingerprint: blk.Fingerprint, BID: uint64(bid), Sum: blk.Sum,
				Len: uint16(len(blk.Data)), Encoding: blk.Encoding})
			continue
		}
		s.stats.blocksRef.Add(1)
		if twin {
			// An equal block is in this batch: write fills in its address. It is pinned like any other, because an
			// operation between the two may remove its only reference.
			s.pins.add(bid)
			b.pinned = append(b.pinned, bid)
			format.PutBlock(to, &format.BlockEntry{Fingerprint: blk.Fingerprint, BID: uint64(bid), Ref: true})
			continue
		}
		if held {
			b.pinned = append(b.pinned, bid)
		}
		if err := s.stageRef(bid, &blk.Fingerprint, to); err != nil {
			return err
		}
	}
	return nil
}

// probe looks for an equal block among the stored ones and those of this batch. A stored one is pinned (held); one of
// this batch is a twin.
func (s *Store) probe(fp *dedup.Fingerprint) (bid BID, held, twin bool) {
	b := &s.batch
	var refs [dedup.Ways]uint64
	for _, ref := range refs[:s.index.Candidates(fp, &refs)] {
		if i, ok := b.find(ref); ok {
			if b.fresh[i].Fingerprint == *fp {
				return b.fresh[i].bid, false, true
			}
			continue
		}
		s.mu.RLock()
		bid, e, _ := s.candidate(ref, fp)
		ok := e != nil && format.EntryRefs(e) < s.refsMax
		if ok {
			s.pins.add(bid)
		}
		s.mu.RUnlock()
		if ok {
			return bid, true, false
		}
	}
	return 0, false, false
}

// stageRef encodes a reference to a pinned identity, with everything that replay needs.
func (s *Store) stageRef(bid BID, fp *dedup.Fingerprint, to []byte) error {
	for {
		s.mu.RLock()
		at, _, missing := s.entryOf(bid)
		var e format.Entry
		if at != nil {
			format.ParseEntry(at, &e)
		}
		s.mu.RUnlock()
		switch {
		case at != nil && e.Fingerprint == *fp:
			format.PutBlock(to, &format.BlockEntry{Fingerprint: e.Fingerprint, Addr: e.Addr, BID: uint64(bid),
				Sum: e.Sum, Len: e.Len, Encoding: e.Encoding, Index: e.Index, Ref: true})
			return nil
		case missing != 0:
			if err := s.pg.Fault(missing, true); err != nil {
				return err
			}
		default:
			return fmt.Errorf("identity %d is not the block that was pinned: %w", bid, ErrInvalidOp)
		}
	}
}

// write gives the staged records their addresses and writes the commit, durably unless the batch is relaxed.
func (s *Store) write() error {
	b, began := &s.batch, time.Now()
	if err := s.stripes.write(b); err != nil {
		return err
	}
	payloadOff := b.payloadOff()
	base, err := s.log.begin(roundUp(payloadOff + b.loggedBytes()))
	if err != nil {
		return err
	}
	b.before = s.log.position()
	b.putPayload(base)
	b.putAddresses()
	when := atOnce
	if b.relaxed {
		if when = soon; len(b.ops) > 0 && b.ops[0].Kind == OpCopy {
			when = copied
		}
	}
	if err := s.log.commit(b.buf, when, b.n, b.end-format.CommitHeaderSize, payloadOff, b.loggedBytes()); err != nil {
		return err
	}
	took := time.Since(began)
	s.stats.commit.observe(took)
	s.stripes.learn(b, took)
	s.stats.batch.add(uint64(b.n))
	s.stats.ops.Add(int64(b.n))
	s.ckpt.changed.Store(true)
	return nil
}

// applyBatch makes the commit visible. It passes the records that are on the device to the same function as replay.
func (s *Store) applyBatch() error {
	b := &s.batch
	rest := b.buf[format.CommitHeaderSize:b.end]
	held := true
	for len(rest) > 0 {
		r, more, err := format.NextRecord(rest)
		if err == nil {
			err = s.apply(r, held, 0, s.cutInside)
			s.ckpt.backlog.count(r)
			held = held && r.Kind != format.RecordClone // it may have shared leaves that the scans held
		}
		if err != nil {
			// The commit is durable but cannot be made visible: the next start replays it from the log.
			err = fmt.Errorf("apply commit %d: %w", s.log.seq, err)
			s.poison(err)
			return s.Failure()
		}
		rest = more
	}
	return nil
}
