package server

import (
	"net"
	"os"
	"strings"
	"time"
)

// managed says whether a service manager runs this process.
func managed() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// Notify tells the service manager about the state of this process (the protocol of sd_notify): "READY=1",
// "STATUS=...". It does nothing without a manager, or when the manager cannot be reached.
func Notify(lines ...string) {
	path := os.Getenv("NOTIFY_SOCKET")
	if path == "" {
		return
	}
	if path[0] == '@' {
		path = "\x00" + path[1:]
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		return
	}
	defer c.Close()
	_ = c.SetWriteDeadline(time.Now().Add(time.Second)) // the manager may stand still
	for i, line := range lines {
		lines[i] = strings.ReplaceAll(line, "\n", " ")
	}
	_, _ = c.Write([]byte(strings.Join(lines, "\n")))
}
