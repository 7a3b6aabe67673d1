package server

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestFloodOfEvents: the events of a failing disk leave room for others, in the journal and in the log.
func TestFloodOfEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		var got []string
		j := newJournal(slog.New(slog.NewTextHandler(&log, nil)), func(_ context.Context, f fact) error {
			time.Sleep(10 * time.Millisecond)
			got = append(got, f.text)
			return nil
		})
		for range 5000 + floodMost {
			j.report(slog.LevelError, "store-corrupt", "a block")
		}
		j.report(slog.LevelError, "device-failed", "the disk")
		time.Sleep(floodWindow + time.Second)
		j.report(slog.LevelError, "store-corrupt", "a later block")
		time.Sleep(floodWindow + time.Second)
		j.close()
		want := append(slices.Repeat([]string{"a block"}, floodMost), "the disk",
			"5000 more events of this kind in the last minute were left out", "a later block")
		if lines := strings.Count(log.String(), "\n"); !slices.Equal(got, want) || lines != len(want) {
			t.Errorf("%d lines of log, and %d events: %q", lines, len(got), got[:min(len(got), 20)])
		}
	})
}

// TestManyNotices: the resyncs of hundreds of volumes do not crowd another event out.
func TestManyNotices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last string
		j := newJournal(slog.New(slog.DiscardHandler), func(_ context.Context, f fact) error {
			time.Sleep(10 * time.Millisecond)
			last = f.code
			return nil
		})
		for range 2 * journalLength {
			j.report(slog.LevelInfo, "resync-done", "a volume")
		}
		j.report(slog.LevelInfo, "device-repaired", "the disk")
		time.Sleep(time.Minute)
		if j.close(); last != "device-repaired" {
			t.Errorf("the last event is %s", last)
		}
	})
}
