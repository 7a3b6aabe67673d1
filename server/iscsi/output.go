package iscsi

import (
	"errors"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/twinsan/twinsan/server/iscsi/pdu"
)

const (
	// firstOutput is the size that an output buffer starts with, keepOutput the
	// size up to which it is kept after use, bytes.
	firstOutput = 64 << 10
	keepOutput  = 1 << 20
	// sendAt is the amount of output at which the reader sends before it continues with buffered
	// commands, bytes.
	sendAt = 256 << 10
	// inlineData is the longest Data-In that is copied into the output buffer; longer ones are sent
	// from the task's own buffer. Copying 64 KiB costs about as much as one more element of a
	// writev with its page references.
	inlineData = 64 << 10
	// copyData is the same limit for completed tasks, whose data already have a buffer of their
	// own.
	copyData = 8 << 10
	// maxVectors is the number of elements of one writev.
	maxVectors = 64
)

// batch is output that is collected or being written: bytes in order, with pieces of other memory
// inserted. The leases of the pieces end with the write.
type batch struct {
	buf     []byte
	inserts []insert
	size    int // bytes with inserts
}

// insert is a piece of foreign memory that is sent before buf[at].
type insert struct {
	at    int
	data  []byte
	lease lease // released after the write; may be none
}

// header appends room for a header and returns it. It is valid until the next
// append.
func (b *batch) header() *pdu.Header {
	n := len(b.buf)
	b.grow(pdu.HeaderLen)
	b.size += pdu.HeaderLen
	return (*pdu.Header)(b.buf[n:])
}

// grow extends buf by n bytes of undefined content.
func (b *batch) grow(n int) {
	need := len(b.buf) + n
	if need > cap(b.buf) {
		next := make([]byte, len(b.buf), max(2*cap(b.buf), need, firstOutput))
		copy(next, b.buf)
		b.buf = next
	}
	b.buf = b.buf[:need]
}

// append appends bytes.
func (b *batch) append(p []byte) {
	n := len(b.buf)
	b.grow(len(p))
	copy(b.buf[n:], p)
	b.size += len(p)
}

// insert appends a piece of foreign memory.
func (b *batch) insert(data []byte, l lease) {
	b.inserts = append(b.inserts, insert{len(b.buf), data, l})
	b.size += len(data)
}

// empty drops the content and keeps memory of ordinary size.
func (b *batch) empty() {
	b.size = 0
	b.buf = b.buf[:0]
	if cap(b.buf) > keepOutput {
		b.buf = nil
	}
	clear(b.inserts)
	b.inserts = b.inserts[:0]
}

// output is what a connection sends. The connection's mutex guards it.
type output struct {
	writing  bool
	*batch                         // being collected
	spare    *batch                // being written, or empty
	write    writeState            // belongs to the goroutine that set writing
	pushOnce func(fd uintptr) bool // write.push, tried once
	pushAll  func(fd uintptr) bool // write.push, until all is written
	writers  sync.WaitGroup        // goroutines in sendRest
	statSN   uint32                // the next
	ttt      uint32                // the last
}

// startWrite swaps the pair of batches.
func (o *output) startWrite() {
	o.writing = true
	o.batch, o.spare = o.spare, o.batch
	o.write.batch = o.spare
	o.write.bytes, o.write.inserts, o.write.within, o.write.err = 0, 0, 0, nil
}

// unsent is the number of bytes that wait for the initiator.
func (o *output) unsent() int {
	n := o.size
	if o.writing {
		n += o.spare.size
	}
	return n
}

// writeState is the batch that is being written. It belongs to the goroutine that set
// output.writing.
type writeState struct {
	batch   *batch
	bytes   int // of batch.buf, written
	inserts int // of batch.inserts, written
	within  int // of the current insert, written
	err     error
	vectors [maxVectors]syscall.Iovec
}

// more reports whether something is left to write.
func (w *writeState) more() bool {
	return w.bytes < len(w.batch.buf) || w.inserts < len(w.batch.inserts)
}

// push writes as much as the socket takes. It returns false when the socket takes no more now.
func (w *writeState) push(fd uintptr) bool {
	for w.more() {
		n := w.collect()
		written, _, errno := syscall.Syscall(syscall.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&w.vectors[0])), uintptr(n))
		switch errno {
		case 0:
			w.consume(int(written))
		case syscall.EAGAIN:
			return false
		case syscall.EINTR:
		default:
			w.err = errno
			return true
		}
	}
	return true
}

// collect fills the vectors with the next pieces and returns their number.
func (w *writeState) collect() int {
	b := w.batch
	at, ins, within := w.bytes, w.inserts, w.within
	n := 0
	for n < maxVectors && (at < len(b.buf) || ins < len(b.inserts)) {
		end := len(b.buf)
		if ins < len(b.inserts) {
			end = b.inserts[ins].at
		}
		var p []byte
		if at < end {
			p = b.buf[at:end]
			at = end
		} else {
			p = b.inserts[ins].data[within:]
			ins++
			within = 0
		}
		if len(p) == 0 {
			continue
		}
		w.vectors[n].Base = &p[0]
		w.vectors[n].SetLen(len(p))
		n++
	}
	return n
}

