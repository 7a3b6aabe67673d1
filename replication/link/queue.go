package link

import "sync/atomic"

// queue is frames in the order in which they are sent.
type queue struct {
	express       []byte // go first
	frames        []byte
	attached      []attachment
	attachedBytes int
	paused        int // length of frames at the last attachment
}

// attachment is the data part of a queued frame. It stays in the buffer of its sender until it is written, which saves
// a copy. Unlike a bulk frame, it keeps its place in the stream. An attachment without data only marks the end of a
// frame.
type attachment struct {
	at      int // in queue.frames, behind the frame's meta part
	data    []byte
	readers *Readers
}

// AttachMin is the shortest data part that is worth an attachment: it takes TLS records of its own.
const AttachMin = 32 << 10

// Readers counts the links that may still read a buffer. The zero value is none.
type Readers struct{ n atomic.Int32 }

// Any says whether the buffer must stay as it is. After a link was closed, that may be so for good.
func (r *Readers) Any() bool { return r.n.Load() > 0 }

// attach puts data behind the first at bytes of the frames.
func (q *queue) attach(at int, data []byte, readers *Readers) {
	readers.n.Add(1)
	q.attached = append(q.attached, attachment{at, data, readers})
	q.attachedBytes, q.paused = q.attachedBytes+len(data), at
}

// extend replaces the frames by a longer run of whole ones.
func (q *queue) extend(frames []byte) {
	if q.frames = frames; len(frames)-q.paused >= expressEvery {
		q.attached, q.paused = append(q.attached, attachment{at: len(frames)}), len(frames)
	}
}

// len is the number of bytes to send.
func (q *queue) len() int { return len(q.express) + len(q.frames) + q.attachedBytes }

// emptied returns an empty queue that uses the memory of q again, unless that is very large.
func (q *queue) emptied() queue {
	if cap(q.frames)+cap(q.express) > 16<<20 {
		return queue{}
	}
	clear(q.attached)
	return queue{express: q.express[:0], frames: q.frames[:0], attached: q.attached[:0]}
}
