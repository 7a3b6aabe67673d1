package cluster

import (
	"net"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func congestionOf(t *testing.T, socket any) (name string) {
	t.Helper()
	raw, err := socket.(syscall.Conn).SyscallConn()
	if err == nil {
		raw.Control(func(fd uintptr) { name, err = unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return name
}

// TestUnpaced: BBR is replaced, and another choice of the administrator stays. The socket has the given congestion
// control before the node's dialler sees it, as on a machine with that default.
func TestUnpaced(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for given, want := range map[string][]string{"bbr": {"cubic", "reno"}, "reno": {"reno"}} {
		t.Run(given, func(t *testing.T) {
			var refused error
			d := net.Dialer{Control: func(network, address string, raw syscall.RawConn) error {
				raw.Control(func(fd uintptr) {
					refused = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, given)
				})
				return dialer.Control(network, address, raw)
			}}
			conn, err := d.Dial("tcp", listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if refused != nil {
				t.Skipf("this process cannot have %s: %v", given, refused)
			}
			if got := congestionOf(t, conn); !slices.Contains(want, got) {
				t.Errorf("the connection has %s, want one of %v", got, want)
			}
		})
	}
}

// TestAcceptedUnpaced: both ends of a connection between nodes have the same congestion control.
func TestAcceptedUnpaced(t *testing.T) {
	c := &Cluster{addr: Addresses{Sync: "127.0.0.1:0"}}
	listeners, err := c.listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(listeners)
	dialled, err := dialer.Dial("tcp", listeners[0].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialled.Close()
	accepted, err := listeners[0].Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if got, want := congestionOf(t, accepted), congestionOf(t, dialled); got != want {
		t.Errorf("the accepted end has %s, the other %s", got, want)
	}
}
