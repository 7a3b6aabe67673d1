package link

import "github.com/twinsan/twinsan/replication/wire"

// The contents of a chunk are a megabyte, and a resync would spend a third of its processor time on
// copying them between buffers. So they stay in one buffer at each end. The owner reads them from its
// store into a buffer of its own, and the link writes them from there. The replica reads them from the
// link into a Body, and its store writes them from there.

// bulk is a frame with a long data part. Bulk frames are written one at a time, between the writes of
// out, so that an operation or a beacon never waits for more than one of them. So a frame that is
// queued later may overtake a bulk frame. Until the bulk frame's call has been answered, no later frame
// in the stream may depend on it. The owner ensures that by locking the chunk's range (Y4).
//
// BOUNDED: each one belongs to a call that a goroutine waits for.
type bulk struct {
	id         uint64
	head, data []byte
}

// bulkMin is the shortest data part that gets a write of its own.
const bulkMin = 64 << 10

// CallBulk is Call for a long data part, which is not copied. head has room for a header, followed by
// the meta part. head and data belong to the link until the call returns. After an error the caller
// must never reuse them, because the link may still be writing them.
func (l *Link) CallBulk(h wire.Header, method wire.Method, head, data []byte, cancel <-chan struct{}) (Reply, error) {
	if len(data) < bulkMin {
		return l.Call(h, method, head[wire.HeaderLen:], data, cancel)
	}
	c := Pending{answer: make(chan Reply, 1)}
	out := l.Begin()
	if l.err != nil {
		c.answer <- Reply{err: l.err}
	} else {
		h = l.enlist(&c, h, method)
		l.bulk = append(l.bulk, bulk{c.id, wire.EndBefore(head, 0, h, len(head)-wire.HeaderLen, len(data)), data})
	}
	l.Queue(out)
	l.Send()
	return l.Wait(c, cancel)
}

// writeBulkLocked writes one bulk frame, and unlocks the mutex meanwhile.
func (l *Link) writeBulkLocked() {
	b := l.bulk[0]
	n := copy(l.bulk, l.bulk[1:])
	l.bulk[n] = bulk{}
	l.bulk = l.bulk[:n]
	l.pending.Store(l.out.len() > 0 || n > 0)
	if l.calls[b.id] == nil {
		return // the call was cancelled
	}
	l.ahead.Add(int64(len(b.head) + len(b.data)))
	l.mu.Unlock()
	w := l.beginWrite()
	w.write(b.head)
	w.write(b.data)
	err := w.end()
	l.mu.Lock()
	if err != nil {
		l.failLocked(err)
	}
}
