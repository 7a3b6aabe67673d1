//go:build e2e

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/tests/lab"
)

// cutPower cuts the power of all members at one moment, and starts them again in any order.
func (r *rig) cutPower() {
	r.Helper()
	r.must(r.c.Reload(), "demo.json")
	pids := map[string]int{"w": r.c.Witness.PID}
	for _, n := range r.c.Nodes {
		pids[n.Name] = n.PID
	}
	var names []string
	for _, i := range r.rand.Perm(len(r.c.Nodes) + 1) {
		if name := []string{"w", "a", "b", "c"}[i]; pids[name] != 0 {
			names = append(names, name)
			r.must(syscall.Kill(pids[name], syscall.SIGSTOP), "stop %s", name) // so that it sees no errors
		}
	}
	for _, name := range names {
		r.must(r.systems[name].cut(), "cut the power of %s", name)
	}
	for _, name := range names {
		r.must(syscall.Kill(pids[name], syscall.SIGKILL), "kill %s", name)
	}
	for _, name := range names {
		f := r.systems[name]
		r.must(lab.Until(r.ctx, 30*time.Second, func() error { return unix.Unmount(f.dir, 0) }), "unmount %s", name)
		r.must(f.mount(), "mount %s", name)
	}
	for _, name := range names {
		r.demo("start", name)
	}
}

// TestPowerCut is a power failure of the site, in which the members lose what their file systems have not written:
// of raft's log, their records and their pools. It comes right after a command, whose effect must stay.
func TestPowerCut(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := upOnFileSystems(t, lab.Options{DeviceSize: "2G", Volumes: []string{"demo:64M"}})
	for round := 1; round <= *rounds; round++ {
		name := fmt.Sprint("made-", round)
		disk := filepath.Join(r.c.Node("a").Dir, name+".img")
		r.round(round, 32*mib, 0, func(r *rig, _ *lab.Volume, load *verified) {
			switch round % 3 {
			case 1:
				r.cli("device", "add", "a", disk, "--size", "256M")
			case 2:
				r.cli("snapshot", "create", "demo@"+name)
			case 0:
				r.cli("volume", "create", name, "16M")
			}
			r.cutPower()
			load.progress(300, time.Minute)
		})
		if list := r.cli([]string{"volume", "device", "snapshot"}[round%3], "list"); !strings.Contains(list, name) {
			t.Fatalf("round %d: %s is gone:\n%s", round, name, list)
		}
	}
}
