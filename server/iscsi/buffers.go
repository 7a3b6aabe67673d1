package iscsi

import (
	"math/bits"
	"sync"
	"time"
	"unsafe"
)

// Data buffers come in powers of two. The largest holds the longest transfer
// that the device server admits.
const (
	minBufferShift = 12 // 4 KiB, also the alignment
	maxBufferShift = 23 // 8 MiB
	bufferClasses  = maxBufferShift - minBufferShift + 1
)

// shortTransfer is the longest transfer that may use the part kept for short ones, bytes.
const shortTransfer = 64 << 10

// lineMax is the longest time for which the line stops behind one transfer. A longer wait means
// that stalled initiators hold the memory.
const lineMax = time.Second

// pools have a target's memory for data in transfer.
type pools struct {
	buffers *bufferPool
	// firstBursts has the unsolicited data of writes that wait for a buffer. It is a pool of its own, so that these
	// never take the memory for which they wait. Nobody waits in its line.
	firstBursts *bufferPool
}

func newPools(l *Limits) pools {
	return pools{newBufferPool(l.Buffers, l.Buffers/16), newBufferPool(l.FirstBursts, l.FirstBursts)}
}

// inUse returns the bytes on loan.
func (p pools) inUse() int64 { return p.buffers.inUse() + p.firstBursts.inUse() }

// bufferPool lends the memory for data in transfer and bounds it (BOUNDED). A transfer gets its
// whole buffer at once, so it never waits while holding a part of the same pool. When there is no memory
// the task waits in line; the target's granter goroutine serves the line. No call leaves this file
// with pool.mu held.
//
// Beyond its first transfer an account gets no more than it leaves free, and a part is kept for
// short transfers. So an initiator that takes no answers, or sends no data, blocks only its own
// share.
type bufferPool struct {
	limit   int64 // most bytes on loan
	share   int64 // most bytes on loan to one account
	granted chan struct{}

	mu    sync.Mutex
	lent  int64
	idle  int64 // bytes in free
	free  [bufferClasses][][]byte
	first *waiter
	last  *waiter
	round uint64 // counts calls of serve
}

// account is what one connection has borrowed for one purpose. The pool's mutex guards it.
type account struct {
	lent   int64
	passed uint64 // the round of serve that passed over a waiter of this account
}

// accounts are those of one connection. Short transfers have their own, so that they do not wait behind its long ones.
type accounts struct {
	short, long account // in pools.buffers
	firstBursts account // in pools.firstBursts
}

// of returns the account for a transfer of n bytes.
func (a *accounts) of(n uint32) *account {
	if n <= shortTransfer {
		return &a.short
	}
	return &a.long
}

// lease is one buffer on loan; the zero value is no buffer. It must be released exactly once.
type lease struct {
	buf     []byte // whole buffer, 4 KiB aligned
	pool    *bufferPool
	account *account
}

// waiter is a place in the line for memory. It is part of a task.
type waiter struct {
	task       *task
	account    *account
	size       int64
	got        lease
	queued     bool
	since      time.Time
	prev, next *waiter
}

func newBufferPool(limit, share int64) *bufferPool {
	return &bufferPool{
		limit:   max(limit, 2<<maxBufferShift),
		share:   max(share, 1<<maxBufferShift),
		granted: make(chan struct{}, 1),
	}
}

// bufferClass returns the class of the smallest buffer that holds n bytes.
func bufferClass(n uint32) int {
	return max(bits.Len32(max(n, 1)-1), minBufferShift) - minBufferShift
}

// fits reports whether an account may borrow size more bytes.
func (p *bufferPool) fits(a *account, size int64) bool {
	left := p.limit - p.lent - size
	if size > shortTransfer {
		left -= p.limit / 8
	}
	return left >= 0 && (a.lent == 0 || a.lent+size <= min(p.share, left))
}

// stops reports whether the line stops at w, so that small transfers do not starve large ones: its
// account holds nothing itself, and w has not waited for long.
func (w *waiter) stops() bool { return w.account.lent == 0 && time.Since(w.since) < lineMax }

// turnOfOthers reports whether an account must join the line: because the line stops at a waiter,
// or because the account already waits in it.
func (p *bufferPool) turnOfOthers(a *account) bool {
	for w := p.first; w != nil; w = w.next {
		if w.account == a || w.stops() {
			return true
		}
	}
	return false
}

