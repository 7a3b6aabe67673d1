package link

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
)

// Link is one connection to another node. Frames are appended to out under the mutex and written by the
// first caller of Send. A caller that finds a write under way leaves its frames to that writer. Bulk
// frames alternate with them, express frames overtake them. One goroutine reads.
type Link struct {
	Peer reign.NodeID
	// Incarnation of the process at the other end, once it has greeted.
	Incarnation reign.Incarnation
	// Drained is closed by the reader of a link that the peer opened, once no frame of it is being
	// handled any more.
	Drained chan struct{}

	conn    net.Conn
	records *recordConn // below the TLS session of conn; nil: there is none
	output  output      // nil: there is none
	clock   func() reign.Instant
	late    time.Duration // silence after which no frame is delivered (Z1); 0: no limit

	mu      sync.Mutex
	out     queue  // frames not yet given to the writer
	spare   queue  // the other one of the pair
	bulk    []bulk // frames of resyncs, which are not in out
	writing bool
	refused bool // bytes wait in output, because the socket had no room for them
	err     error
	calls   map[uint64]chan Reply
	callID  uint64

	express express
	owed    int // used by the writer: bytes of out that go before the next bulk frame
	long    backlog
	pending atomic.Bool // out is not empty
	wake    chan struct{}
	over    atomic.Bool // the link is closed
	closed  chan struct{}
	busy    atomic.Int64 // Instant since which the reader handles frames; 0: it waits for data

	body *Body // used by the reader: data part of the frame being handled
}

// A link with more than maxUnsent bytes of unsent frames is closed: operations are bounded far below
// that, so the peer reads nothing any more.
const (
	maxUnsent    = 512 << 20
	inlineUnsent = 128 << 10 // longest write on a caller's goroutine
)

// Reasons why a link was closed or a call failed.
var (
	ErrStale     = errors.New("the peer promised a later epoch")
	ErrAbsent    = errors.New("the peer does not have it")
	ErrAgain     = errors.New("a block that was there has gone")
	ErrCancelled = errors.New("cancelled")
	ErrSilent    = errors.New("the peer sends nothing")
	ErrLate      = errors.New("the peer was silent for too long: its data may be out of date")
)

// New returns a link over a connection. late is the silence after which it delivers no more frames
// (Z1), for a connection that the peer opened; 0 for one that this node opened. The caller runs Write
// and Read on a goroutine each.
func New(peer reign.NodeID, c net.Conn, clock func() reign.Instant, late time.Duration) *Link {
	l := &Link{
		Peer: peer, Drained: make(chan struct{}), conn: c, clock: clock, late: late,
		calls: map[uint64]chan Reply{}, wake: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	l.express.Init()
	l.long.Init()
	if t, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = t.NetConn()
	}
	l.records, _ = c.(*recordConn)
	l.output, _ = c.(output)
	return l
}

// Begin locks the queue and returns its content. The caller only appends frames and passes the result
// to Queue. Send writes them.
func (l *Link) Begin() []byte {
	l.mu.Lock()
	return l.out.frames
}

// Queue stores the queue and ends the lock of Begin. False: the link is closed, and the frames are
// dropped.
func (l *Link) Queue(out []byte) bool {
	defer l.mu.Unlock()
	if l.err != nil {
		return false
	}
	l.out.extend(out)
	if n := l.out.len(); n > maxUnsent {
		l.failLocked(fmt.Errorf("node %d takes no data: %d bytes wait for it", l.Peer, n))
		return false
	}
	l.pending.Store(true)
	return true
}

// QueueWith is Queue for a queue whose last frame lacks its data part. The link sends data in its place,
// and is one of the readers until then.
func (l *Link) QueueWith(out, data []byte, readers *Readers) bool {
	if l.err == nil {
		l.out.attach(len(out), data, readers)
	}
	return l.Queue(out)
}

// BeginExpress is Begin for express frames. The caller passes the result to QueueExpress.
func (l *Link) BeginExpress() []byte {
	l.mu.Lock()
	return l.out.express
}

// QueueExpress is Queue for express frames.
func (l *Link) QueueExpress(frames []byte) bool {
	if l.err == nil {
		l.out.express = frames
		l.express.full.Store(len(frames) >= expressMax)
	}
	return l.Queue(l.out.frames)
}

