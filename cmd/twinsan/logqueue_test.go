package main

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// heldLog takes no lines until open is closed.
type heldLog struct {
	open chan struct{}
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *heldLog) Write(line []byte) (int, error) {
	<-l.open
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *heldLog) lines() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Split(strings.TrimSpace(l.text.String()), "\n")
}

// A log that blocks delays one line for a moment. Later it gets the lines that had room, in order, and the number of the
// others. From then on each line is written when Write returns.
func TestLogQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, kept, dropped = 1024, logQueueMax / 1024, 7
		log := &heldLog{open: make(chan struct{})}
		q, began := &logQueue{to: log}, time.Now()
		for i := range kept + dropped {
			fmt.Fprintf(q, "%0*d\n", size-1, i)
		}
		q.flush()
		if took := time.Since(began); took != logPatience+logFlushMax {
			t.Errorf("lines and flush have waited for %s", took)
		}
		close(log.open)
		q.flush()
		fmt.Fprintln(q, "later")
		lines := log.lines()
		if len(lines) != kept+2 || !strings.HasSuffix(lines[kept], fmt.Sprint("dropped=", dropped)) ||
			lines[kept+1] != "later" {
			t.Fatalf("%d lines, the last ones: %q", len(lines), lines[len(lines)-2:])
		}
		for i, line := range lines[:kept] {
			if line != fmt.Sprintf("%0*d", size-1, i) {
				t.Fatalf("line %d is %q", i, strings.TrimLeft(line, "0"))
			}
		}
	})
}
