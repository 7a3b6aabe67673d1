//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/tests/lab"
)

// TestSystemDisk has the file system under a data directory hang, while the pools are on disks of their own: that of
// the witness, then that of the leader, which owns the volume.
func TestSystemDisk(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := upOnFileSystems(t, lab.Options{Devices: []string{devicetest.Loop(t, gib), devicetest.Loop(t, gib)},
		Volumes: []string{"demo:64M"}})
	const leader = "a" // it has made the cluster
	well := *r.c
	well.Nodes = []lab.FileNode{*r.c.Node("b")}
	// hang runs meanwhile as soon as the status shows the fault, and another member leads.
	hang := func(member string, meanwhile func()) {
		thaw, err := r.systems[member].freeze()
		r.must(err, "freeze")
		t.Cleanup(func() { r.must(thaw(), "thaw") })
		r.must(lab.Until(r.ctx, 2*time.Minute, func() error {
			s, err := well.Status(r.ctx)
			if err == nil && (s.Leader == "" || s.Leader == member || !slices.ContainsFunc(s.Problems,
				func(p lab.Problem) bool {
					return p.Code == "data-dir-stalled" && strings.Contains(p.Cause, "node "+member+" ")
				})) {
				err = fmt.Errorf("leader %q, problems %+v", s.Leader, s.Problems)
			}
			return err
		}), "the fault of %s", member)
		meanwhile()
		r.must(thaw(), "thaw")
		r.must(r.c.WaitHealthy(r.ctx, time.Minute), "the disk of %s answers again", member)
	}

	r.cli("volume", "move", "demo", "--to", leader)
	hang("w", func() {
		if out, _ := well.CLI(r.ctx, "status"); !strings.Contains(string(out), "the failure of node a stops I/O") {
			t.Errorf("the vote of the witness still counts:\n%s", out)
		}
		r.refused("node", "maintenance", "a", "enter")
	})

	load := r.verify(r.both(r.volume("demo").LUN), 0, 16*mib, "--iodepth", "1")
	hang(leader, func() {
		// The command ends with an error, because one node does not follow.
		_, _ = well.CLI(r.ctx, "host", "add", "later", "iqn.2026-11.test:later")
		if out, err := well.CLI(r.ctx, "host", "list"); !strings.Contains(string(out), "later") {
			t.Errorf("the other two decide nothing: %v\n%s", err, out)
		}
		load.progress(200, 30*time.Second)
	})
	load.stop()
}