// Append queues one frame.
func (l *Link) Append(h wire.Header, meta, data []byte) {
	l.Queue(wire.AppendFrame(l.Begin(), h, meta, data))
}

// Send writes the queued frames: on the calling goroutine if they are short and no write is under way,
// else on the link's own goroutine. It never waits for the peer (M1): that goroutine also writes what the socket does
// not take at once.
func (l *Link) Send() {
	if !l.pending.Load() {
		return
	}
	l.mu.Lock()
	if l.writing || l.err != nil || l.out.len() == 0 && len(l.bulk) == 0 {
		l.mu.Unlock()
		return
	}
	if l.out.len() <= inlineUnsent && l.output != nil && !l.refused && len(l.bulk) == 0 {
		l.writing = true
		l.writeOutLocked(false) // only once: the link's goroutine writes frames that come meanwhile
		l.writing = false
	}
	left := l.unwrittenLocked()
	l.mu.Unlock()
	if left {
		l.wakeWriter()
	}
}

func (l *Link) unwrittenLocked() bool {
	return l.err == nil && (l.refused || l.out.len() > 0 || len(l.bulk) > 0)
}

func (l *Link) wakeWriter() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Write is the link's own goroutine, for long writes. It returns when the link is closed.
func (l *Link) Write() {
	for {
		select {
		case <-l.wake:
		case <-l.closed:
			return
		}
		l.mu.Lock()
		if !l.writing && l.err == nil {
			l.writeLocked()
		}
		l.mu.Unlock()
	}
}

// writeLocked writes until no frame is left, and unlocks the mutex meanwhile. Bulk frames alternate
// with the frames in out, so that neither kind waits for more than one write of the other.
func (l *Link) writeLocked() {
	l.writing = true
	for l.unwrittenLocked() {
		if l.refused || l.out.len() > 0 {
			l.writeOutLocked(true)
		}
		if l.err == nil && len(l.bulk) > 0 {
			l.writeBulkLocked()
		}
	}
	l.writing = false
}

// writeOutLocked writes out, and unlocks the mutex meanwhile. own: this is the link's own goroutine, which may wait.
func (l *Link) writeOutLocked(own bool) {
	q := l.out
	l.out, l.spare = l.spare, queue{}
	l.express.taken()
	l.pending.Store(len(l.bulk) > 0)
	l.long.taken.Store(int64(q.len()))
	l.mu.Unlock()
	var w writer
	if own {
		w = l.beginWrite()
	} else {
		w = l.beginOffer()
	}
	l.writeQueue(&w, &q, own)
	left, err := w.end()
	l.mu.Lock()
	l.spare, l.refused = q.emptied(), left
	if err != nil {
		l.failLocked(err)
	}
}

// writeBulkLocked gives the bulk frames a write of their own, and unlocks the mutex meanwhile.
func (l *Link) writeBulkLocked() {
	l.mu.Unlock()
	w := l.beginWrite()
	l.passBulk(&w)
	_, err := w.end()
	l.mu.Lock()
	if err != nil {
		l.failLocked(err)
	}
}

// Over returns a flag that is true once the link is closed.
func (l *Link) Over() *atomic.Bool { return &l.over }

// Closed returns a channel that is closed with the link.
func (l *Link) Closed() <-chan struct{} { return l.closed }

// Fail closes the link: the connection is closed, and waiting calls fail with err.
func (l *Link) Fail(err error) {
	l.mu.Lock()
	l.failLocked(err)
	l.mu.Unlock()
}

func (l *Link) failLocked(err error) {
	if l.err != nil {
		return
	}
	l.err = err
	for _, b := range l.bulk {
		close(b.written)
	}
	l.out, l.bulk = l.out.emptied(), nil
	l.over.Store(true)
	close(l.closed)
	// Close the socket itself: closing a TLS session sends a message first and may block.
	if t, ok := l.conn.(interface{ NetConn() net.Conn }); ok {
		t.NetConn().Close()
	} else {
		l.conn.Close()
	}
	for id, c := range l.calls {
		delete(l.calls, id)
		c <- Reply{err: err}
	}
}
