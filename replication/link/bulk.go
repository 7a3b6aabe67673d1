package link

import "github.com/twinsan/twinsan/replication/wire"

// The contents of a chunk are a megabyte, and a resync would spend a third of its processor time on
// copying them between buffers. So they stay in one buffer at each end. The owner reads them from its
// store into a buffer of its own, and the link writes them from there. The replica reads them from the
// link into a Body, and its store writes them from there.

// bulk is a frame of a resync. Hosts can fill out with many frames, so bulk frames do not wait behind them. The two
// kinds take turns, and each gets half of a full link. So a bulk frame may overtake earlier frames, and later ones may
// overtake it. Its sender makes sure that neither matters (Y4, Y11, Y13).
//
// BOUNDED: each one belongs to a call that a goroutine waits for.
type bulk struct {
	id         uint64
	head, data []byte
	written    chan struct{} // closed when the writer reads them no more
}

const (
	// bulkMin is the shortest data part that gets a write of its own on an idle link.
	bulkMin = 64 << 10
	// bulkTurn is the number of bytes after which a turn of bulk frames ends.
	bulkTurn = 256 << 10
)

// CallBulk is Call for a frame that need not keep its place, and whose data part is not copied. head has room for a
// header, followed by the meta part. head and data belong to the link until the call returns. After an error the caller
// must never reuse them, because the link may still be writing them.
func (l *Link) CallBulk(h wire.Header, method wire.Method, head, data []byte, cancel <-chan struct{}) (Reply, error) {
	c := Pending{answer: make(chan Reply, 1)}
	var written chan struct{}
	out := l.Begin()
	switch {
	case l.err != nil:
		c.answer <- Reply{err: l.err}
	case len(data) < bulkMin && !l.writing && l.out.len() <= inlineUnsent:
		out = wire.AppendFrame(out, l.enlist(&c, h, method), head[wire.HeaderLen:], data)
	default:
		head = wire.EndBefore(head, 0, l.enlist(&c, h, method), len(head)-wire.HeaderLen, len(data))
		written = make(chan struct{})
		l.bulk = append(l.bulk, bulk{c.id, head, data, written})
	}
	l.Queue(out)
	l.Send()
	r, err := l.Wait(c, cancel)
	if r.Answered && written != nil { // the answer may come before the write has returned
		select {
		case <-written:
		case <-cancel:
			return Reply{}, ErrCancelled
		}
	}
	return r, err
}
