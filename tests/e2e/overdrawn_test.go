//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// TestOverdrawn: node b loses one of two disks, and begins anew on the other. That holds the first volume, but not the
// second. Hosts must not notice.
func TestOverdrawn(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := up(t, lab.Options{DeviceSize: "256M", Volumes: []string{"demo:64M", "big:256M"}})
	addDisk := func(node, name string) (path string) {
		path = filepath.Join(r.c.Node(node).Dir, name)
		r.cli("device", "add", node, path, "--size", "256M")
		return path
	}
	fill := func(volume string, size int64) {
		r.load("--rw", "write", "--once", "--bs", "256k", "--iodepth", "4", "--size", fmt.Sprint(size),
			r.c.URL("a", r.volume(volume).LUN))
	}
	await := func(what string, ok func() bool) {
		r.must(lab.Until(r.ctx, time.Minute, func() error {
			if !ok() {
				return errors.New("it does not come")
			}
			return nil
		}), "%s", what)
	}
	addDisk("a", "second.img")
	lost := addDisk("b", "second.img")
	fill("big", 220*mib)
	r.demo("stop", "b")
	r.must(os.Remove(lost), "the disk")
	_, err := lab.Run(r.ctx, *program, "store", "rebuild", "--yes", "--config",
		filepath.Join(r.c.Node("b").Dir, "twinsan.toml"))
	r.must(err, "store rebuild")
	r.cli("cluster", "set", "resync-rate", "10") // so that b owns a volume before it is full
	r.demo("start", "b")
	await("the first copy", func() bool { return r.volume("demo").State == "online" })
	r.moveTo("demo", "b")
	r.cli("cluster", "set", "resync-rate", "auto")

	await("the move to node a", func() bool { return r.volume("demo").Owner == "a" })
	await("a failed resync", func() bool { return strings.Contains(r.cli("events"), "resync-failing") })
	if text := r.refused("volume", "move", "demo", "--to", "b"); !strings.Contains(text, "device add b") {
		t.Errorf("the refusal names no remedy: %s", text)
	}
	if text, _ := r.c.CLI(r.ctx, "status"); !strings.Contains(string(text), "node b has too little room") { // exit code 3
		t.Errorf("status: %s", text)
	}
	fill("demo", 32*mib)

	addDisk("b", "third.img")
	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "the copies")
	r.moveTo("demo", "b")
	r.must(r.c.CheckEqual(r.ctx, "demo"), "volume check")
}
