//go:build e2e

package e2e

import (
	"testing"

	"github.com/twinsan/twinsan/tests/lab"
)

// TestLongQueue: QEMU fills its whole window with writes of 1 MiB. They wait for memory, and none is refused: QEMU
// would pause, and at last fail the write.
func TestLongQueue(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := up(t, lab.Options{Volumes: []string{"disk:256M"}})
	qemu, err := lab.Tool("qemu-img")
	r.must(err, "tools")
	for _, name := range []string{"a", "b"} {
		_, err = lab.Run(r.ctx, qemu, "bench", "-f", "raw", "-w", "--pattern", "7", "-d", "128", "-s", "1M", "-c", "256",
			r.c.URL(name, r.volume("disk").LUN))
		r.must(err, "write through %s", name)
		if n := r.metric(*r.c.Node(name), `twinsan_iscsi_memory_waits_total{result="refused"}`); n != 0 {
			r.Errorf("node %s has refused %.0f writes", name, n)
		}
	}
	r.must(r.c.CheckEqual(r.ctx, "disk"), "volume check")
}
