package main

import (
	"regexp"
	"testing"

	"github.com/twinsan/twinsan/server"
)

// A snapshot that the cluster will delete does not look like that of an administrator.
func TestSnapshotTakenBy(t *testing.T) {
	c := newCLI(t)
	for by, s := range map[string]server.Snapshot{"administrator": {}, "schedule": {Scheduled: true},
		"replication": {Replicated: true}, "backup": {ForBackup: true}, "export": {Temporary: true}} {
		s.Volume, s.Name = "csv1", "x"
		c.backend.SnapshotList = []server.Snapshot{s}
		for _, args := range [][]string{{"snapshot", "list"}, {"snapshot", "show", "csv1@x"}} {
			if out, _, _ := c.run(t.Context(), args...); !regexp.MustCompile(`(?m)^(csv1@x|taken by) .*` + by).MatchString(out) {
				t.Errorf("want %s:\n%s", by, out)
			}
		}
	}
}
