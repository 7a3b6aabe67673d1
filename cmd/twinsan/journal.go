package main

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
)

// priorities has the prefixes that journald reads as the priority of a line (sd-daemon(3)).
var priorities = []struct {
	mark   []byte // as slog writes the level
	prefix string
}{
	{[]byte("level=ERROR"), "<3>"},
	{[]byte("level=WARN"), "<4>"},
	{[]byte("level=INFO"), "<6>"},
	{[]byte("level=DEBUG"), "<7>"},
}

// journald writes each line with its priority in front, so that "journalctl -p warning" finds it.
type journald struct{ w io.Writer }

func (j journald) Write(line []byte) (int, error) {
	for _, p := range priorities {
		if bytes.Contains(line[:min(len(line), 80)], p.mark) { // behind the time
			if _, err := j.w.Write(append([]byte(p.prefix), line...)); err != nil {
				return 0, err
			}
			return len(line), nil
		}
	}
	return j.w.Write(line)
}

// toJournal returns whether f is the stream that systemd has named in the environment. A shell that a service has
// started inherits that name, and writes elsewhere.
func toJournal(stream string, f *os.File) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	at, ok := info.Sys().(*syscall.Stat_t)
	return ok && stream == fmt.Sprintf("%d:%d", at.Dev, at.Ino)
}

// openLog returns a logger for standard error, with priorities where systemd reads it. From here on the process
// neither waits for standard error, nor ends with its reader or its terminal. systemd would take these signals for a
// clean end, and start no new process.
func (a *app) openLog(level slog.Level) *slog.Logger {
	signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP)
	w := a.err
	if w == io.Writer(os.Stderr) && toJournal(a.getenv("JOURNAL_STREAM"), os.Stderr) {
		w = journald{w}
	}
	a.err = &logQueue{to: w}
	return slog.New(slog.NewTextHandler(a.err, &slog.HandlerOptions{Level: level}))
}

// closeLog gives the last lines of openLog a moment to get out.
func (a *app) closeLog() {
	if q, ok := a.err.(*logQueue); ok {
		q.flush()
	}
}