// consume notes n written bytes.
func (w *writeState) consume(n int) {
	b := w.batch
	for n > 0 {
		end := len(b.buf)
		if w.inserts < len(b.inserts) {
			end = b.inserts[w.inserts].at
		}
		if w.bytes < end {
			step := min(n, end-w.bytes)
			w.bytes += step
			n -= step
			continue
		}
		step := min(n, len(b.inserts[w.inserts].data)-w.within)
		w.within += step
		n -= step
		w.skipDone()
	}
	w.skipDone()
}

// skipDone goes past inserts that are wholly written.
func (w *writeState) skipDone() {
	b := w.batch
	for w.inserts < len(b.inserts) && w.bytes == b.inserts[w.inserts].at && w.within == len(b.inserts[w.inserts].data) {
		w.inserts++
		w.within = 0
	}
}

// send writes the collected output, as far as the socket takes it without waiting; a goroutine with
// a deadline writes the rest. Any goroutine may call it. If another one is writing, that one also
// writes the new output.
func (c *connection) send() {
	c.mu.Lock()
	for !c.out.writing && !c.phase.closed && c.out.size > 0 {
		c.out.startWrite()
		c.mu.Unlock()
		err := c.raw.Write(c.out.pushOnce)
		if err == nil {
			err = c.out.write.err
		}
		if err == nil && c.out.write.more() {
			c.mu.Lock()
			if !c.phase.closed {
				c.counts.stalls++
				c.out.writers.Add(1)
				go c.sendRest()
				c.mu.Unlock()
				return
			}
			c.mu.Unlock()
			err = errDropped
		}
		c.mu.Lock()
		c.endWriteLocked(err)
	}
	c.mu.Unlock()
}

// endWriteLocked releases the written output. After an error it cuts the connection; the reader
// cleans up.
func (c *connection) endWriteLocked(err error) {
	for i := range c.out.spare.inserts {
		c.out.spare.inserts[i].lease.release()
	}
	c.counts.bytesOut += uint64(c.out.spare.size)
	c.out.spare.empty()
	clear(c.out.write.vectors[:])
	c.out.writing = false
	if err != nil && !c.phase.closed {
		c.cutLocked(err)
	}
	c.changed.Broadcast()
}

// sendRest writes the output that the socket did not take at once, and output that is added
// meanwhile. A batch that takes longer than WriteTime ends the connection.
func (c *connection) sendRest() {
	defer c.out.writers.Done()
	c.mu.Lock()
	for {
		c.mu.Unlock()
		err := c.conn.SetWriteDeadline(time.Now().Add(c.target.limits.WriteTime))
		if err == nil {
			err = c.raw.Write(c.out.pushAll)
		}
		if err == nil {
			err = c.out.write.err
		}
		if err == nil {
			err = c.conn.SetWriteDeadline(time.Time{})
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = errSlowReader
		}
		c.mu.Lock()
		c.endWriteLocked(err)
		if c.phase.closed || c.out.size == 0 {
			c.mu.Unlock()
			return
		}
		c.out.startWrite()
	}
}

// numbersLocked takes the next StatSN together with the command window.
func (c *connection) numbersLocked() pdu.Numbers {
	n := pdu.Numbers{StatSN: c.out.statSN, ExpCmdSN: c.window.exp, MaxCmdSN: c.window.max}
	c.out.statSN++
	return n
}

// peekNumbersLocked is numbersLocked for PDUs that do not use up a StatSN.
func (c *connection) peekNumbersLocked() pdu.Numbers {
	return pdu.Numbers{StatSN: c.out.statSN, ExpCmdSN: c.window.exp, MaxCmdSN: c.window.max}
}

// sealLocked completes the header that was appended last, whose data segment will have n bytes, and
// appends the header digest.
func (c *connection) sealLocked(h *pdu.Header, n int) {
	h.SetDataLen(n)
	if c.layout.HeaderDigest {
		crc := pdu.Digest(h[:])
		b := c.out.batch
		at := len(b.buf)
		b.grow(pdu.DigestLen)
		b.size += pdu.DigestLen
		pdu.PutDigest(b.buf[at:], crc)
	}
}

// dataLocked appends a data segment with padding and digest.
func (c *connection) dataLocked(data []byte) {
	if len(data) == 0 {
		return
	}
	c.out.append(data)
	c.tailLocked(data)
}

// tailLocked appends padding and digest of a data segment.
func (c *connection) tailLocked(data []byte) {
	var tail [3 + pdu.DigestLen]byte
	n := pdu.Pad(len(data))
	if c.layout.DataDigest {
		pdu.PutDigest(tail[n:], pdu.DataDigest(data))
		n += pdu.DigestLen
	}
	c.out.append(tail[:n])
}
