package main

import (
	"bytes"
	"io"
	"log/slog"
	"sync"
	"time"
)

const (
	// logPatience is how long a line waits for a log that has taken all lines so far.
	logPatience = 20 * time.Millisecond
	// logQueueMax bounds the bytes that wait for the log.
	logQueueMax = 1 << 20
	// logFlushMax is how long they may delay the end of the process.
	logFlushMax = time.Second
)

// logQueue stands between a node and its log, which may block: the disk of its file hangs, or its reader stands still.
// Nodes log with locks held that the I/O of hosts needs.
//
// While the log keeps up, Write returns when the line is written, so a crash loses none. Otherwise lines queue up. When
// the queue is full, new lines are dropped and counted.
type logQueue struct {
	to io.Writer

	mu      sync.Mutex
	lines   [][]byte
	size    int // of lines, and of those being written
	dropped int
	empty   chan struct{} // closed when everything is written; nil: nothing waits
	behind  bool          // a line has lost its patience since the queue was last empty
}

// Write takes one line. It never fails: nobody could be told.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	if q.dropped > 0 || q.size+len(line) > logQueueMax { // after a gap nothing goes before its notice
		q.dropped++
	} else {
		q.lines, q.size = append(q.lines, bytes.Clone(line)), q.size+len(line)
	}
	if q.empty == nil {
		q.empty = make(chan struct{})
		go q.writeOut()
	}
	empty, behind := q.empty, q.behind
	q.mu.Unlock()
	if !behind && !closedWithin(empty, logPatience) {
		q.mu.Lock()
		q.behind = q.empty != nil
		q.mu.Unlock()
	}
	return len(line), nil
}

// writeOut writes until the queue is empty.
func (q *logQueue) writeOut() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) > 0 || q.dropped > 0 {
		lines, size, dropped := q.lines, q.size, q.dropped
		q.lines, q.dropped = nil, 0
		q.mu.Unlock()
		for _, line := range lines {
			_, _ = q.to.Write(line)
		}
		if dropped > 0 {
			slog.New(slog.NewTextHandler(q.to, nil)).Warn("the log took no lines for a while", "dropped", dropped)
		}
		q.mu.Lock()
		q.size -= size
	}
	close(q.empty)
	q.empty, q.behind = nil, false
}

// flush waits until the queue is empty, or for logFlushMax.
func (q *logQueue) flush() {
	q.mu.Lock()
	empty := q.empty
	q.mu.Unlock()
	if empty != nil {
		closedWithin(empty, logFlushMax)
	}
}

func closedWithin(c <-chan struct{}, d time.Duration) bool {
	select {
	case <-c:
		return true
	case <-time.After(d):
		return false
	}
}
