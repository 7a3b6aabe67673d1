package link

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/replication/wire"
)

// Reply is the answer to a call. The receiver owns its bytes.
type Reply struct {
	Meta, Data []byte
	Answered   bool // the peer has answered, perhaps with an error

	status uint8
	err    error
}

// Pending is a call under way.
type Pending struct {
	id     uint64
	answer chan Reply
}

// Call calls a method of the peer and waits for the answer.
func (l *Link) Call(h wire.Header, method wire.Method, meta, data []byte, cancel <-chan struct{}) (Reply, error) {
	c := l.Start(h, method, meta, data)
	l.Send()
	return l.Wait(c, cancel)
}

// Start queues a call behind all frames queued before it. Wait returns its answer.
func (l *Link) Start(h wire.Header, method wire.Method, meta, data []byte) Pending {
	c := Pending{answer: make(chan Reply, 1)}
	out := l.Begin()
	if l.err != nil {
		c.answer <- Reply{err: l.err}
	} else {
		h = l.enlist(&c, h, method)
		out = wire.AppendFrame(out, h, meta, data)
	}
	l.Queue(out)
	return c
}

// enlist registers c as a call that waits for an answer, and returns its header. Called with mu.
func (l *Link) enlist(c *Pending, h wire.Header, method wire.Method) wire.Header {
	l.callID++
	c.id = l.callID
	l.calls[c.id] = c.answer
	h.Type, h.Flags, h.Seq = wire.Call, uint8(method), c.id
	return h
}

// Wait waits for the answer to a call, or until cancel is closed (ErrCancelled).
func (l *Link) Wait(c Pending, cancel <-chan struct{}) (Reply, error) {
	select {
	case r := <-c.answer:
		switch {
		case r.err != nil:
			return r, r.err
		case r.status == wire.StatusOK:
			return r, nil
		case r.status == wire.StatusStale:
			return r, ErrStale
		case r.status == wire.StatusAbsent:
			return r, ErrAbsent
		case r.status == wire.StatusAgain:
			return r, ErrAgain
		default:
			return r, fmt.Errorf("node %d: %s", l.Peer, r.Meta)
		}
	case <-cancel:
		l.mu.Lock()
		delete(l.calls, c.id)
		l.mu.Unlock()
		return Reply{}, ErrCancelled
	}
}

// Answer completes a call with a frame of type Reply. It copies the frame's bytes, which are in the
// read buffer.
func (l *Link) Answer(h wire.Header, meta, data []byte) {
	l.mu.Lock()
	c := l.calls[h.Seq]
	delete(l.calls, h.Seq)
	l.mu.Unlock()
	if c != nil {
		c <- Reply{Answered: true, status: h.Flags, Meta: append([]byte(nil), meta...),
			Data: append([]byte(nil), data...)}
	}
}

// Reply answers the peer's call that came with header h.
func (l *Link) Reply(h wire.Header, meta, data []byte) { l.reply(h, wire.StatusOK, meta, data) }

// ReplyAfterBacklog is Reply for a long answer that other frames may pass. It waits while the link is full.
func (l *Link) ReplyAfterBacklog(h wire.Header, meta, data []byte) {
	h.Type, h.Flags = wire.Reply, wire.StatusOK
	l.AfterBacklog(func() int {
		l.Append(h, meta, data)
		return len(meta) + len(data)
	})
	l.Send()
}

// ReplyError answers a call of the peer with the reason why it failed.
func (l *Link) ReplyError(h wire.Header, err error) {
	switch {
	case errors.Is(err, ErrStale):
		l.reply(h, wire.StatusStale, nil, nil)
	case errors.Is(err, ErrAbsent):
		l.reply(h, wire.StatusAbsent, nil, nil)
	case errors.Is(err, ErrAgain):
		l.reply(h, wire.StatusAgain, nil, nil)
	default:
		l.reply(h, wire.StatusError, []byte(err.Error()), nil)
	}
}

func (l *Link) reply(h wire.Header, status uint8, meta, data []byte) {
	h.Type, h.Flags = wire.Reply, status
	l.Append(h, meta, data)
	l.Send()
}
