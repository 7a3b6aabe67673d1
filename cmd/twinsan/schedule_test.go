package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server"
)

// A person is asked before a schedule keeps fewer snapshots than there are. A script is not.
func TestScheduleAsksBeforeItDeletes(t *testing.T) {
	present := []server.Schedule{{Volume: "csv1", Keep: 3, KeepDaily: 7}}
	for _, test := range []struct {
		present      []server.Schedule
		flags, asked string
	}{
		{present, "--keep 3", "The present schedule keeps the newest 3, and one a day for 7 days"},
		{present, "--keep 2 --keep-daily 7", "The others are destroyed"},
		{present, "--keep 3 --keep-daily 7", ""},
		{present, "--keep 10", ""},
		{present, "--keep 1 --yes", ""},
		{nil, "--keep 9", "Volume csv1 has 10 scheduled snapshots"},
		{nil, "--keep 10", ""},
	} {
		c := newCLI(t)
		c.backend.ScheduleList = slices.Clone(test.present)
		c.backend.SnapshotList = append(slices.Repeat([]server.Snapshot{{Volume: "csv1", Scheduled: true}}, 10),
			server.Snapshot{Volume: "csv1", Name: "by-hand"})
		args := strings.Fields("snapshot schedule set csv1 --every 2h " + test.flags)
		c.tty, c.stdin = true, "no\n"
		_, errs, code := c.run(t.Context(), args...)
		if (code == exitRefused) != (test.asked != "") || !strings.Contains(errs, test.asked) {
			t.Errorf("%s: exit code %d\n%s", test.flags, code, errs)
		}
		c.tty = false
		c.must(t, exitDone, args...)
	}
}
