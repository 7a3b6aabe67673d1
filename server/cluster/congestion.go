package cluster

import (
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Unpaced is the Control of a net.Dialer or net.ListenConfig for connections between nodes. Where the machine's
// congestion control is BBR, it chooses CUBIC, or Reno if the process may not have that. Any other one stays.
//
// BBR spreads a batch of writes over time, with a timer for each part. The choice must come before the connection: a
// later change leaves the socket's pacing on (tcp_reinit_congestion_control).
func Unpaced(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) {
		name, err := unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION)
		if err != nil || !strings.HasPrefix(name, "bbr") {
			return
		}
		if unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "cubic") != nil {
			_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") // on failure BBR stays
		}
	})
}
