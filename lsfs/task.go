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
	taskShed
	taskForget // a snapshot
	taskFrom
	taskForge
	taskSeal
	taskWork // calls run, which logs and applies by itself
)

// task is a change that is not an operation of a volume. It gets a commit of its own.
type task struct {
	kind    taskKind
	volume  vol.ID
	blocks  uint64
	replica [16]byte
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

// logged returns the number of stored bytes that the commit of the move carries.
func (m *move) logged() int {
	if m.at != 0 {
		return 0
	}
	return len(m.data)
}

// errTail makes Resize wait until the blocks behind the end are freed.
var errTail = errors.New("blocks beyond the end are still being freed")

// runTask logs and applies a task. A task that has nothing to do, or cannot be done, logs nothing.
func (s *Store) runTask(t *task) error {
	if err := s.Failure(); err != nil {
		return err
	}
	s.nextRound()
	b := &s.batch
	b.reset()
	s.mu.RLock()
	v := s.holderOf(t.volume)
	var meta Meta
	var size, tail uint64
	deleting := false
	if v != nil {
		meta, size, tail, deleting = v.meta, v.size.Load(), v.tailEnd, v.deleting
	}
	s.mu.RUnlock()
	switch missing := v == nil || deleting || v.bare; {
	case missing && (t.kind == taskDelete || t.kind == taskResize || t.kind == taskMeta):
		return fmt.Errorf("volume %d: %w", t.volume, ErrNoVolume)
	}
	buf := b.buf[:format.CommitHeaderSize]
	switch t.kind {
	case taskCreate:
		if v != nil {
			return fmt.Errorf("create volume %d: %w", t.volume, ErrExists)
		}
		buf = format.AppendCreate(buf, uint64(t.volume), t.blocks, t.replica)
	case taskDelete:
		buf = format.AppendVolume(buf, format.RecordDelete, uint64(t.volume))
	case taskResize:
		if t.blocks == size {
			return nil
		}
		if size < t.blocks && size < tail {
			return errTail
		}
		buf = format.AppendVolume(buf, format.RecordResize, uint64(t.volume), t.blocks)
	case taskMeta:
		t.change(&meta)
		if format.EpochLogMax < len(meta.EpochLog) || format.StateMax < len(meta.State) {
			return fmt.Errorf("volume %d: %d epochs, %d bytes of state: %w", t.volume, len(meta.EpochLog),
				len(meta.State), ErrInvalidOp)
		}
		f := meta.stored()
		if int64(cap(buf)) < roundUp(int64(len(buf)+256+16*len(f.EpochLog)+len(f.State))) {
			return fmt.Errorf("volume %d: meta does not fit a segment: %w", t.volume, ErrInvalidOp)
		}
		buf = format.AppendMetaRecord(buf, uint64(t.volume), &f)
	case taskTrim:
		if n := s.cfg.portions.shed; s.roomToShed(n) < n {
			return nil // the trimmer will wait
		}
		// Since then a rollback may have brought another map, with a tail of its own.
		if v == nil || t.start < size || tail < t.end || v.floor != t.floor {
			return nil
		}
		if err := s.stageUnmap(v, t.start, t.end-t.start); err != nil {
			return err
		}
		buf = format.AppendVolume(buf, format.RecordTrim, uint64(t.volume), t.start, t.end)
	case taskGone:
		if v == nil {
			return nil
		}
		buf = format.AppendVolume(buf, format.RecordGone, uint64(t.volume))
	case taskMove:
		if err := s.roomToMove(t.moves); err != nil {
			return err
		}
		return s.runMoves(t.moves)
	case taskWork:
		return t.run()
	default:
		var err error
		if buf, err = s.snapshotTask(t, v, buf); err != nil || len(buf) == format.CommitHeaderSize {
			return err
		}
	}
	b.end, b.n = len(buf), 1
	if err := s.write(); err != nil {
		return err
	}
	if err := s.applyBatch(); err != nil {
		return err
	}
	if t.kind == taskMeta {
		v.built = meta.Durable.Seq
	}
	return nil
}
