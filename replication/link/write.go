package link

import (
	"net"
	"slices"
	"time"
)

const (
	writePiece   = 1 << 20 // writeTimeout applies to each piece, so that a slow link is not closed
	writeTimeout = 5 * time.Second
)

// output is a connection, or the one below its TLS session, that collects writes; see recordConn. A link over any
// other connection writes only on its own goroutine.
type output interface {
	// Gather collects the following writes until Release.
	Gather()
	// Offer is Gather, but neither the writes nor Release wait for the peer.
	Offer()
	// Release sends the collected bytes. After Offer some may be left, for the next Release.
	Release() (left bool, err error)
}

// writer writes some buffers to a connection, in few calls of the system. After an error it writes nothing more.
type writer struct {
	conn   net.Conn
	output output // nil: there is none
	left   int    // bytes of the piece for which the deadline was set
	err    error
}

// beginWrite returns a writer, which the caller ends. There is one at a time (Link.writing).
func (l *Link) beginWrite() writer {
	if l.output != nil {
		l.output.Gather()
	}
	w := writer{conn: l.conn, output: l.output}
	w.renew()
	return w
}

// beginOffer is beginWrite for at most inlineUnsent bytes, by a caller that must not wait. It needs an output.
func (l *Link) beginOffer() writer {
	l.output.Offer()
	return writer{conn: l.conn, output: l.output, left: writePiece}
}

// renew begins a piece.
func (w *writer) renew() {
	w.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	w.left = writePiece
}

// write does not use p after it has returned.
func (w *writer) write(p []byte) {
	for len(p) > 0 && w.err == nil {
		if w.left == 0 {
			w.renew()
		}
		n := min(len(p), w.left)
		_, w.err = w.conn.Write(p[:n])
		p, w.left = p[n:], w.left-n
	}
}

// end sends the records that still wait, and returns the first error. After beginOffer some may be left.
func (w *writer) end() (left bool, err error) {
	if w.err == nil && w.output != nil {
		return w.output.Release()
	}
	return false, w.err
}

// writeQueue passes all bytes of q to w, in order. With yield, later express frames overtake them, and so do bulk
// frames. After each turn of theirs, q gets as many bytes.
func (l *Link) writeQueue(w *writer, q *queue, yield bool) {
	w.write(q.express)
	at, owed, left := 0, len(q.express), q.len()-len(q.express)
	for i, a := range q.attached {
		if i > 0 && l.owed <= 0 && yield {
			l.passBulk(w)
		}
		w.write(q.frames[at:a.at])
		if a.readers != nil {
			w.write(a.data)
			a.readers.n.Add(-1) // not later: the peer's answer may come while the rest is written
		}
		n := a.at - at + len(a.data)
		left -= n
		l.long.passed(left)
		if l.owed, owed = l.owed-n, owed-n; owed <= 0 && yield {
			owed = l.overtake(w)
		}
		at = a.at
	}
	w.write(q.frames[at:])
	l.long.passed(0)
}

// overtake writes the express frames that have come since the writer took its queue, and returns their length.
func (l *Link) overtake(w *writer) int {
	l.mu.Lock()
	frames := l.out.express
	if len(frames) == 0 {
		l.mu.Unlock()
		return 0
	}
	l.out.express, l.express.spare = l.express.spare, nil
	l.express.taken()
	l.mu.Unlock()
	w.write(frames)
	l.express.spare = frames[:0]
	return len(frames)
}

// passBulk passes one turn of bulk frames to w. The other frames are owed as many bytes afterwards.
func (l *Link) passBulk(w *writer) {
	for l.owed = 0; l.owed < bulkTurn && w.err == nil; {
		b, ok := l.takeBulk()
		if !ok {
			return
		}
		l.owed += len(b.head) + len(b.data)
		w.write(b.head)
		w.write(b.data)
		close(b.written)
	}
}

// takeBulk returns the oldest bulk frame whose call was not cancelled.
func (l *Link) takeBulk() (b bulk, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !ok && len(l.bulk) > 0 {
		b = l.bulk[0]
		if l.bulk, ok = slices.Delete(l.bulk, 0, 1), l.calls[b.id] != nil; !ok {
			close(b.written)
		}
	}
	l.pending.Store(l.out.len() > 0 || len(l.bulk) > 0)
	return b, ok
}
