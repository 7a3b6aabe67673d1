package device

import (
	"sync"
	"sync/atomic"
	"time"
)

// Read is one read that a goroutine of the pool performs. The caller owns the memory, sets the
// first fields, submits it, and must leave it alone until Done.
type Read struct {
	Device Device
	P      []byte // as for Device.ReadAt
	Off    int64
	// Done is called once, on a goroutine of the pool, with Err set. It may submit further reads
	// and may reuse r. It should not block, because other reads wait for it.
	Done func(r *Read)
	Err  error
	// Ctx belongs to the caller.
	Ctx any

	next  *Read
	begun time.Time
	ended atomic.Bool
}

// Ended reports whether a read has ended that ReadBatch performs. Any goroutine may ask, until ReadBatch returns.
func (r *Read) Ended() bool { return r.ended.Load() }

// ReadPool performs reads by io_uring, where the kernel has it and the device is a file or block
// device opened for direct I/O. A batch of many short reads of such devices takes a way of its own
// (scatterer). All other reads go to a bounded number of goroutines that call pread. Submit neither
// blocks nor allocates: the queue is a list through the callers' Reads, so its length is bounded by
// them.
type ReadPool struct {
	workers int
	ring    *ring // nil: there is none
	scatter scatterer
	wg      sync.WaitGroup
	queued  atomic.Int32 // reads that goroutines have, or will

	mu      sync.Mutex
	wake    sync.Cond // for idle workers: the queue is not empty, or closed
	first   *Read
	last    *Read
	idle    int // workers that wait
	started int
	closed  bool
}

// DefaultReaders is the number of readers unless the caller sets it: flash is near its full rate at
// 16, and each further one is a thread.
const DefaultReaders = 16

// NewReadPool makes a pool of at most this many readers (0 for DefaultReaders), which start when
// reads come, and a ring if the kernel allows it.
func NewReadPool(readers int) *ReadPool {
	if readers <= 0 {
		readers = DefaultReaders
	}
	p := &ReadPool{workers: readers}
	p.wake.L = &p.mu
	p.scatter.contexts.size = scatterMost
	p.ring, _ = newRing(p) // all reads work without it, more slowly at depth
	return p
}

// Ring reports whether reads go through io_uring.
func (p *ReadPool) Ring() bool { return p.ring != nil }

// Submit starts reads, and uses the slice for itself. After Close it calls Done with ErrClosed, on
// this goroutine.
func (p *ReadPool) Submit(reads ...*Read) {
	if !p.quicker(len(reads)) {
		reads = p.ring.take(reads)
	}
	p.enqueue(reads)
}

// quicker reports whether goroutines would perform n more reads sooner than the ring. The kernel
// ends a read of the ring on the thread that submitted it, and the runtime may have that thread in
// a write or a flush by then: the read then takes as long as these. With more reads in flight than
// there are goroutines the ring is faster all the same.
func (p *ReadPool) quicker(n int) bool {
	return p.ring == nil || waiting.Load() > 0 && int(p.ring.flying.Load()+p.queued.Load())+n <= p.workers
}

// waiting counts the threads of this process that are in a write or a flush.
var waiting atomic.Int32

// enqueue gives reads to the goroutines.
func (p *ReadPool) enqueue(reads []*Read) {
	if len(reads) == 0 {
		return
	}
	for i, r := range reads {
		r.Err = nil
		r.next = nil
		if i > 0 {
			reads[i-1].next = r
		}
	}
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		for _, r := range reads {
			r.next = nil
			r.Err = ErrClosed
			r.Done(r)
		}
		return
	}
	if p.last == nil {
		p.first = reads[0]
	} else {
		p.last.next = reads[0]
	}
	p.last = reads[len(reads)-1]
	wake := min(len(reads), p.idle)
	start := min(len(reads)-wake, p.workers-p.started)
	p.idle -= wake
	p.started += start
	p.queued.Add(int32(len(reads)))
	p.wg.Add(start)
	p.mu.Unlock()
	for range wake {
		p.wake.Signal()
	}
	for range start {
		go p.work()
	}
}

func (p *ReadPool) work() {
	defer p.wg.Done()
	p.mu.Lock()
	for {
		for p.first == nil {
			if p.closed {
				p.mu.Unlock()
				return
			}
			p.idle++
			p.wake.Wait() // the signalling goroutine counts this worker off idle
		}
		r := p.first
		if p.first = r.next; p.first == nil {
			p.last = nil
		}
		p.mu.Unlock()
		r.next = nil
		r.Err = r.Device.ReadAt(r.P, r.Off)
		p.queued.Add(-1)
		r.Done(r)
		p.mu.Lock()
	}
}

// ReadBatch performs reads and returns when all are done. It uses Done and Ctx of the reads for
// itself. It sets each read's Err and returns the first one that is not nil. A Done must not call
// it.
func (p *ReadPool) ReadBatch(reads []*Read) error {
	if len(reads) == 0 {
		return nil
	}
	b, _ := batches.Get().(*batch)
	defer batches.Put(b)
	return p.perform(b, reads)
}

// ReadAt is d.ReadAt as a batch of one: while other reads are in flight it blocks no thread.
func (p *ReadPool) ReadAt(d Device, buf []byte, off int64) error {
	b, _ := batches.Get().(*batch)
	defer batches.Put(b)
	b.one.Device, b.one.P, b.one.Off = d, buf, off
	err := p.perform(b, []*Read{&b.one})
	b.one.Device, b.one.P = nil, nil
	return err
}

func (p *ReadPool) perform(b *batch, reads []*Read) error {
	b.pool, b.reads = p, append(b.reads[:0], reads...)
	b.left.Add(len(reads))
	for _, r := range reads {
		r.ended.Store(false)
		r.Done, r.Ctx = batchDone, b
	}
	if !p.scatter.read(&b.scattering) {
		p.share(b.reads)
	}
	b.left.Wait()
	clear(b.reads)
	b.pool = nil
	for _, r := range reads {
		if r.Err != nil {
			return r.Err
		}
	}
	return nil
}

// share is Submit, but performs the first read on the calling goroutine, unless the ring is faster
// for all of them (see quicker and alone).
func (p *ReadPool) share(reads []*Read) {
	if !p.quicker(len(reads)) {
		if len(reads) > 1 || !p.ring.alone() {
			p.Submit(reads...)
			return
		}
		defer p.ring.notAlone()
	}
	first := reads[0]
	p.Submit(reads[1:]...)
	first.Err = first.Device.ReadAt(first.P, first.Off)
	first.Done(first)
}

// batch is the memory of one call of ReadBatch.
type batch struct {
	scattering
	left sync.WaitGroup
	one  Read // for ReadAt
}

var batches = sync.Pool{New: func() any { return new(batch) }}

func batchDone(r *Read) {
	r.ended.Store(true)
	r.Ctx.(*batch).left.Done()
}

// Close waits for the submitted reads and for the pool's goroutines. A Done must not call it.
func (p *ReadPool) Close() {
	p.scatter.close()
	if p.ring != nil {
		p.ring.close()
	}
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.wake.Broadcast()
	p.wg.Wait()
}
