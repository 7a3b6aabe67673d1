package link

import "sync/atomic"

// Line is goroutines that wait for room on a link, or at its other end. They take turns.
type Line struct {
	waiting atomic.Int32
	turn    chan struct{} // has a value while one of them is first
	room    chan struct{} // gets a value when there may be room
}

// Init must be called before the first use.
func (x *Line) Init() { x.turn, x.room = make(chan struct{}, 1), make(chan struct{}, 1) }

// Waits returns true if a goroutine is in the line.
func (x *Line) Waits() bool { return x.waiting.Load() > 0 }

// Pass calls queue when the caller is first and full returns false, or when closed is closed.
func (x *Line) Pass(full func() bool, closed <-chan struct{}, queue func()) {
	x.waiting.Add(1)
	defer x.waiting.Add(-1)
	x.turn <- struct{}{}
	defer func() { <-x.turn }()
	for open := true; open && full(); {
		select {
		case <-x.room:
		case <-closed:
			open = false
		}
	}
	queue()
}

// Wake has the first goroutine look again.
func (x *Line) Wake() {
	select {
	case x.room <- struct{}{}:
	default:
	}
}

// Frames keep their order, so a short one waits for all long ones before it. Long frames therefore stay out of the
// queue while it has backlogMax bytes. At 1 Gbit/s these take 9 ms.
const backlogMax = 1 << 20

// backlog is what a link knows of the bytes that wait for it, and of the long frames that wait outside its queue.
type backlog struct {
	Line               // callers of AfterBacklog
	taken atomic.Int64 // bytes that the writer has taken from out, and not written yet
	// Short frames can keep the queue full for ever. So a long one also goes when twice the bytes of the one before it
	// have been written. Two goroutines change this without a lock: a lost update only shifts one turn.
	debt atomic.Int64
}

// Backlogged says whether a long frame should wait for its turn, by AfterBacklog.
func (l *Link) Backlogged() bool { return l.long.Waits() || l.full() }

// AfterBacklog calls queue when few bytes wait to be written, or when the link is closed. Callers take turns, and have
// half of a link that others keep full. queue returns how many bytes it has queued.
func (l *Link) AfterBacklog(queue func() int) {
	b := &l.long
	b.Pass(func() bool { return b.debt.Load() > 0 && l.full() }, l.closed, func() {
		b.debt.Store(min(b.debt.Load(), 0) + 2*int64(queue()))
	})
}

func (l *Link) full() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err == nil && l.out.len()+int(l.long.taken.Load()) >= backlogMax
}

// passed notes that the writer has so many bytes left of the queue that it took.
func (b *backlog) passed(left int) {
	written := b.taken.Swap(int64(left)) - int64(left)
	if b.Waits() {
		b.debt.Store(max(b.debt.Load()-written, -expressEvery))
		b.Wake()
	}
}
