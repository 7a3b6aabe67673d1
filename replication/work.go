package replication

import (
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// work is one operation under way. At the owner it is reduced, locked, sequenced, appended and sent to
// the replicas, and at last committed; on a replica it is received and appended. It owns the stored
// bytes that the operation's blocks point into. It returns to its pool when neither the store nor the
// volume needs it any more.
type work struct {
	op   lsfs.Op
	v    *Volume
	hold hold
	req  *Request    // completed on commit, if set
	then func(error) // called on commit, if req is nil
	ask  *Request    // request whose Recheck is called before the operation is sequenced (C2)
	err  error       // reason of a refusal: by Recheck, so never sequenced, or by the store (declined)

	buf     []byte       // stored bytes of the blocks, in their order
	plain   []byte       // owner: the data of the host, if that stays valid until the commit; see referred.go
	readers link.Readers // owner: links that send buf
	body    *link.Body   // replica: has the stored bytes of a long write, in place of buf
	cost    int64        // bytes taken from the node's budget
	missing int          // replica: number of blocks whose content is awaited
	index   []uint32
	from    *link.Link // replica: link of the owner, for the acknowledgement
	stored  bool       // the store no longer needs it
	abandon bool       // its request has failed while the store still had the work

	source     vol.OpID // clone: newest committed operation of its source (C4)
	sourceNext vol.Seq  // replica, clone that has to wait: next number of the source when it came

	fps [dedup.GroupBlocks]dedup.Fingerprint // scratch of reduce, where a variable would be allocated for each write
}

// workClasses has the buffer sizes of the pools: n blocks may need their full length, and the encoder
// room for one more block.
var workClasses = [...]int{8 << 10, 72 << 10, 264 << 10, 1<<20 + 8<<10, 9 << 20}

// workPool keeps unused works with their buffers, per class, so that the write path allocates nothing
// once it is warm. The budget bounds all works together: beyond it commands are answered BUSY
// (BOUNDED).
type workPool struct {
	free   [len(workClasses)]spareWorks
	used   atomic.Int64
	budget int64
	flood  flood
	done   func(op *lsfs.Op, err error) // called when the store has finished an operation
}

// spareWorks are the unused works of one class. Some stay for good. Many hosts with long queues need thousands more,
// which the garbage collector frees when that load is over.
type spareWorks struct {
	mu   sync.Mutex
	kept []*work
	more sync.Pool
}

// keepPerClass works of the smallest class stay, and a quarter as many of each next one.
const keepPerClass = 512

// get returns nil if there is none.
func (s *spareWorks) get() (w *work) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.kept); n > 0 {
		w, s.kept = s.kept[n-1], s.kept[:n-1]
		return w
	}
	w, _ = s.more.Get().(*work)
	return w
}

func (s *spareWorks) put(w *work, keep int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) < keep {
		s.kept = append(s.kept, w)
	} else {
		s.more.Put(w)
	}
}

// get returns a work with room for dataLen stored bytes, or nil if that would exceed the budget.
func (p *workPool) get(dataLen int) *work {
	class, cost := workClass(dataLen)
	if p.used.Add(cost) > p.budget {
		p.used.Add(-cost)
		return nil
	}
	return p.lend(class, cost)
}

// take is get without the budget, for operations that must not be refused: changes of epoch, and
// operations from another node, which that node's budget bounds.
func (p *workPool) take(dataLen int) *work {
	class, cost := workClass(dataLen)
	p.used.Add(cost)
	return p.lend(class, cost)
}

// takeWith is take for an operation whose stored bytes are in a body. The work frees the body.
func (p *workPool) takeWith(body *link.Body) *work {
	w := p.take(0)
	w.body, w.cost = body, w.cost+int64(body.Size())
	p.used.Add(int64(body.Size()))
	return w
}

func workClass(dataLen int) (class int, cost int64) {
	for class < len(workClasses)-1 && workClasses[class] < dataLen {
		class++
	}
	return class, int64(max(workClasses[class], dataLen))
}

func (p *workPool) lend(class int, cost int64) *work {
	w := p.free[class].get()
	if w == nil {
		w = &work{buf: make([]byte, 0, cost)}
		w.op.Ctx = w
		w.hold.work = w
	}
	w.cost = cost
	return w
}

// put returns a work to the pool when nothing uses it any more.
func (p *workPool) put(w *work) {
	p.used.Add(-w.cost)
	if w.readers.Any() {
		return // the operation did not wait for a replica that is slow or gone: the garbage collector frees it
	}
	if w.body != nil {
		w.body.Free()
	}
	clear(w.op.Blocks)
	w.op.Blocks, w.op.Pinned, w.op.State = w.op.Blocks[:0], w.op.Pinned[:0], nil
	w.op.Source, w.op.SourceStart, w.op.Snapshot = 0, 0, 0
	w.op.Done, w.op.Refused = nil, nil
	w.op.Warm, w.op.Relaxed, w.op.Sole, w.op.Admitted = false, false, false, false
	w.buf, w.plain, w.index = w.buf[:0], nil, w.index[:0]
	w.v, w.req, w.then, w.from, w.body = nil, nil, nil, nil, nil
	w.ask, w.err, w.source, w.sourceNext = nil, nil, vol.OpID{}, 0
	w.missing, w.stored, w.abandon = 0, false, false
	for class, size := range workClasses {
		if cap(w.buf) == size {
			p.free[class].put(w, max(4, keepPerClass>>(2*class)))
			return
		}
	}
}

// queueOn queues the operation for a replica.
func (w *work) queueOn(l *link.Link) {
	if w.op.Kind != lsfs.OpWrite || len(w.buf) < link.AttachMin {
		l.Queue(wire.AppendPrepare(l.Begin(), &w.op, w.source))
		return
	}
	l.QueueWith(wire.AppendPrepareHead(l.Begin(), &w.op, w.source), w.buf, &w.readers)
}

// hasRefs returns true if a block is sent by its fingerprint alone.
func (w *work) hasRefs() bool {
	for _, id := range w.op.Pinned {
		if id != 0 {
			return true
		}
	}
	return false
}

// unpin releases the pins of a work that will not be appended.
func (w *work) unpin(pool Pool) {
	for _, id := range w.op.Pinned {
		if id != 0 {
			pool.Unpin(id)
		}
	}
	w.op.Pinned = w.op.Pinned[:0]
}

// queue is a first-in first-out queue of works that keeps its array.
type queue struct {
	items []*work
	head  int
}

func (q *queue) len() int { return len(q.items) - q.head }

func (q *queue) at(i int) *work { return q.items[q.head+i] }

func (q *queue) push(w *work) {
	if q.head > 64 && q.head*2 > len(q.items) {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	q.items = append(q.items, w)
}

func (q *queue) pop() *work {
	w := q.items[q.head]
	q.items[q.head] = nil
	q.head++
	if q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
	}
	return w
}
