package lsfs

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/zeebo/blake3"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

const (
	// commitTarget bounds the bytes of a batch. Large writes arrive in parts of 256 KiB plus records, and fifteen of
	// them share a flush. More than that only adds latency. The bound is never above a quarter of a segment. An
	// operation above it gets a commit of its own.
	commitTarget = 4 << 20
	// cleanStage bounds one commit of the cleaner, which appends to streams beside the log.
	cleanStage = 1 << 20
	// OpBytesMax bounds the stored bytes of one operation, because an operation never spans two commits. In pools with
	// small segments the bound is half a segment.
	OpBytesMax = 8 << 20
	// opBlocksMax bounds the blocks of one write.
	opBlocksMax = OpBytesMax / 4096
)

// logStore is what the log needs of the store.
type logStore interface {
	breaker
	// nextSegment seals the segment from, which was written up to commit seq, opens the segment to, and chooses the
	// segment after that. from is NoSegment at first.
	nextSegment(from uint32, seq uint64, to uint32) (after uint32, err error)
}

// logWriter appends commits to the pool's only log. One commit is in flight at a time: its writer holds turn from begin
// to the end of commit, I/O included, and owns all fields below turn.
type logWriter struct {
	store logStore
	segs  *disks.Segments
	pool  [16]byte
	flush flusher
	stats *counters
	uncut *atomic.Int64 // bytes of log since the last checkpoint's cut: a replay reads all of them

	turn device.IOLock

	segment    uint32 // open one; NoSegment before the first commit after Open
	generation uint64
	offset     uint32
	next       uint32
	seq        uint64        // of the last commit
	clock      atomic.Uint64 // copy of seq, readable without the turn; segments get their age from it
	left       atomic.Int64  // room in the open segment; without the turn it is a hint
	hash       [16]byte
	hasher     *blake3.Hasher
	sum        [32]byte
	commits    int     // in the open segment
	fill       prefill // of the next segment
	pending    pending // the write in flight
}

// position returns where the next commit will stand. The caller has the turn, or nothing is being appended.
func (l *logWriter) position() format.Position {
	return format.Position{Segment: l.segment, Generation: l.generation, Offset: l.offset, Next: l.next, Seq: l.seq,
		Hash: l.hash}
}

func (l *logWriter) moveTo(p format.Position) {
	l.segment, l.generation, l.offset, l.next, l.seq, l.hash = p.Segment, p.Generation, p.Offset, p.Next, p.Seq, p.Hash
	l.clock.Store(p.Seq)
}

// chain is the hash of a commit's header and records, keyed so that no client
// can store data that looks like a commit.
func (l *logWriter) chain(b []byte) (h [16]byte) {
	l.hasher.Reset()
	_, _ = l.hasher.Write(b)
	copy(h[:], l.hasher.Sum(l.sum[:0]))
	return h
}

// init is called before anything else.
func (l *logWriter) init(s *Store) {
	l.store, l.segs, l.pool, l.hasher, l.stats, l.uncut = s, s.segs, s.id, s.cfg.Key.Hasher(), &s.stats,
		&s.ckpt.backlog.bytes
	f := &l.flush
	f.store, f.stats, f.interval, f.most = s, &s.stats, s.cfg.FlushInterval, s.cfg.FlushBytes
	f.gather = &s.queue.gather
	f.wake, f.full = make(chan struct{}, 1), make(chan struct{}, 1)
}

// resume continues the log at a position. The log up to there is durable.
func (l *logWriter) resume(p format.Position) {
	l.moveTo(p)
	l.flush.written = p.Seq
	l.flush.durable.Store(p.Seq)
}

// begin takes the turn and returns the address of the next commit, which has at most n bytes. The caller then calls
// commit, which releases the turn. After an error the turn is released already.
func (l *logWriter) begin(n int) (format.Addr, error) {
	l.turn.Lock()
	if err := l.store.Failure(); err != nil {
		l.turn.Unlock()
		return 0, err
	}
	if l.left.Load() < int64(n) {
		if err := l.openSegment(); err != nil {
			l.turn.Unlock()
			l.store.poison(err)
			return 0, err
		}
	}
	return format.MakeAddr(l.segment, l.offset), nil
}

