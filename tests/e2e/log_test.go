//go:build e2e

package e2e

import (
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/tests/lab"
)

// TestLogFails gives a node a log whose reader stands still and then goes away, as the journal does when its disk hangs
// and it is restarted. The node starts, takes over, gets SIGHUP and stops all the same.
func TestLogFails(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := up(t, lab.Options{DeviceSize: "1G", Volumes: []string{"demo:64M"}})
	reader, writer, err := os.Pipe()
	r.must(err, "pipe")
	defer reader.Close()
	defer writer.Close()
	room, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
	r.must(err, "size of the pipe")
	_, err = writer.Write(make([]byte, room))
	r.must(err, "fill the pipe")

	r.demo("stop", "b")
	b := r.serveInto("b", writer)
	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "a start with a log that blocks")
	load := r.verify([]string{r.c.URL("b", r.volume("demo").LUN)}, 0, 16*mib, "--failover", "--iodepth", "1")
	r.moveTo("demo", "b")
	load.progress(200, 30*time.Second)

	r.must(reader.Close(), "end the reader")
	r.must(b.cmd.Process.Signal(syscall.SIGHUP), "SIGHUP")
	r.moveTo("demo", "a")
	r.moveTo("demo", "b")
	load.progress(200, 30*time.Second)
	load.stop()
	r.must(b.cmd.Process.Signal(syscall.SIGTERM), "SIGTERM")
	if code := r.awaitEnd("b", b, time.Minute); code != 0 {
		t.Errorf("node b ends with %s", b.cmd.ProcessState)
	}
}