// try lends a buffer of n bytes (1 to 8 MiB), or returns false. It does not jump the line.
func (p *bufferPool) try(a *account, n uint32) (lease, bool) {
	class := bufferClass(n)
	if class >= bufferClasses {
		return lease{}, false
	}
	size := int64(1) << (class + minBufferShift)
	p.mu.Lock()
	if p.turnOfOthers(a) || !p.fits(a, size) {
		p.mu.Unlock()
		return lease{}, false
	}
	buf := p.takeLocked(a, class, size)
	p.mu.Unlock()
	return lease{allocated(buf, size), p, a}, true
}

// takeLocked accounts for a buffer and returns a free one, or nil when one has
// to be allocated.
func (p *bufferPool) takeLocked(a *account, class int, size int64) []byte {
	p.lent += size
	a.lent += size
	stack := p.free[class]
	if len(stack) == 0 {
		return nil
	}
	buf := stack[len(stack)-1]
	p.free[class] = stack[:len(stack)-1]
	p.idle -= size
	return buf
}

// allocated returns buf or, for nil, new memory of size bytes.
func allocated(buf []byte, size int64) []byte {
	if buf != nil {
		return buf
	}
	buf = make([]byte, size)
	const mask = 1<<minBufferShift - 1
	// The allocator happens to align; this does not rely on it.
	if off := uintptr(unsafe.Pointer(&buf[0])) & mask; off != 0 {
		buf = make([]byte, size+mask)
		off = -uintptr(unsafe.Pointer(&buf[0])) & mask
		buf = buf[off : int64(off)+size]
	}
	return buf[:size:size]
}

// wait lends n bytes at once, or puts the task in line for them.
func (p *bufferPool) wait(w *waiter, t *task, a *account, n uint32) (lease, bool) {
	if l, ok := p.try(a, n); ok {
		return l, true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	size := int64(1) << (bufferClass(n) + minBufferShift)
	*w = waiter{task: t, account: a, size: size, queued: true, since: time.Now(), prev: p.last}
	if p.last == nil {
		p.first = w
	} else {
		p.last.next = w
	}
	p.last = w
	p.signalLocked()
	return lease{}, false
}

// cancel takes a waiter out of the line. It returns false when the waiter is being served just now.
func (p *bufferPool) cancel(w *waiter) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !w.queued {
		return false
	}
	p.unlinkLocked(w)
	p.signalLocked() // the waiters behind it may fit
	return true
}

func (p *bufferPool) unlinkLocked(w *waiter) {
	if w.prev == nil {
		p.first = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		p.last = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next, w.queued = nil, nil, false
}

// release gives a buffer back.
func (l lease) release() {
	if l.buf == nil {
		return
	}
	p, size := l.pool, int64(len(l.buf))
	class := bits.Len64(uint64(size)) - 1 - minBufferShift
	p.mu.Lock()
	p.lent -= size
	l.account.lent -= size
	if p.idle+size <= p.limit/4 { // the garbage collector gets the rest
		p.free[class] = append(p.free[class], l.buf)
		p.idle += size
	}
	if p.first != nil {
		p.signalLocked()
	}
	p.mu.Unlock()
}

func (p *bufferPool) signalLocked() {
	select {
	case p.granted <- struct{}{}:
	default:
	}
}

// remind has the line looked at again: the reason for which it stopped may be gone.
func (p *bufferPool) remind() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.first != nil {
		p.signalLocked()
	}
}

// serve takes the first waiter whose buffer fits, up to the place where the line stops. Waiters of
// one account are served in order.
func (p *bufferPool) serve() (*waiter, bool) {
	p.mu.Lock()
	p.round++
	var w *waiter
	for w = p.first; w != nil; w = w.next {
		if w.account.passed == p.round {
			continue
		}
		if p.fits(w.account, w.size) {
			break
		}
		if w.stops() {
			w = nil
			break
		}
		w.account.passed = p.round
	}
	if w == nil {
		p.mu.Unlock()
		return nil, false
	}
	p.unlinkLocked(w)
	class := bits.Len64(uint64(w.size)) - 1 - minBufferShift
	buf := p.takeLocked(w.account, class, w.size)
	p.mu.Unlock()
	w.got = lease{allocated(buf, w.size), p, w.account}
	return w, true
}

// inUse returns the bytes on loan.
func (p *bufferPool) inUse() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lent
}
