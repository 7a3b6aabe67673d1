package iscsi

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/server/iscsi/pdu"
)

const (
	// inputLen is the size of a receive buffer: room for the longest PDU and more
	// behind it. One read takes in as many commands as there are.
	inputLen = 512 << 10
	// minRead is the least free room for a read; with less, the buffered input is moved to the
	// front.
	minRead = 128 << 10
	// directMin is the missing part of a Data-Out from which on it is read straight into the task's
	// buffer, without the receive buffer.
	directMin = 16 << 10
	// shortRead bounds a read while R2Ts are outstanding, so that most of the Data-Out is read
	// straight into the task's buffer.
	shortRead = 32 << 10
	// lingerTime and lingerBytes bound how long a connection that we close is still read, so that a
	// reset does not destroy our last PDU.
	lingerTime  = time.Second
	lingerBytes = 1 << 20
)

// Reasons for which a connection ends.
var (
	errDropped      = errors.New("connection dropped")
	errLogout       = errors.New("logout")
	errSlowWriter   = errors.New("initiator does not finish a PDU")
	errNoLogout     = errors.New("initiator was asked to log out and did not")
	errSlowReader   = errors.New("initiator does not take its replies")
	errNoPing       = errors.New("initiator does not answer pings")
	errGap          = errors.New("command number is missing")
	errHeaderDigest = errors.New("header digest is wrong")
	errProtocol     = errors.New("protocol error")
	errHeld         = errors.New("too much data sent ahead of a missing command number")
)

// connection is one TCP connection in full feature phase. Its goroutine, the reader, parses PDUs in
// place, starts commands, and sends the answers when no whole PDU is left. Completions on other
// goroutines append to the output under mu. A session has one connection, so the command window,
// which RFC 7143 keeps per session, is here as well.
type connection struct {
	target  *Target
	conn    *net.TCPConn
	raw     syscall.RawConn
	portal  string
	peer    string
	address netip.Addr
	since   time.Time

	// Set before full feature phase. Only params.maxSend changes later, under mu.
	session *session
	params  parameters
	layout  pdu.Layout

	// Only the reader touches these.
	in  input
	due struct { // before the reader waits
		kick bool
		send bool
	}
	text struct {
		collected []byte // with C bits
		answer    []byte // rest of a long answer
		open      bool   // an exchange goes on, with tag
		tag       uint32
	}
	held heldPDUs

	// The reader's state, for other goroutines. Times are Target.elapsed, in nanoseconds.
	progress struct {
		pduSince atomic.Int64 // when the reader began to wait for the rest of a PDU; 0: it does not wait for one
		bytesIn  atomic.Uint64
		heard    atomic.Int64 // at the last read
		listens  atomic.Bool  // the reader is in Read
		spoke    atomic.Bool  // the initiator has sent a login request
	}

	// Any goroutine sets these, the reader obeys.
	dropped atomic.Bool // read nothing more, start nothing more, send nothing more
	leaving atomic.Bool // read nothing more, start nothing more
	reset   atomic.Bool // dropped, and the peer must not learn of it before its tasks are aborted and without effect

	accounts accounts
	pended   bool // in Target.pending, under its mutex

	// changed says that out.writing, tasks.active or out.unsent went down, or that a second has passed.
	changed sync.Cond

	mu    sync.Mutex // guards the fields below
	phase struct {
		full     bool  // full feature phase: PDUs may be sent unasked
		closed   bool  // no output is taken any more
		answered bool  // the last answer was given: a drop still sends it
		cause    error // why it was cut
	}
	busy   bool // the reader is awake and will send before it sleeps
	out    output
	window window
	tasks  struct {
		tags        tagTable
		free        *task
		count       int // in tags
		active      int // not parked
		immediates  int
		managements []uint32 // initiator task tags of task management functions under way
		owed        []owedAnswer
		solicited   int // R2Ts unanswered
	}
	watch struct { // for tick; times are Target.elapsed, 0: none
		gapSince time.Duration // when the first PDU was held
		pinged   time.Duration // at our ping, while it is unanswered
		pingTag  uint32
		closeAt  time.Duration // after a logout request: when the connection ends
	}
	counts struct {
		commands, bytesOut, failures, aborted, waits, refusals, stalls, droppedPDUs, digestErrors uint64
	}
}

