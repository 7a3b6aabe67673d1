package main

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/server"
)

func TestNamedBackup(t *testing.T) {
	now := time.Date(2026, 12, 21, 12, 0, 0, 0, time.FixedZone("CET", 3600))
	id := strings.Repeat("0a", 16)
	for text, want := range map[string]string{
		"data":                         "data  ",
		id:                             " " + id + " ",
		"data@" + id:                   "data " + id + " ",
		"data@36h":                     "data  2026-12-19T23:00:00Z",
		"data@7d":                      "data  2026-12-14T11:00:00Z",
		"data@2026-12-20":              "data  2026-12-20T22:59:59.999999999Z",
		"data@2026-12-20T15:04":        "data  2026-12-20T14:04:59.999999999Z",
		"data@2026-12-20 15:04:05":     "data  2026-12-20T14:04:05.999999999Z",
		"data@2026-12-20 15:04:05 UTC": "data  2026-12-20T15:04:05.999999999Z",
		"data@2026-12-20T15:04:05.25Z": "data  2026-12-20T15:04:05.25Z",
		"data@2026-12-20T15:04:05Z":    "data  2026-12-20T15:04:05.999999999Z",
		"data@-1h":                     "no time",
		"data@":                        "no time",
		"data@friday":                  "no time",
	} {
		r, err := api.NamedBackup(text, now)
		got := ""
		if err != nil {
			got = err.Error()
		} else {
			got = r.Volume + " " + r.Id + " "
			if r.Until != nil {
				got += r.Until.AsTime().Format(time.RFC3339Nano)
			}
		}
		if got != want && (want != "no time" || !strings.Contains(got, want)) {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// The administrator who adds a target has its key, even if the answer is lost.
func TestKeyOfLostAnswer(t *testing.T) {
	c := newCLI(t)
	for _, x := range []struct {
		err  error
		told bool
	}{{errors.New("lost"), true}, {server.ErrNoQuorum, true}, {server.ErrExists, false}} {
		c.backend.Fail = x.err
		_, errs, code := c.run(t.Context(), "backup", "target", "add", "nas", "/mnt/backup")
		if code == 0 || strings.Contains(errs, "KEY  ") != x.told {
			t.Errorf("%v: exit %d, %s", x.err, code, errs)
		}
	}
}

// A restore for use now ends when hosts can use the volume.
func TestRestoreForUse(t *testing.T) {
	c := newCLI(t)
	c.run(t.Context(), "backup", "target", "add", "nas", "/mnt/backup")
	c.run(t.Context(), "backup", "run", "csv1")
	out, errs, code := c.run(t.Context(), "backup", "restore", "csv1", "--as", "csv2", "--use-now")
	if code != 0 || !strings.Contains(out, "csv2") || !strings.Contains(errs, "twinsan volume map csv2 --host HOST") ||
		!slices.Contains(c.backend.Calls, "RestoreForUse") {
		t.Errorf("exit %d: %s%s, %q", code, out, errs, c.backend.Calls)
	}
}

// Only numbers that are given change what a schedule keeps.
func TestScheduleKeeps(t *testing.T) {
	c := newCLI(t)
	c.run(t.Context(), "backup", "schedule", "csv1", "--every", "1h", "--keep-monthly", "84")
	want := "Keep:{Hourly:-1 Daily:-1 Weekly:-1 Monthly:84}"
	if call := c.backend.Calls[len(c.backend.Calls)-1]; !strings.Contains(call, want) {
		t.Errorf("%s, want %s", call, want)
	}
}

// The interval stays unless it is given, and the command names volumes that are not saved at the same moment any more.
func TestScheduleKeepsInterval(t *testing.T) {
	c := newCLI(t)
	c.must(t, exitDone, "backup", "target", "add", "nas", "/mnt/backup")
	c.must(t, exitDone, "backup", "schedule", "csv1", "--every", "1h")
	c.backend.Parted = []string{"log"}
	out, _, _ := c.run(t.Context(), "backup", "schedule", "csv1", "--keep-daily", "30")
	if !strings.Contains(out, "a backup every 1h") || !strings.Contains(out, "twinsan backup schedule csv1 log") {
		t.Error(out)
	}
	if out, _, _ := c.run(t.Context(), "backup", "schedule", "csv1", "--every", "6h"); !strings.Contains(out, "every 6h") {
		t.Error(out)
	}
}
