package link

import (
	"net"
	"os"
	"syscall"
)

// socket writes to a connection without waiting for room in it. Only the kernel knows how much room there is, and
// none becomes free while a firewall drops the packets.
type socket struct {
	raw   syscall.RawConn
	write func(fd uintptr) // writeTo, bound once, so that a write does not allocate

	p   []byte
	n   int
	err error
}

// newSocket returns nil for a connection that is not the kernel's.
func newSocket(conn net.Conn) *socket {
	c, ok := conn.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return nil
	}
	s := &socket{raw: raw}
	s.write = s.writeTo
	return s
}

// tryWrite returns how many bytes of p the socket has taken. It ignores the connection's deadline. No other write may
// be under way.
func (s *socket) tryWrite(p []byte) (int, error) {
	s.p, s.n, s.err = p, 0, nil
	err := s.raw.Control(s.write)
	if s.p = nil; err != nil {
		return 0, err
	}
	return s.n, s.err
}

func (s *socket) writeTo(fd uintptr) {
	switch n, err := syscall.Write(int(fd), s.p); err {
	case nil:
		s.n = n
	case syscall.EAGAIN, syscall.EINTR:
	default:
		s.err = os.NewSyscallError("write", err)
	}
}