// newConnection wraps an accepted TCP connection.
func newConnection(t *Target, conn *net.TCPConn) (*connection, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	c := &connection{
		target: t, conn: conn, raw: raw,
		portal: conn.LocalAddr().String(),
		peer:   conn.RemoteAddr().String(),
		since:  t.now(),
		out:    output{batch: &batch{}, spare: &batch{}, statSN: t.firstStatSN},
	}
	if a, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		c.address = a.AddrPort().Addr().Unmap()
	}
	c.changed.L = &c.mu
	c.out.pushOnce = func(fd uintptr) bool { c.out.write.push(fd); return true }
	c.out.pushAll = c.out.write.push
	c.in.pullOnce = c.in.pull
	// A peer that is frozen but does not close must not hold the connection for hours.
	err = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(t.limits.WriteTime.Milliseconds()))
	})
	if err != nil {
		return nil, err
	}
	if err := conn.SetNoDelay(true); err != nil {
		return nil, err
	}
	return c, nil
}

// serve runs full feature phase until the connection ends, and says why.
func (c *connection) serve() error {
	c.progress.heard.Store(int64(c.target.elapsed()))
	c.mu.Lock()
	c.phase.full = true
	if c.watch.closeAt > 0 { // asked for before its login had ended
		left := max(c.watch.closeAt-c.target.elapsed(), time.Second)
		c.asyncLocked(pdu.AsyncLogoutRequest, 0, uint16(left/time.Second))
	}
	c.mu.Unlock()
	for {
		if c.dropped.Load() || c.leaving.Load() {
			return c.why(errDropped)
		}
		missing, err := c.next()
		if err != nil {
			return c.why(err)
		}
		if missing > 0 {
			if err := c.fill(missing); err != nil {
				return c.why(err)
			}
		}
		if c.due.send {
			c.due.send = false
			c.send()
			c.mu.Lock()
			untaken := c.out.unsent() > c.target.limits.Unsent
			c.mu.Unlock()
			if untaken {
				c.beforeWait(false)
				c.afterWait()
			}
		}
	}
}

// why returns the reason for which the connection was cut rather than the read error that followed
// from it.
func (c *connection) why(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase.cause != nil {
		return c.phase.cause
	}
	return err
}

// next processes one PDU of the receive buffer, or returns the number of bytes
// that a PDU needs from r on.
func (c *connection) next() (missing int, err error) {
	in := &c.in
	have := in.w - in.r
	if have < pdu.HeaderLen {
		return pdu.HeaderLen, nil
	}
	h := (*pdu.Header)(in.buf[in.r:])
	start := c.layout.DataStart(h)
	if !in.checked {
		if c.layout.HeaderDigest {
			if have < start {
				return start, nil
			}
			head := in.buf[in.r : in.r+start-pdu.DigestLen]
			if pdu.Digest(head) != pdu.GetDigest(in.buf[in.r+len(head):]) {
				c.countDigestError()
				return 0, errHeaderDigest
			}
		}
		if err := c.checkHeader(h); err != nil {
			return 0, err
		}
		in.checked = true
	}
	size := c.layout.Size(h)
	if have < size {
		if h.Opcode() == pdu.OpDataOut && have >= start && size-have >= directMin {
			done, err := c.directDataOut(h, start)
			if done || err != nil {
				return 0, err
			}
		}
		return size, nil
	}
	n := h.DataLen()
	data := in.buf[in.r+start : in.r+start+n : in.r+start+n]
	bad := false
	if c.layout.DataDigest && n > 0 {
		at := in.r + start + n + pdu.Pad(n)
		bad = pdu.Digest(in.buf[in.r+start:at]) != pdu.GetDigest(in.buf[at:])
		if bad {
			c.countDigestError()
		}
	}
	in.r += size
	in.taken++
	in.checked = false
	return 0, c.sequence(h, in.buf[in.r-size:in.r], data, bad)
}

// checkHeader refuses unknown types and overlong data before any length of the header is used.
func (c *connection) checkHeader(h *pdu.Header) error {
	op := h.Opcode()
	switch op {
	case pdu.OpSCSICommand, pdu.OpTaskRequest, pdu.OpDataOut:
		if c.session.discovery {
			c.reject(pdu.RejectProtocol, h)
			return fmt.Errorf("opcode %#x in a discovery session: %w", op, errProtocol)
		}
	case pdu.OpNopOut, pdu.OpTextRequest, pdu.OpLogout, pdu.OpSNACK:
	case pdu.OpLoginRequest:
		c.reject(pdu.RejectProtocol, h)
		return fmt.Errorf("login in full feature phase: %w", errProtocol)
	default:
		c.reject(pdu.RejectUnsupported, h)
		return fmt.Errorf("opcode %#x: %w", op, errProtocol)
	}
	if h.DataLen() > maxRecvSegment {
		c.reject(pdu.RejectProtocol, h)
		return fmt.Errorf("data segment of %d bytes: %w", h.DataLen(), errProtocol)
	}
	if h.AHSLen() > 0 && op != pdu.OpSCSICommand {
		c.reject(pdu.RejectProtocol, h)
		return fmt.Errorf("additional header segment with opcode %#x: %w", op, errProtocol)
	}
	return nil
}

