package lsfs

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

type taskKind uint8

const (
	taskCreate taskKind = iota + 1
	taskDelete
	taskResize
	taskMeta
	taskTrim
	taskGone
	taskMove
	taskMark // blocks as lost, by moves to the places where they are
	taskShed
	taskForget // a snapshot
	taskFrom
	taskForge
	taskSeal
	taskWork // calls run, which logs and applies by itself
)

// task is a change that is not an operation of a volume.
type task struct {
	kind    taskKind
	volume  vol.ID
	blocks  uint64
	replica [16]byte
	meta    *Meta // the new meta; nil: change makes it of the old one
	change  func(*Meta)
	start   uint64 // trim: [start, end)
	end     uint64
	floor   vol.Seq // trim: the volume's floor when the tail was looked at
	moves   []move
	run     func() error
	// Of snapshots: the volume that they belong to, the content that they begin with, and the operation that took
	// them.
	of, base vol.ID
	point    vol.OpID
	done     chan error
}

// move is a block that gets a new place. The buffer of data remains the caller's.
type move struct {
	bid  BID
	old  format.Addr
	sum  uint32
	enc  dedup.Encoding
	data []byte
	// Of a group: the place of the block in it, and whether the move before is of the same group.
	index uint8
	joins bool

	// The new place of a block that is stored already: durable in a stream, or damaged and left at its old place. 0:
	// the next commit stores the block.
	at  format.Addr
	len uint16
}

// stored returns the entry of a record for a block that is stored already.
func (m *move) stored() *format.Move {
	return &format.Move{BID: uint64(m.bid), Old: m.old, New: m.at, Sum: m.sum, Len: m.len, Encoding: m.enc,
		Index: m.index}
}

// marks says whether the move only marks its block as damaged.
func (m *move) marks() bool { return m.at != 0 && m.at == m.old }

// logged returns the number of stored bytes that the commit of the move carries.
func (m *move) logged() int {
	if m.at != 0 {
		return 0
	}
	return len(m.data)
}

// errTail makes Resize wait until the blocks behind the end are freed.
var errTail = errors.New("blocks beyond the end are still being freed")

// taskBytes is more than the record of a task takes, without the epochs and the state of a meta.
const taskBytes = 256

func metaBytes(m *Meta) int { return taskBytes + 16*len(m.EpochLog) + len(m.State) }

// op returns the operation that carries the task through the queue.
func (t *task) op() *Op {
	op := &Op{Kind: opTask, Volume: t.volume, task: t, recordBytes: taskBytes}
	if t.meta != nil {
		op.recordBytes = uint32(metaBytes(t.meta))
	}
	return op
}

// alone says whether a task gets a commit of its own: it holds many pages, or the length of its record is not known.
func (t *task) alone() bool {
	return t.frees() || t.kind == taskMove || t.kind == taskMark || t.kind == taskWork || t.change != nil
}

// frees says whether a task only frees what an earlier, durable record has given up. Its commit waits for no flush: if
// a power cut takes it back, the trimmer does it again.
func (t *task) frees() bool { return t.kind == taskTrim || t.kind == taskShed || t.kind == taskGone }

// runTask logs and applies a task, in a commit of its own.
func (s *Store) runTask(t *task) error {
	if err := s.Failure(); err != nil {
		return err
	}
	s.nextRound()
	b := &s.batch
	b.reset()
	switch t.kind {
	case taskMove:
		if err := s.roomToMove(t.moves); err != nil {
			return err
		}
		return s.runMoves(t.moves)
	case taskMark:
		if err := s.roomToMark(t.moves); err != nil {
			return err
		}
		return s.runMoves(t.moves)
	case taskWork:
		return t.run()
	}
	if err := s.stageTask(t); err != nil || b.n == 0 {
		return err
	}
	b.relaxed = t.frees()
	if err := s.write(); err != nil {
		return err
	}
	return s.applyBatch()
}

// stageTask appends the record of a task to the batch. A task that has nothing to do, or cannot be done, has none.
func (s *Store) stageTask(t *task) error {
	if !s.roomToLog() {
		return s.keepLast(t.volume)
	}
	b := &s.batch
	record, err := t.record(s, b.buf[b.end:b.end])
	if err == nil && len(record) > 0 {
		b.end += len(record)
		b.n++
	}
	return err
}

// record checks the task against a store, and appends its record to buf, which is empty.
func (t *task) record(s *Store, buf []byte) ([]byte, error) {
	s.mu.RLock()
	v := s.holderOf(t.volume)
	var size, tail uint64
	missing := v == nil || v.deleting || v.bare
	if v != nil {
		size, tail = v.size.Load(), v.tailEnd
	}
	s.mu.RUnlock()
	if missing && (t.kind == taskDelete || t.kind == taskResize || t.kind == taskMeta) {
		return nil, fmt.Errorf("volume %d: %w", t.volume, ErrNoVolume)
	}
	switch t.kind {
	case taskCreate:
		if v != nil {
			return nil, fmt.Errorf("create volume %d: %w", t.volume, ErrExists)
		}
		return format.AppendCreate(buf, uint64(t.volume), t.blocks, t.replica), nil
	case taskDelete:
		return format.AppendVolume(buf, format.RecordDelete, uint64(t.volume)), nil
	case taskResize:
		if t.blocks == size {
			return nil, nil
		}
		if size < t.blocks && size < tail {
			return nil, errTail
		}
		return format.AppendVolume(buf, format.RecordResize, uint64(t.volume), t.blocks), nil
	case taskMeta:
		return t.metaRecord(v, buf)
	case taskTrim:
		if n := s.cfg.portions.shed; s.roomToShed(n) < n {
			return nil, nil // the trimmer will wait
		}
		// Since then a rollback may have brought another map, with a tail of its own.
		if v == nil || t.start < size || tail < t.end || v.floor != t.floor {
			return nil, nil
		}
		if _, err := s.stageUnmap(v, t.start, t.end-t.start); err != nil {
			return nil, err
		}
		return format.AppendVolume(buf, format.RecordTrim, uint64(t.volume), t.start, t.end), nil
	case taskGone:
		if v == nil {
			return nil, nil
		}
		return format.AppendVolume(buf, format.RecordGone, uint64(t.volume)), nil
	}
	return s.snapshotTask(t, v, buf)
}

// metaRecord is record for a new meta of v. The next operation of v follows the meta's Durable.
func (t *task) metaRecord(v *Volume, buf []byte) ([]byte, error) {
	m := t.meta
	if m == nil {
		m = new(v.Meta())
		t.change(m)
	}
	if format.EpochLogMax < len(m.EpochLog) || format.StateMax < len(m.State) {
		return nil, fmt.Errorf("volume %d: %d epochs, %d bytes of state: %w", t.volume, len(m.EpochLog), len(m.State),
			ErrInvalidOp)
	}
	if cap(buf) < metaBytes(m) {
		return nil, fmt.Errorf("volume %d: meta does not fit a segment: %w", t.volume, ErrInvalidOp)
	}
	v.built = m.Durable.Seq
	return format.AppendMetaRecord(buf, uint64(t.volume), new(m.stored())), nil
}
