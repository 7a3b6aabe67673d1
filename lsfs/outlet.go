package lsfs

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// outlet is the open segment of a stream beside the log. It belongs to one goroutine: the checkpoint's (pages), a
// mover's (cold ones), or that with the committing role (stripes).
type outlet struct {
	s          *state
	room       *room
	log        *logWriter
	kind       uint8
	account    uint8  // of room.rests
	segment    uint32 // NoSegment: none is open
	generation uint64
	offset     uint32
	ages       float64 // sum of the ages of the bytes written, for the mean
	bytes      float64
	moved      int      // blocks that a mover has written
	unflushed  []uint32 // segments written to since the last flush
	joined     []byte   // the last commits before offset, which are not written yet (see join); nil: none
}

func (st *outlet) init(r *room, log *logWriter, kind uint8) {
	st.s, st.room, st.log, st.kind, st.account, st.segment = r.state, r, log, kind, kind, format.NoSegment
}

// spareBytes is how many bytes fit the open segment, headers included.
func (st *outlet) spareBytes() int {
	if st.segment == format.NoSegment {
		return 0
	}
	s := st.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	m := s.segs.DiskOf(st.segment)
	if m == nil || !m.InUse() {
		return 0 // the device is drained
	}
	if st.kind == streamPages && m.Class == disks.Capacity && easyFlash(s.segs) {
		return 0 // flash, where pages belong, has room again
	}
	return int(st.rest())
}

// opening is the room in the pool that the next moves to the stream take.
func (st *outlet) opening() int { return st.room.opening(st.rest()) }

// rest is the number of free bytes in the open segment.
func (st *outlet) rest() int64 {
	if st.segment == format.NoSegment {
		return 0
	}
	return int64(st.s.segs.Bytes - st.offset)
}

// open takes a new segment and seals the one before. All live bytes of that one must be counted by now: a sealed
// segment without live bytes is freed. The error is ErrNoSpace if no segment is free.
func (st *outlet) open() error {
	s := st.s
	s.mu.Lock()
	defer s.mu.Unlock()
	n := st.take()
	if n == format.NoSegment {
		return fmt.Errorf("no free segment: %w", ErrNoSpace)
	}
	st.seal()
	st.begin(n)
	return nil
}

// begin makes a segment that was taken the open one. The caller has Store.mu.
func (st *outlet) begin(n uint32) {
	var gen [8]byte
	_, _ = rand.Read(gen[:])
	st.s.segs.Open(n, st.kind)
	st.room.rests[st.account].Add(int64(st.s.segs.Bytes))
	st.segment, st.offset, st.generation = n, 0, binary.LittleEndian.Uint64(gen[:])
	st.ages, st.bytes, st.moved = 0, 0, 0
}

// take takes a free segment: on a device of class capacity for blocks that go there, as long as there is room; else
// where the log is. The caller has Store.mu.
func (st *outlet) take() uint32 {
	s := st.s
	if st.kind != streamCapacity {
		return s.segs.Take(s.segs.LogClass())
	}
	if s.segs.FreeOf(disks.Capacity) <= 1 || st.room.short() {
		return format.NoSegment
	}
	return s.segs.TakeOf(disks.Capacity)
}

// leave seals the open segment if it is on a device.
func (st *outlet) leave(m *disks.Disk) {
	st.s.mu.Lock()
	defer st.s.mu.Unlock()
	if st.segment != format.NoSegment && st.s.segs.DiskOf(st.segment) == m {
		st.seal()
	}
}

// seal ends the open segment. The caller has Store.mu.
func (st *outlet) seal() {
	if st.segment == format.NoSegment {
		return
	}
	s := st.s
	written := st.log.clock.Load()
	if st.bytes > 0 {
		written = uint64(st.ages / st.bytes)
	}
	s.segs.Seal(st.segment, written)
	if st.moved > 0 {
		// Else the cleaner takes the entries for garbage, and may move the same blocks without end.
		s.segs.At(st.segment).SetMeanBlock(int(st.bytes) / st.moved)
	}
	st.room.rests[st.account].Add(-st.rest())
	st.segment = format.NoSegment
}

