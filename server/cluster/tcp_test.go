package cluster

import (
	"errors"
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// The kernel takes the options of a connection between nodes. tuneTCP would not say so if it refused a value.
func TestTuneTCP(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	tuneTCP(conn)
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range []struct {
		name         string
		option, want int
	}{
		{"TCP_USER_TIMEOUT", unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds())},
		{"TCP_NOTSENT_LOWAT", unix.TCP_NOTSENT_LOWAT, unsentMax},
		{"TCP_RTO_MIN_US", unix.TCP_RTO_MIN_US, int(resendAfter.Microseconds())},
	} {
		var got int
		raw.Control(func(fd uintptr) { got, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, o.option) })
		switch {
		case errors.Is(err, unix.ENOPROTOOPT):
			t.Logf("this kernel has no %s", o.name)
		case err != nil || got < o.want || got > o.want+o.want/4: // times are rounded up to ticks
			t.Errorf("%s is %d, want %d: %v", o.name, got, o.want, err)
		}
	}
}
