package lsfs

import (
	"fmt"
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
)

// queue holds the operations and tasks that wait for the next commit. The goroutine that sets busy has the committing
// role: one at a time takes operations, logs them, applies them and completes them.
//
// BOUNDED: operations are memory of the callers, linked into a list. So the queue is as long as what callers admit
// (their command windows). Each background goroutine and each repair has at most one task in it.
type queue struct {
	mu         sync.Mutex
	wake       sync.Cond // for the committer, and for goroutines that wait for the role
	head, tail *Op
	n          int
	tasks      []*task // come before operations, also when space is short
	dormant    []BID   // identities without references that have lost their last pin
	busy       bool
	closed     bool
	others     int // goroutines other than the committer that wait for wake
	crowd      int // see crowdCommits
	gather     gather
}

// opTask is the kind of an Op that carries a task in the order of operations.
const opTask OpKind = 255

// inlineOps is how many operations Kick commits on the caller's goroutine: at a
// queue depth of one a wakeup costs more than the commit's own work.
const inlineOps = 2

// inlineBytes bounds the stored bytes that Kick commits so, because a long commit keeps the caller from its own work. A
// replica that committed 0.4 MiB at a time on its receiving goroutine received nothing meanwhile.
const inlineBytes = 128 << 10

// crowdCommits is for how many commits Kick leaves the work to the committer after one with more than inlineOps
// operations. Their senders have more under way, and the goroutine that receives these should not wait for devices.
const crowdCommits = 8

// affordable says whether a commit of the queued operations, with so many stored bytes, is short enough for the caller
// of Kick. That caller mostly reads a connection, so later commands wait meanwhile, even reads from RAM. Called with
// mu, while operations are queued.
func (q *queue) affordable(bytes int64) bool {
	return q.n <= inlineOps && q.crowd == 0 && bytes <= inlineBytes &&
		(!q.gather.slow() || q.head.Relaxed && q.tail.Relaxed)
}

// Append queues an operation for the next commit, which Kick starts. It does not wait for I/O. If the operation cannot
// be stored, Done gets the error when its turn comes.
func (s *Store) Append(op *Op) {
	op.next, op.err, op.task, op.Refused = nil, nil, nil, nil
	op.timely = op.Admitted || !s.refusing()
	s.inspect(op)
	op.pages = s.pagesFor(op.touched())
	s.waitingPages.Add(op.pages)
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if op.err == nil {
		err := s.Failure()
		switch {
		case q.closed:
			op.err = ErrClosed
		case err != nil:
			op.err = err
		case !s.takes(op):
			op.err = fmt.Errorf("volume %d: %w", op.Volume, ErrNoVolume)
		}
	}
	s.waiting.Add(int64(op.payloadBytes))
	q.push(op)
}

func (q *queue) push(op *Op) {
	if q.tail == nil {
		q.head = op
	} else {
		q.tail.next = op
	}
	q.tail = op
	q.n++
}

// inspect checks the fields of an operation and computes its sizes. An invalid operation gets its err.
func (s *Store) inspect(op *Op) {
	op.recordBytes, op.payloadBytes = 0, 0
	fail := func(text string, args ...any) {
		op.payloadBytes = 0
		op.err = fmt.Errorf("volume %d seq %d: "+text+": %w", append(append([]any{op.Volume, op.ID.Seq}, args...),
			ErrInvalidOp)...)
	}
	switch op.Kind {
	case OpWrite, OpCopy:
		if len(op.Blocks) != int(op.Count) || op.Count == 0 || opBlocksMax < op.Count {
			fail("%d blocks for a count of %d", len(op.Blocks), op.Count)
			return
		}
		for i := range op.Blocks {
			b := &op.Blocks[i]
			switch {
			case b.Encoding == dedup.Zero:
				if len(b.Data) != 0 {
					fail("block %d is zero but has data", i)
					return
				}
			case b.Data == nil:
				if len(op.Pinned) != len(op.Blocks) || op.Pinned[i] == 0 {
					fail("block %d is a reference without a pin", i)
					return
				}
			case !dedup.StoredLenOK(b.Encoding, len(b.Data)):
				fail("block %d has %d stored bytes of encoding %d", i, len(b.Data), b.Encoding)
				return
			default:
				op.payloadBytes += uint32(len(b.Data))
			}
		}
	case OpState:
		if format.StateMax < len(op.State) {
			fail("%d bytes of state", len(op.State))
			return
		}
	case OpUnmap, OpClear:
		if op.Count == 0 {
			fail("unmap of nothing")
			return
		}
	case OpClone, OpReclone:
		if op.Count == 0 || ClonedBlocksMax < op.Count {
			fail("clone of %d blocks", op.Count)
			return
		}
	case OpSnapshot, OpRollback:
		if op.Snapshot == 0 && op.Kind == OpRollback {
			fail("no snapshot")
			return
		}
	case OpEpoch:
	default:
		fail("kind %d", op.Kind)
		return
	}
	op.recordBytes = uint32(format.OpSize(format.RecordKind(op.Kind), int(op.Count), len(op.State)))
	if op.Kind == OpRollback {
		op.recordBytes += format.ResizeSize
	}
	if n := roundUp(int64(op.recordBytes) + int64(op.payloadBytes) + format.CommitHeaderSize); s.commitMax < n {
		fail("%d bytes in one operation, the pool takes %d", n, s.commitMax)
	}
}

// leave gives the committing role up.
func (s *Store) leave() {
	q := &s.queue
	q.mu.Lock()
	q.busy = false
	s.rouse()
	q.mu.Unlock()
}

// rouse wakes goroutines that have something to do, and only then: a wakeup costs as much as a small commit. Called
// with queue.mu.
func (s *Store) rouse() {
	q := &s.queue
	if q.others > 0 || q.closed || !q.busy && (s.runnable() || q.head != nil && s.short()) {
		q.rouse()
	}
}

// rouse wakes the committer, and all others who wait for a role. Called with mu.
func (q *queue) rouse() {
	if q.others > 0 || q.closed {
		q.wake.Broadcast()
	} else {
		q.wake.Signal()
	}
}

// enter waits for the committing role.
func (s *Store) enter() {
	q := &s.queue
	q.mu.Lock()
	for q.busy {
		q.await()
	}
	q.busy = true
	q.mu.Unlock()
}

// await waits for the next wakeup, on a goroutine other than the committer. Called with mu.
func (q *queue) await() {
	q.others++
	q.wake.Wait()
	q.others--
}

func (q *queue) reap(b BID) {
	q.mu.Lock()
	q.dormant = append(q.dormant, b)
	q.wake.Broadcast()
	q.mu.Unlock()
}

// post queues a task before all operations and waits for it.
func (s *Store) post(t *task) error {
	t.done = make(chan error, 1)
	q := &s.queue
	q.mu.Lock()
	if q.closed {
		q.mu.Unlock()
		return ErrClosed
	}
	q.tasks = append(q.tasks, t)
	q.wake.Broadcast()
	q.mu.Unlock()
	return <-t.done
}

// starved says whether operations wait for room.
func (s *Store) starved() bool {
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	return s.queue.head != nil && s.short()
}

// wake makes the committer look for work again.
func (s *Store) wake() {
	s.queue.mu.Lock()
	s.queue.wake.Broadcast()
	s.queue.mu.Unlock()
}

// unreaped lists the identities without references: those that are pinned, and those that are not ended yet.
func (s *Store) unreaped() []uint64 {
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	list := s.pins.dormant(nil)
	for _, b := range s.queue.dormant {
		list = append(list, uint64(b)) // unpinned, and not reaped yet
	}
	return list
}