// write writes one record and its payload, which the caller has placed in buf. It returns the address of the record;
// the payload is payloadOff bytes behind. Both are durable after sync. An error of the device stops the store;
// ErrNoSpace does not.
func (st *outlet) write(buf []byte, recordBytes, payloadOff, payloadLen int) (format.Addr, error) {
	if st.spareBytes() < roundUp(payloadOff+payloadLen) {
		if err := st.open(); err != nil {
			return 0, err
		}
	}
	return st.extend(buf, recordBytes, payloadOff, payloadLen)
}

// extend is write into the open segment, which must have room. It writes there even if the device began to drain after
// the segment was opened: the caller may already have named places in the segment.
func (st *outlet) extend(buf []byte, recordBytes, payloadOff, payloadLen int) (format.Addr, error) {
	s := st.s
	if err := st.log.store.Failure(); err != nil {
		return 0, err
	}
	end := payloadOff + payloadLen
	total := roundUp(end)
	if st.segment == format.NoSegment || s.segs.Bytes < st.offset+uint32(total) {
		format.Invariant("LIVE", "%d bytes do not fit segment %d behind %d", total, st.segment, st.offset)
	}
	clear(buf[end:total])
	h := format.Commit{
		Pool: st.log.pool, Records: 1,
		Segment: st.segment, Next: format.NoSegment, Generation: st.generation, Offset: st.offset, Total: uint32(total),
		RecordBytes: uint32(recordBytes), PayloadOff: uint32(payloadOff), PayloadLen: uint32(payloadLen),
		RecordSum: format.Checksum(buf[format.CommitHeaderSize : format.CommitHeaderSize+recordBytes]),
	}
	if st.kind == streamLog {
		h.Durable = st.log.flush.durable.Load() // the age of a stripe, for a salvage
	}
	h.Put(buf)
	if hasParity(buf[format.CommitHeaderSize:]) {
		xorPage(buf[total-format.PageSize:], buf)
	}
	base := format.MakeAddr(st.segment, st.offset)
	if n := len(st.unflushed); n == 0 || st.unflushed[n-1] != st.segment {
		st.unflushed = append(st.unflushed, st.segment)
	}
	st.offset += uint32(total)
	st.room.rests[st.account].Add(-int64(total))
	st.log.stats.logBytes.Add(int64(total))
	if st.joined == nil {
		return base, st.writeLast(buf[:total])
	}
	if st.joined = append(st.joined, buf[:total]...); cap(st.joined)-len(st.joined) < cleanStage {
		return base, st.send()
	}
	return base, nil
}

// join makes the next commits share one write of up to so many bytes, unless they already share one. None of them may
// be longer than cleanStage. The caller calls send or sync before the segment is sealed.
func (st *outlet) join(bytes int) {
	if bytes = min(bytes, int(st.rest())); st.joined == nil && 2*cleanStage <= bytes {
		st.joined = device.AlignedBuffer(bytes)[:0]
	}
}

// send writes the commits that were joined.
func (st *outlet) send() error {
	commits := st.joined
	defer device.FreeAligned(commits)
	if st.joined = nil; len(commits) == 0 {
		return nil
	}
	return st.writeLast(commits)
}

// writeLast writes the bytes before the offset of the open segment.
func (st *outlet) writeLast(p []byte) error {
	if err := st.log.store.Failure(); err != nil {
		return err
	}
	d, off := st.s.segs.Locate(format.MakeAddr(st.segment, st.offset-uint32(len(p))))
	if err := d.WriteAt(p, off); err != nil {
		st.log.store.poison(fmt.Errorf("write segment %d: %w", st.segment, err))
		return st.log.store.Failure()
	}
	return nil
}

// sync makes durable all that was written to the stream. An error is never retried.
func (st *outlet) sync() error {
	if err := st.send(); err != nil {
		return err
	}
	for _, n := range st.unflushed {
		d, _ := st.s.segs.Locate(format.MakeAddr(n, 0))
		if err := d.Flush(); err != nil {
			st.log.store.poison(fmt.Errorf("flush a stream: %w", err))
			return st.log.store.Failure()
		}
	}
	st.unflushed = st.unflushed[:0]
	return nil
}