// fill reads more, so that the PDU at r can become complete with need bytes. It sends the answers
// before the reader may have to wait.
func (c *connection) fill(need int) error {
	in := &c.in
	limit := c.beforeWait(in.r < in.w)
	if in.r == in.w {
		most := inputLen
		if limit > 0 {
			most = min(most, max(need, limit))
		}
		n, err := c.readFirst(most)
		if err != nil {
			return err
		}
		in.r, in.w = 0, n
		c.afterWait()
		return nil
	}
	if in.r+need > len(in.buf) || len(in.buf)-in.w < minRead && in.r > 0 {
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	end := len(in.buf)
	if limit > 0 {
		end = min(end, max(in.r+need, in.w+limit))
	}
	n, err := c.read(in.buf[in.w:end])
	if err != nil {
		return err
	}
	in.w += n
	c.afterWait()
	return nil
}

// read is one read from the socket. The initiator counts as silent while it lasts.
func (c *connection) read(p []byte) (int, error) {
	c.progress.listens.Store(true)
	n, err := c.conn.Read(p)
	c.progress.listens.Store(false)
	c.progress.bytesIn.Add(uint64(n))
	return n, err
}

// readFull reads all of p.
func (c *connection) readFull(p []byte) error {
	for len(p) > 0 {
		n, err := c.read(p)
		if err != nil {
			return err
		}
		c.progress.heard.Store(int64(c.target.elapsed()))
		p = p[n:]
	}
	return nil
}

// beforeWait is called before the reader may sleep: it sends the answers and starts the queued
// commands. Answers go first: Kick may do I/O, and a finished answer must not wait for it. partial
// says that a part of a PDU has come; the rest has a time limit, however slowly it comes. The
// result bounds the next read; 0: no bound.
func (c *connection) beforeWait(partial bool) (limit int) {
	c.mu.Lock()
	c.busy = false
	pending := c.out.size > 0
	if c.tasks.solicited > 0 {
		limit = shortRead
	}
	c.mu.Unlock()
	if pending {
		c.send()
	}
	if c.due.kick {
		c.due.kick = false
		c.target.device.Kick()
		c.send()
	}
	switch {
	case !partial:
		c.progress.pduSince.Store(0)
	case c.progress.pduSince.Load() == 0 || c.in.pduOf != c.in.taken:
		c.in.pduOf = c.in.taken
		c.progress.pduSince.Store(int64(c.target.elapsed()))
	}
	return limit
}

// afterWait follows beforeWait. It notes that the initiator sent something, and waits while it has
// not taken too many of our replies.
func (c *connection) afterWait() {
	c.progress.heard.Store(int64(c.target.elapsed()))
	c.mu.Lock()
	for c.out.unsent() > c.target.limits.Unsent && c.phase.cause == nil {
		c.progress.pduSince.Store(0) // the delay is ours while we wait
		c.changed.Wait()
	}
	c.busy = true
	c.mu.Unlock()
}

// directDataOut takes a Data-Out that has only partly arrived: it copies the buffered part and
// reads the rest into the task's buffer. It declines when part of the data is to be discarded.
func (c *connection) directDataOut(h *pdu.Header, start int) (done bool, err error) {
	n := h.DataLen()
	c.mu.Lock()
	t, dst, err := c.acceptDataLocked(h)
	if err != nil || t == nil || len(dst) != n {
		c.mu.Unlock()
		return false, nil // dataOut handles it when all of it is there
	}
	t.busy = true
	c.mu.Unlock()
	header := *h // the receive buffer is used again below
	c.beforeWait(true)
	buffered := copy(dst, c.in.buf[c.in.r+start:c.in.w])
	c.in.r, c.in.w, c.in.checked = 0, 0, false
	err = c.readFull(dst[buffered:])
	tail := c.in.buf[:c.layout.Tail(n)]
	if err == nil && len(tail) > 0 {
		err = c.readFull(tail)
	}
	c.in.taken++
	c.afterWait()
	bad := false
	if err == nil && c.layout.DataDigest {
		pad := pdu.Pad(n)
		bad = pdu.UpdateDigest(pdu.Digest(dst), tail[:pad]) != pdu.GetDigest(tail[pad:])
		if bad {
			c.countDigestError()
		}
	}
	if err != nil {
		c.mu.Lock()
		t.busy = false
		c.mu.Unlock()
		return false, err
	}
	c.mu.Lock()
	c.dataArrivedLocked(t, &header, bad)
	return true, nil
}

func (c *connection) countDigestError() {
	c.mu.Lock()
	c.counts.digestErrors++
	c.mu.Unlock()
}
