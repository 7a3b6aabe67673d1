package cluster

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/replication"
)

// userTimeout is how long the kernel keeps unacknowledged data before it declares a connection dead.
const userTimeout = 10 * time.Second

// unsentMax bounds the bytes that wait in a socket, where nothing can overtake them. The kernel would take 4 MiB, which
// are 35 ms at 1 Gbit/s.
const unsentMax = 512 << 10

// resendAfter is how long a lost packet is missed at least before the kernel sends it again. A host that waits for each
// write sends nothing that would show the loss sooner, and the kernel's own 200 ms are the time of 400 writes. Linux
// 6.15 and later take this option, down to two ticks, and then delay their own acknowledgements by less.
const resendAfter = 20 * time.Millisecond

var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3}

var dialer = net.Dialer{KeepAliveConfig: keepAlive, Control: Unpaced}

// dialTLS connects and shakes hands until ctx ends; the deadline of ctx stays on
// the connection.
func dialTLS(ctx context.Context, addr string, cfg *tls.Config) (*tls.Conn, error) {
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	tuneTCP(conn)
	if dl, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(dl); err != nil {
			conn.Close()
			return nil, err
		}
	}
	t := tls.Client(replication.Records(conn), cfg)
	if err := t.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return t, nil
}

// tuneTCP makes a connection to a dead peer fail in seconds instead of many minutes. Leases and raft detect the failure
// by themselves; this only frees resources. It also keeps the socket's queue short, and the wait for a lost
// packet.
func tuneTCP(conn net.Conn) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	// If a call fails, the kernel's defaults stay. They work too.
	_ = tcp.SetKeepAliveConfig(keepAlive)
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentMax)
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_RTO_MIN_US, int(resendAfter.Microseconds()))
		})
	}
}
