package link

import (
	"cmp"
	"io"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
)

const readBuffer = 1 << 20

// Links may be opened and closed many times a second while a peer is unstable, so their buffers are
// reused.
var readBuffers = sync.Pool{New: func() any { return new([readBuffer]byte) }}

// linkReader splits a link's bytes into frames. Unhandled bytes are in buf[at:have]; a long data part
// is read directly into a Body.
type linkReader struct {
	link     *Link
	buf      []byte
	at, have int
	body     *Body // of the frame whose header and meta part are buf[at:have]
	got      int   // bytes of body
}

// Read handles frames until the connection ends. It calls handle for each frame, whose bytes are valid
// until handle returns. It calls batch when the buffer has no whole frame left and no more data has
// come, or after a megabyte. A long data part may be kept: see TakeBody.
//
// A peer that opened the link sends a beacon every fifth of a second. Data that comes after a long
// silence was delayed for that time, on the network or in the buffers of a process that stood still. It
// may contain a command that its initiator has given up and repeated through another node. So Read
// returns before it handles any of that data (Z1).
func (l *Link) Read(handle func(h wire.Header, meta, data []byte) error, batch func()) error {
	first := readBuffers.Get().(*[readBuffer]byte)
	defer readBuffers.Put(first) // handle has returned, and no one else uses the buffer
	r := &linkReader{link: l, buf: first[:]}
	unbatched := 0
	for {
		for {
			more, err := r.frame(handle)
			if err != nil {
				return err
			}
			if !more {
				break
			}
		}
		r.tidy()
		asked := reign.Instant(l.busy.Load())
		waits := unbatched >= readBuffer || !l.more()
		if waits {
			batch()
			unbatched = 0
			l.busy.Store(0)
			asked = l.clock()
		}
		known := l.received()
		m, err := r.fill()
		unbatched += m
		if waits || l.received() != known { // else the data came with an earlier read, and in time
			came := l.clock()
			if l.late != 0 && came > asked.After(l.late) {
				return ErrLate
			}
			l.busy.Store(int64(came))
		}
		if m == 0 {
			return cmp.Or(err, io.ErrNoProgress)
		}
	}
}

// frame handles the next frame, if it is complete.
func (r *linkReader) frame(handle func(h wire.Header, meta, data []byte) error) (more bool, err error) {
	l := r.link
	rest := r.buf[r.at:r.have]
	if len(rest) < wire.HeaderLen {
		return false, nil
	}
	h, sum, err := wire.ParseHeader(rest)
	if err != nil {
		return false, err
	}
	head := wire.HeaderLen + int(h.MetaLen)
	size := head + int(h.DataLen)
	var data []byte
	switch {
	case r.body != nil:
		if r.got < len(r.body.data) {
			return false, nil
		}
		size, data = head, r.body.data
	case len(rest) >= size:
		data = rest[head:size]
	case hasBody(h):
		if len(rest) < head {
			r.need(head)
			return false, nil
		}
		r.body = newBody(int(h.DataLen))
		r.got = copy(r.body.data, rest[head:])
		r.have = r.at + head
		return false, nil
	default:
		r.need(size)
		return false, nil
	}
	meta := rest[wire.HeaderLen:head]
	if err := wire.CheckMeta(meta, sum); err != nil {
		return false, err
	}
	l.body, r.body = r.body, nil
	err = handle(h, meta, data)
	if b := l.TakeBody(); b != nil {
		b.Free()
	}
	r.at += size
	return err == nil, err
}

// need makes the buffer large enough for size bytes of a frame.
func (r *linkReader) need(size int) {
	if size > len(r.buf) {
		bigger := make([]byte, size+readBuffer)
		r.have = copy(bigger, r.buf[r.at:r.have])
		r.buf, r.at = bigger, 0
	}
}

// tidy makes room at the end of the buffer.
func (r *linkReader) tidy() {
	if r.at == r.have {
		r.at, r.have = 0, 0
		if len(r.buf) > 4*readBuffer {
			r.buf = make([]byte, readBuffer)
		}
	} else if r.at > 0 && len(r.buf)-r.have < len(r.buf)/4 {
		r.have = copy(r.buf, r.buf[r.at:r.have])
		r.at = 0
	}
}

// fill reads once, into the body if one is being read, else into the buffer.
func (r *linkReader) fill() (int, error) {
	if r.body != nil {
		m, err := r.link.conn.Read(r.body.data[r.got:])
		r.got += m
		return m, err
	}
	m, err := r.link.conn.Read(r.buf[r.have:])
	r.have += m
	return m, err
}

// more returns true if the next Read of the connection returns at once. Over TLS that is usual while
// much is sent, because one Read returns only one record of 16 KiB. A batch per record would mean a
// commit for every four operations.
func (l *Link) more() bool {
	return l.records != nil && l.records.More()
}

// received counts the reads from the socket, where the link knows them.
func (l *Link) received() uint64 {
	if l.records == nil {
		return 0
	}
	return l.records.reads
}

// Occupy marks the reader as busy with other work before its first read.
func (l *Link) Occupy() { l.busy.Store(int64(l.clock())) }

// Unread returns true if the reader has been busy for more than d, so that the peer's frames are not
// read. It may wait for a disk that hangs.
func (l *Link) Unread(now reign.Instant, d time.Duration) bool {
	at := reign.Instant(l.busy.Load())
	return at != 0 && now > at.After(d)
}
