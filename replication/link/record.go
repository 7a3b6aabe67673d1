package link

import (
	"encoding/binary"
	"net"
	"sync"
)

// Records wraps a socket for use below the TLS connection of a link between nodes; see recordConn.
func Records(conn net.Conn) net.Conn { return &recordConn{Conn: conn, socket: newSocket(conn)} }

// recordConn is the socket from which TLS reads on a connection between nodes. It reads all available
// data from the socket in one call, but gives TLS no more than the rest of one record. So it always
// knows whether another whole record has come. A reader of the TLS session gets one record, 16 KiB,
// from each Read. Without More it could not know that the next one is there already, and would work in
// small batches: on a mirror with 32 writes under way, each commit of the replica had 4 of them.
//
// TLS also writes each record by a call of its own. Between Gather and Release the records are
// collected, so that 16 operations of 4 KiB take one call and wake the peer once. Between Offer and Release
// they are collected too, and those for which the socket has no room stay until the next Release.
//
// One goroutine calls Read and More, and one at a time writes. TLS calls Write on both: while it reads, it
// answers a damaged record with an alert, and a key update with one of its own.
type recordConn struct {
	net.Conn
	buf      []byte
	at, have int    // buf[at:have] was read from the socket, but not yet by TLS
	rest     int    // bytes of the current record that TLS has not read
	reads    uint64 // from the socket

	mu      sync.Mutex // held while records are written, so that they leave in the order of their calls
	socket  *socket    // nil: it is no socket, and takes nothing without waiting
	gathers bool
	hurries bool   // writes do not wait
	out     []byte // records that wait for Release
}

const (
	recordHeader = 5 // type, version, length u16
	// The buffer grows from the smaller to the larger size while reads fill it: a connection of raft
	// needs little.
	recordBufferMin = 4 << 10
	recordBufferMax = 256 << 10
	// gatherMax is the most that one write takes: four records of 16 KiB. Pieces of 256 KiB do not stay in
	// the processor's cache, and their copy costs as much as the calls that they save.
	gatherMax = 4 * (16<<10 + 64)
)

// Gather makes Write collect records until Release.
func (r *recordConn) Gather() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gathers = true
}

// Offer is like Gather, but no write waits for the peer. Unsent records stay in RAM, so the caller writes few.
func (r *recordConn) Offer() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gathers, r.hurries = true, true
}

// Release writes the collected records, and says whether some are left. After an error the connection is of no use.
func (r *recordConn) Release() (left bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	err = r.writeOutLocked()
	r.gathers, r.hurries = false, false
	return len(r.out) > 0, err
}

// Write implements net.Conn.
func (r *recordConn) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.gathers || len(r.out)+len(p) > gatherMax {
		if err := r.writeOutLocked(); err != nil {
			return 0, err
		}
	}
	if !r.gathers || len(p) > gatherMax && !r.hurries {
		return r.Conn.Write(p)
	}
	r.out = append(r.out, p...)
	return len(p), nil
}

func (r *recordConn) writeOutLocked() error {
	if len(r.out) == 0 {
		return nil
	}
	if r.hurries && r.socket == nil {
		return nil
	}
	if r.hurries {
		n, err := r.socket.tryWrite(r.out)
		r.out = r.out[:copy(r.out, r.out[n:])]
		return err
	}
	_, err := r.Conn.Write(r.out)
	r.out = r.out[:0]
	return err
}

// Read implements net.Conn.
func (r *recordConn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if r.at == r.have {
		if r.buf == nil || r.have == len(r.buf) && len(r.buf) < recordBufferMax {
			r.buf = make([]byte, max(recordBufferMin, min(4*len(r.buf), recordBufferMax)))
		}
		r.at, r.have = 0, 0
		r.reads++
		n, err := r.Conn.Read(r.buf)
		r.have = n
		if n == 0 || err != nil {
			return 0, err
		}
	}
	if r.rest == 0 {
		if r.have-r.at < recordHeader {
			return r.header(p) // the length of the record has not come yet
		}
		r.rest = recordHeader + int(binary.BigEndian.Uint16(r.buf[r.at+3:]))
	}
	n := copy(p[:min(len(p), r.rest)], r.buf[r.at:r.have])
	r.at += n
	r.rest -= n
	return n, nil
}

// header reads the rest of a record header that has come only in part.
func (r *recordConn) header(p []byte) (int, error) {
	r.have = copy(r.buf, r.buf[r.at:r.have])
	r.at = 0
	for r.have < recordHeader {
		r.reads++
		n, err := r.Conn.Read(r.buf[r.have:])
		r.have += n
		if r.have < recordHeader && (n == 0 || err != nil) {
			return 0, err // the bytes read so far stay for the next call
		}
	}
	return r.Read(p)
}

// More returns true if a Read of the session can return data without waiting.
func (r *recordConn) More() bool {
	left := r.buf[r.at:r.have]
	if r.rest != 0 {
		return len(left) >= r.rest
	}
	return len(left) >= recordHeader && len(left) >= recordHeader+int(binary.BigEndian.Uint16(left[3:]))
}