// openSegment makes next the open segment and chooses its successor.
func (l *logWriter) openSegment() error {
	var gen [8]byte
	_, _ = rand.Read(gen[:])
	l.fill.end(&l.pending)
	small := l.commits*fillBelow > int(l.segs.Bytes)
	l.commits = 0
	after, err := l.store.nextSegment(l.segment, l.seq, l.next)
	if err != nil {
		return err
	}
	l.segment, l.offset, l.next = l.next, 0, after
	l.generation = binary.LittleEndian.Uint64(gen[:])
	l.left.Store(int64(l.segs.Bytes))
	if small {
		d, off := l.segs.Locate(format.MakeAddr(after, 0))
		l.fill.begin(d, off, int64(l.segs.Bytes))
	}
	return nil
}

// abandonSegment makes the next commit open another segment.
func (l *logWriter) abandonSegment() {
	l.turn.Lock()
	defer l.turn.Unlock()
	l.left.Store(0)
}

// haste says when a commit becomes durable.
type haste uint8

const (
	atOnce haste = iota // before commit returns
	soon                // with a later flush (relaxed)
	copied              // like soon, for blocks of a resync: the flush begins after fewer bytes
)

// commit writes the commit in buf and releases the turn. Records and payload are in buf already; commit adds the
// header. It returns when the commit is durable, or for relaxed operations when it is written. After an error the
// content of the device is unknown, so the store is poisoned.
func (l *logWriter) commit(buf []byte, when haste, records, recordBytes, payloadOff, payloadLen int) error {
	defer l.turn.Unlock()
	end := payloadOff + payloadLen
	total := roundUp(end)
	clear(buf[end:total])
	h := format.Commit{
		Pool: l.pool, Records: uint32(records),
		Segment: l.segment, Next: l.next, Generation: l.generation, Offset: l.offset, Total: uint32(total),
		Seq: l.seq + 1, Durable: l.flush.durable.Load(), Previous: l.hash,
		RecordBytes: uint32(recordBytes), PayloadOff: uint32(payloadOff), PayloadLen: uint32(payloadLen),
		RecordSum: format.Checksum(buf[format.CommitHeaderSize : format.CommitHeaderSize+recordBytes]),
	}
	h.Put(buf)
	d, off := l.segs.Locate(format.MakeAddr(l.segment, l.offset))
	durable := false
	var err error
	if when == atOnce {
		durable, err = l.flush.through(d, buf[:total], off, h.Seq)
	}
	if !durable && err == nil {
		err = l.write(d, buf[:total], off, h.Seq, when)
	}
	if err != nil {
		return err
	}
	l.stats.logBytes.Add(int64(total))
	l.uncut.Add(int64(total))
	l.seq, l.hash = h.Seq, l.chain(buf[:format.CommitHeaderSize+recordBytes])
	l.clock.Store(l.seq)
	l.commits++
	l.offset += uint32(total)
	l.left.Add(-int64(total))
	return nil
}

// write writes a commit, and flushes it unless it may wait.
func (l *logWriter) write(d device.Device, p []byte, off int64, seq uint64, when haste) error {
	l.pending.begin(d)
	err := d.WriteAt(p, off)
	l.pending.end()
	if err != nil {
		l.store.poison(fmt.Errorf("write commit %d: %w", seq, err))
		return l.store.Failure()
	}
	waiting := l.flush.wrote(d, seq, len(p))
	if when == atOnce {
		return l.flush.now()
	}
	l.stats.relaxed.Add(1)
	return l.flush.later(waiting, when)
}

// inFlight returns the write or flush that the log waits for now: the path of its device, and a number that no other
// write or flush has. The path is empty if there is none.
func (l *logWriter) inFlight() (path string, number uint64) {
	if m := l.flush.pending.device.Load(); m != nil {
		return m.Path(), l.flush.pending.number.Load() << 1
	}
	if m := l.pending.device.Load(); m != nil {
		return m.Path(), l.pending.number.Load()<<1 | 1
	}
	return "", 0
}
